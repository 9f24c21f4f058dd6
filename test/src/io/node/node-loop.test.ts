import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, openSync } from 'node:fs'
import { BoundSocket, connect } from 'node:net'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { highLoadConnections, noopHandler } from '../../../../src/io/loop.ts'
import { NodeLoop } from '../../../../src/io/node/node-loop.ts'
import { systemClock } from '../../../../src/runtime/system-clock.ts'
import { loopContract } from '../../../support/io/loop-contract.ts'
import { freePort, listen, Recorder, turn } from '../../../support/io/loop-recorder.ts'
import { DescriptorLimit } from '../../../support/load/descriptor-limit.ts'

loopContract('NetLoop', () => new NodeLoop(systemClock))

const skip = process.platform !== 'linux'

test(
  'the last descriptors are left to Node, and who is refused for it is told of',
  { skip },
  async (t) => {
    await using limit = await DescriptorLimit.lower(100)
    const loop = new NodeLoop(systemClock)
    t.after(() => loop.stop())
    const host = '127.0.0.1'
    const shortages = new Set<string>()
    const port = await new Promise<number>((resolve) => {
      loop.listen(
        { host, port: 0, reusePort: false },
        {
          onListening: (at) => resolve(at.port),
          onListenFailed: assert.fail,
          onAccept: () => noopHandler,
          onExhausted: (of) => shortages.add(of),
        },
      )
    })
    for (let at = 0; at < 100; at++) {
      const end = new Recorder(loop)
      loop.connect({ host, port }, end, 5000)
      await Promise.race([end.connected, end.closed])
      await turn()
    }
    closeSync(openSync('/dev/null', 'r'))
    await limit.restore()
    assert.deepEqual([...shortages], ['no-descriptors'])
  },
)

test('as many clients may wait in a held socket as in any other', { skip }, async (t) => {
  const loop = new NodeLoop(systemClock)
  t.after(() => loop.stop())
  const at = { host: '127.0.0.1', port: await freePort() }
  const held = new BoundSocket(at)
  t.after(() => held.close())
  const acceptor = { onListening: () => {}, onListenFailed: assert.fail, onAccept: () => null }
  loop.listen({ ...at, reusePort: false, boundFd: held.fd() }, acceptor)
  const { port } = await listen(loop)
  assert.equal(backlogAt(at.port), backlogAt(port))
})

const backlogAt = (port: number): string | undefined =>
  execFileSync('ss', ['-Hltn', `src 127.0.0.1:${port}`], { encoding: 'utf8' }).split(/\s+/)[2]

test('in a crowd, whose turns are long, a turn lets in more than one', { skip }, async (t) => {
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
  for (let each = 0; each < clients; each++) connect(at).on('error', () => {})
  for (let turns = 0; turns < highLoadConnections + 100; turns++) await nextTurn()
  assert.equal(accepted, clients)
})
