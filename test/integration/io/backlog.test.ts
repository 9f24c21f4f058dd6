// Reads the backlog of a listener with `ss`.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { BoundSocket } from 'node:net'
import { test } from 'node:test'
import { NodeLoop } from '#platform/io/node/node-loop.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { freePort, listen } from '#test/support/io/loop-recorder.ts'

test('NodeLoop uses the same backlog on an already bound socket', async (t) => {
  const loop = new NodeLoop(systemClock)
  t.after(() => loop.stop())
  const at = { host: '127.0.0.1', port: await freePort() }
  const bound = new BoundSocket(at)
  t.after(() => bound.close())
  const handler = { onListening: () => {}, onListenFailed: assert.fail, onAccept: () => null }
  loop.listen({ ...at, reusePort: false, boundFd: bound.fd() }, handler)
  const { port } = await listen(loop)
  assert.equal(backlogAt(at.port), backlogAt(port))
})

const backlogAt = (port: number): string | undefined =>
  execFileSync('ss', ['-Hltn', `src 127.0.0.1:${port}`], { encoding: 'utf8' }).split(/\s+/)[2]
