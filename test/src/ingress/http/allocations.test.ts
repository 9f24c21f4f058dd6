import assert from 'node:assert/strict'
import { test } from 'node:test'
import { probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { allocatedBytesPerRequest } from '../request-allocations.ts'
import { get, ok } from './raw-task.ts'
import { TestHttpListener } from './test-listener.ts'

const clients = 8
/** This allows a few boxed doubles. One more closure, view or array per request would exceed it. */
const maxBytes = 100
const request = get().replace('Connection: close\r\n', '')
const responses = {
  'a response with Content-Length': ok,
  'a chunked response': 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  'a response without a body': 'HTTP/1.1 304 Not Modified\r\n\r\n',
}

// Only on io_uring: Node's sockets allocate for every read and write.
const skip = probeRing() ?? false

for (const [what, response] of Object.entries(responses)) {
  test(
    `allocates almost nothing for a request on kept-alive connections: ${what}`,
    { skip },
    async () => {
      const proxy = await TestHttpListener.open(systemClock, 'io_uring')
      const serve = (): Promise<string> =>
        proxy.tasks.serve((socket) => socket.on('data', () => socket.write(response)))
      proxy.route({ a: await serve(), b: await serve(), c: await serve() })
      const sockets = Array.from({ length: clients }, () => proxy.client())
      const minBytes = await allocatedBytesPerRequest(sockets, request, maxBytes)
      proxy.close()
      assert.ok(minBytes <= maxBytes, `${Math.round(minBytes)} bytes a request`)
    },
  )
}
