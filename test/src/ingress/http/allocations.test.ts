import assert from 'node:assert/strict'
import { test } from 'node:test'
import { probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { garbagePerRequest } from '../request-allocations.ts'
import { get, ok } from './raw-task.ts'
import { TestEntrance } from './test-listener.ts'

const clients = 8
/** This allows a few boxed doubles. One more closure, view or array per request would exceed it. */
const bytesMax = 100
const request = get().replace('Connection: close\r\n', '')
const answers = {
  'a response with Content-Length': ok,
  'a chunked response': 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  'a response without a body': 'HTTP/1.1 304 Not Modified\r\n\r\n',
}

// Only on io_uring: Node's sockets allocate for every read and write.
const skip = probeRing() ?? false

for (const [what, answer] of Object.entries(answers)) {
  test(
    `allocates almost nothing for a request on kept-alive connections: ${what}`,
    { skip },
    async () => {
      const entrance = await TestEntrance.open(systemClock, 'io_uring')
      const serve = (): Promise<string> =>
        entrance.tasks.serve((socket) => socket.on('data', () => socket.write(answer)))
      entrance.route({ a: await serve(), b: await serve(), c: await serve() })
      const sockets = Array.from({ length: clients }, () => entrance.client())
      const least = await garbagePerRequest(sockets, request, bytesMax)
      entrance.close()
      assert.ok(least <= bytesMax, `${Math.round(least)} bytes a request`)
    },
  )
}
