import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { MembershipDriver, type MembershipDriverDeps } from '#mesh/node/gossip/membership-driver.ts'
import { encodeSwimMessage } from '#mesh/wire/swim-message.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'

const nameOf = (id: string): string => id.slice(0, 1)
const seedOf = (name: string) => ({
  id: nodeId(name.padEnd(25, '0')),
  meta: {
    name,
    gossipAddress: `${name}:7946`,
    controlAddress: `${name}:2377`,
    dataPathAddress: `${name}:4789`,
  },
})

/** Counts the timers that fire. */
class CountingClock extends FakeClock {
  timerCount = 0

  override after(delayMs: number, action: () => void): () => void {
    return super.after(delayMs, () => {
      this.timerCount++
      action()
    })
  }
}

function cluster(names: readonly string[], eventLoopDelayMs: (() => number) | null = null) {
  const clock = new CountingClock()
  const random = new SeededRandom(11)
  const network = new MemoryNetwork({ clock, random })
  const seeds = names.map(seedOf)
  const drivers = seeds.map(({ id, meta }) => {
    const { datagrams, transport } = network.attach(id, meta.gossipAddress)
    const deps = { datagrams, transport, clock, random, log: silentLog, eventLoopDelayMs }
    return new MembershipDriver({ ...deps, signer: fakeRecordSigner(id) }, { self: id, meta })
  })
  return { clock, network, seeds, drivers }
}

test('a watcher receives all members, then changes, and nothing after it unsubscribes', () => {
  const { clock, drivers, seeds } = cluster(['a', 'b'])
  const [a, b] = drivers
  assert.ok(a !== undefined && b !== undefined)
  const seen: string[] = []
  const end = a.watch((members) => {
    seen.push(members.map(({ id, state }) => `${nameOf(id)} ${state}`).join(', '))
  })
  assert.deepEqual(seen, ['a alive'])
  a.join(seeds)
  assert.deepEqual(seen, ['a alive', 'b alive'])
  clock.advance(1000)
  end()
  b.stop()
  clock.advance(5000)
  assert.ok(!seen.join().includes('dead'))
  assert.equal(a.members().find(({ id }) => nameOf(id) === 'b')?.state, 'dead')
})

test('one seed is enough to learn all members and their metadata', () => {
  const { clock, drivers, seeds } = cluster(['a', 'b', 'c', 'd'])
  for (const [at, driver] of drivers.entries()) driver.join(seeds.slice(Math.max(0, at - 1), at))
  clock.advance(3000)
  for (const driver of drivers) {
    const known = driver.members().toSorted((left, right) => (left.id < right.id ? -1 : 1))
    assert.deepEqual(
      known.map(({ id, meta }) => ({ id, meta })),
      seeds,
    )
  }
})

test('event loop delay raises the local health score', () => {
  const { clock, drivers, seeds } = cluster(['a', 'b'], () => 450)
  for (const driver of drivers) driver.join(seeds)
  clock.advance(1500)
  assert.equal(drivers[0]?.health, 2)
})

test('the only member has no tick, until it learns of another', () => {
  let samples = 0
  const { clock, drivers, seeds } = cluster(['a', 'b'], () => samples++)
  clock.advance(60_000)
  assert.equal(samples, 0)
  drivers[0]?.join(seeds)
  clock.advance(1000)
  assert.equal(drivers[1]?.members().length, 2)
})

test('ignores malformed packets', () => {
  const { clock, network, drivers } = cluster(['a'])
  const sender = network.attach(nodeId('z'.repeat(25)), 'z:1')
  for (const bytes of [[], [0], [0x5b, 0x5d]]) {
    sender.datagrams.send('a:7946', Uint8Array.from(bytes))
  }
  clock.advance(100)
  assert.equal(drivers[0]?.members().length, 1)
})

test('a stopped driver sends nothing', () => {
  const { clock, network, drivers, seeds } = cluster(['a'])
  drivers[0]?.join([seedOf('b')])
  const received: string[] = []
  network.attach(seedOf('b').id, 'b:7946').datagrams.onPacket((from) => received.push(from))
  clock.advance(1000)
  assert.ok(received.length > 0)
  drivers[0]?.stop()
  clock.advance(10)
  received.length = 0
  drivers[0]?.join(seeds)
  clock.advance(5000)
  assert.deepEqual(received, [])
})

test('the constructor rejects metadata that is too large for a packet', () => {
  const deps = {
    ...cluster([]),
    random: new SeededRandom(1),
    signer: fakeRecordSigner(seedOf('a').id),
    log: silentLog,
    eventLoopDelayMs: null,
  }
  const { datagrams, transport } = deps.network.attach(seedOf('a').id, 'a:1')
  const { id: self, meta } = seedOf('a')
  const create = (name: string) =>
    new MembershipDriver({ ...deps, datagrams, transport }, { self, meta: { ...meta, name } })
  assert.doesNotThrow(() => create('n'.repeat(253)).stop())
  assert.throws(() => create('ä'.repeat(400)), /membership\/meta-too-long/)
})

test('an idle cluster fires few timers', () => {
  const { clock, drivers, seeds } = cluster(['a', 'b', 'c'])
  for (const driver of drivers) driver.join(seeds)
  clock.advance(5000)
  clock.timerCount = 0
  clock.advance(10_000)
  // For each node and second: ten ticks, ten redial checks of the fake transport, and the probes.
  assert.ok(clock.timerCount < 3 * 10 * 30, `${clock.timerCount} timers`)
})

test('a forged death with a very high incarnation is ignored or refuted', () => {
  const { clock, network, drivers, seeds } = cluster(['a', 'b', 'c'])
  for (const driver of drivers) driver.join(seeds)
  clock.advance(1000)
  const c = seeds[2]
  assert.ok(c !== undefined)
  const forger = { ...seedOf('x'), incarnation: 1, health: 0 }
  const { datagrams } = network.attach(forger.id, forger.meta.gossipAddress)
  for (const incarnation of [2 ** 52, clock.nowMs() + 80 * 24 * 3600 * 1000]) {
    const forged = { kind: 'dead', node: c.id, incarnation, by: forger.id } as const
    const packet = encodeSwimMessage({ kind: 'gossip', sender: forger, updates: [forged] })
    for (const { meta } of seeds) datagrams.send(meta.gossipAddress, packet)
    clock.advance(2000)
    for (const driver of drivers) {
      assert.equal(driver.members().find(({ id }) => id === c.id)?.state, 'alive')
    }
  }
})

test('an idle cluster signs and verifies nothing', () => {
  const { clock, network } = cluster([])
  const all = ['a', 'b', 'c'].map(seedOf)
  let uses = 0
  const counted = <Result>(result: Result): Result => {
    uses++
    return result
  }
  for (const { id, meta } of all) {
    const fake = fakeRecordSigner(id)
    const signer: MembershipDriverDeps['signer'] = {
      sign: (...args) => counted(fake.sign(...args)),
      isSignedBy: (...args) => counted(fake.isSignedBy(...args)),
    }
    const deps = { clock, signer, random: new SeededRandom(1), log: silentLog }
    const host = network.attach(id, meta.gossipAddress)
    new MembershipDriver({ ...host, ...deps, eventLoopDelayMs: null }, { self: id, meta }).join(all)
  }
  clock.advance(60_000)
  // Each node signs its own statement, and verifies those of the other two.
  assert.equal(uses, 9)
})
