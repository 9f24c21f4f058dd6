import assert from 'node:assert/strict'
import { closeSync, openSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { highLoadConnections, noopHandler } from '#platform/io/loop.ts'
import { NodeLoop } from '#platform/io/node/node-loop.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { loopContract } from '#test/support/io/loop-contract.ts'
import { freePort, Recorder, shortDelay } from '#test/support/io/loop-recorder.ts'
import { DescriptorLimit } from '#test/support/load/descriptor-limit.ts'

loopContract('NodeLoop', () => new NodeLoop(systemClock))

const skip = process.platform !== 'linux'

test('leaves the last descriptors unused and reports the exhaustion', { skip }, async (t) => {
  await using limit = await DescriptorLimit.lower(100)
  const loop = new NodeLoop(systemClock)
  t.after(() => loop.stop())
  const host = '127.0.0.1'
  const exhausted = new Set<string>()
  const port = await new Promise<number>((resolve) => {
    loop.listen(
      { host, port: 0, reusePort: false },
      {
        onListening: (at) => resolve(at.port),
        onListenFailed: assert.fail,
        onAccept: () => noopHandler,
        onExhausted: (resource) => exhausted.add(resource),
      },
    )
  })
  for (let at = 0; at < 100; at++) {
    const recorder = new Recorder(loop)
    loop.connect({ host, port }, recorder, 5000)
    await Promise.race([recorder.connected, recorder.closed])
    await shortDelay()
  }
  closeSync(openSync('/dev/null', 'r'))
  await limit.restore()
  assert.deepEqual([...exhausted], ['no-descriptors'])
})

test('accepts several clients per iteration under high load', { skip }, async (t) => {
  const loop = new NodeLoop(systemClock)
  t.after(() => loop.stop())
  const at = { host: '127.0.0.1', port: await freePort() }
  let accepted = 0
  const onAccept = (): typeof noopHandler => {
    accepted += 1
    return noopHandler
  }
  await new Promise((onListening) => {
    loop.listen({ ...at, reusePort: false }, { onListening, onListenFailed: assert.fail, onAccept })
  })
  const clients = highLoadConnections + 200
  for (let count = 0; count < clients; count++) connect(at).on('error', () => {})
  for (let iterations = 0; iterations < highLoadConnections + 100; iterations++) {
    await nextIteration()
  }
  assert.equal(accepted, clients)
})
