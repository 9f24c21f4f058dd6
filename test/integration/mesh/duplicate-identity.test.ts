import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import { DuplicateIdentityDetector } from '#mesh/node/pki/duplicate-identity.ts'
import { Libp2pTransport } from '#mesh/transport/libp2p/libp2p-transport.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { RealNodes } from '#test/mesh/node/real-nodes.ts'

test('a copy of a running node fails to start, but a node that moved starts', async () => {
  await using nodes = new RealNodes()
  await nodes.bootstrap()
  const original = await nodes.join(2, 'worker')
  await waitFor('node 2 has the catalog', () => original.view.list('node').length === 2)
  await original.stop()
  await nodes.start(2)
  const copy = (to: number): void =>
    cpSync(join(nodes.dir, '2'), join(nodes.dir, String(to)), { recursive: true })
  copy(3)
  await assert.rejects(nodes.start(3), (error) => isFault(error, 'membership/identity-in-use'))
  await nodes.get(2).stop()
  copy(4)
  const moved = await nodes.start(4)
  assert.equal(moved.node.self, original.node.self)
})

test('after all nodes have moved, a member finds its cluster at the join address', async () => {
  await using nodes = new RealNodes()
  const first = await nodes.bootstrap()
  const second = await nodes.join(2, 'worker')
  await waitFor('node 2 has the catalog', () => second.view.list('node').length === 2)
  await Promise.all([first.stop(), second.stop()])
  for (const from of [1, 2]) {
    cpSync(join(nodes.dir, String(from)), join(nodes.dir, String(from + 2)), { recursive: true })
  }
  const manager = await nodes.start(3)
  await waitFor('the manager leads again', () => manager.node.leader().isSelf)
  const { node } = await nodes.join(4, 'worker', 3)
  assert.equal(node.self, second.node.self)
  await waitFor('the worker follows the manager', () => node.isCurrent)
})

test('a copy without UDP detects the original over TCP, at the start and later', async () => {
  await using nodes = new RealNodes()
  const { node } = await nodes.bootstrap()
  const listen = { host: nodes.hostOf(2), port: 7946 }
  const address = `${listen.host}:7946`
  const transport = await Libp2pTransport.create(
    { identity: node.identity, topics: [], listen, isMember: () => true },
    { clock: systemClock, random: systemRandom, log: silentLog },
  )
  const clock = new FakeClock()
  const fatal = Promise.withResolvers<Error>()
  const detector = new DuplicateIdentityDetector({
    self: node.self,
    address: () => address,
    clock,
    log: silentLog,
    knownAddress: () => `${nodes.hostOf(1)}:7946`,
    probeIdentity: (at) => transport.probeIdentity(at),
    fatal: (error) => fatal.resolve(error),
  })
  const refused = detector.checkAtStart({ challenge: () => {}, onDuplicateIdentity: () => {} })
  await Promise.all([
    assert.rejects(refused, (error) => isFault(error, 'membership/identity-in-use')),
    clock.run(1000),
  ])
  const stop = detector.watch()
  await clock.run(10_000)
  assert.ok(isFault(await fatal.promise, 'membership/identity-in-use'))
  stop()
  assert.equal(await transport.probeIdentity(address), null)
})

for (const { known, stays } of [
  { known: 'a:1', stays: true },
  { known: 'b:1', stays: false },
  { known: 'z:1', stays: true },
]) {
  test(`the duplicate at a:1 ${stays ? 'stays' : 'exits'} if the recorded address is ${known}`, () => {
    const fatal: Error[] = []
    const errors: string[] = []
    const detector = new DuplicateIdentityDetector({
      self: nodeId('n'.repeat(25)),
      address: () => 'a:1',
      knownAddress: () => known,
      probeIdentity: () => Promise.resolve(null),
      clock: new FakeClock(),
      log: { ...silentLog, error: (_, message) => errors.push(message) },
      fatal: (error) => fatal.push(error),
    })
    for (let time = 0; time < 5; time++) detector.onDuplicate('b:1')
    assert.equal(errors.length, stays ? 1 : 0)
    assert.equal(fatal.length > 0, !stays)
  })
}
