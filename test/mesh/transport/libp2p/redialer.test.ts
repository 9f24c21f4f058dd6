import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { Redialer, type DialOutcome } from '#mesh/transport/libp2p/redialer.ts'
import type { DialTarget } from '#mesh/transport/transport.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const small = nodeId('a'.repeat(25))
const middle = nodeId('m'.repeat(25))
const large = nodeId('z'.repeat(25))

const target = (node: NodeId, address = '10.0.0.1:7946'): DialTarget => ({
  node,
  peerId: `peer of ${node}`,
  address,
})

/** Creates a redialer for the node `middle`, all of whose dials end with `outcome`. */
function setUp(outcome: DialOutcome) {
  const clock = new FakeClock()
  const dials: { node: NodeId; address: string; atMs: number }[] = []
  const refused: NodeId[] = []
  const connected = new Set<NodeId>()
  const redialer = new Redialer({
    self: middle,
    dial: async ({ node, address }) => {
      dials.push({ node, address, atMs: clock.monotonicMs() })
      if (outcome === 'connected') connected.add(node)
      return outcome
    },
    isConnected: (node) => connected.has(node),
    onRefused: (node) => refused.push(node),
    clock,
    random: new SeededRandom(1),
  })
  return { clock, dials, refused, connected, redialer }
}

test('the node with the smaller id dials first', async () => {
  const { clock, dials, redialer } = setUp('connected')
  redialer.setTargets([target(small), target(large), target(middle)])
  await clock.run(2000)
  assert.deepEqual(
    dials.map(({ node, atMs }) => [node, atMs]),
    [
      [large, 0],
      [small, 1000],
    ],
  )
})

test('redials an unreachable peer indefinitely, with exponential back-off and jitter', async () => {
  const { clock, dials, redialer } = setUp('failed')
  redialer.setTargets([target(large)])
  await clock.run(120_000)
  const gaps = dials.slice(1).map(({ atMs }, at) => atMs - (dials[at]?.atMs ?? 0))
  assert.ok((gaps[0] ?? 0) >= 100 && (gaps[0] ?? 0) <= 200, `${gaps[0]}`)
  const late = gaps.slice(6)
  assert.ok(late.length > 20, 'it keeps dialing')
  assert.ok(late.every((gap) => gap >= 2500 && gap <= 5001))
  assert.ok(new Set(late).size > 5, 'with jitter')
})

test('an isolated node redials all targets when the first one connects', async () => {
  const { clock, dials, connected, redialer } = setUp('failed')
  redialer.setTargets([target(small), target(large)])
  await clock.run(60_000)
  const before = dials.length
  connected.add(small)
  redialer.onUp(small)
  await clock.run(1)
  assert.deepEqual(
    dials.slice(before).map(({ node }) => node),
    [large],
  )
})

test('redials a lost connection at once, and reports a refusal', async () => {
  const { clock, dials, refused, redialer, connected } = setUp('refused')
  connected.add(large)
  redialer.setTargets([target(large)])
  await clock.run(10_000)
  assert.equal(dials.length, 0)
  connected.delete(large)
  redialer.onDown(large)
  await clock.run(1)
  assert.equal(dials.length, 1)
  assert.deepEqual(refused, [large])
})

test('dials a moved member at its new address, and stops dialing a removed one', async () => {
  const { clock, dials, redialer } = setUp('failed')
  redialer.setTargets([target(large)])
  await clock.run(60_000)
  const before = dials.length
  redialer.setTargets([target(large, '10.0.0.2:7946')])
  await clock.run(1)
  assert.equal(dials.length, before + 1)
  assert.equal(dials.at(-1)?.address, '10.0.0.2:7946')
  redialer.setTargets([])
  await clock.run(60_000)
  assert.equal(dials.length, before + 1)
})

test('limits concurrent dials, except for a connection that was just lost', async () => {
  const clock = new FakeClock()
  const dialed: NodeId[] = []
  const failDials: (() => void)[] = []
  const connected = new Set<NodeId>([large])
  const redialer = new Redialer({
    self: small,
    dial: ({ node }) => {
      dialed.push(node)
      return new Promise((resolve) => failDials.push(() => resolve('failed')))
    },
    isConnected: (node) => connected.has(node),
    onRefused: () => {},
    clock,
    random: new SeededRandom(1),
  })
  const many = Array.from({ length: 20 }, (_, at) => nodeId(`b${at + 10}`.padEnd(25, 'b')))
  redialer.setTargets([large, ...many].map((node) => target(node)))
  await clock.run(1)
  assert.deepEqual(dialed, many.slice(0, 2))
  connected.delete(large)
  redialer.onDown(large)
  await clock.run(1)
  assert.equal(dialed.at(-1), large)
  // Targets that have failed come after those that were never tried.
  while (dialed.length < 21) {
    failDials.shift()?.()
    await clock.run(1000)
  }
  assert.deepEqual(new Set(dialed).size, 21)
})

test('dials nothing after stop', async () => {
  const { clock, dials, redialer } = setUp('failed')
  redialer.setTargets([target(large)])
  redialer.stop()
  redialer.setTargets([target(small)])
  await clock.run(60_000)
  assert.deepEqual(dials, [])
})

test('a dial gets more time after each one that has used its time up', async () => {
  const clock = new FakeClock()
  const limits: number[] = []
  const redialer = new Redialer({
    self: middle,
    dial: (_, timeoutMs) => {
      limits.push(timeoutMs)
      return new Promise((resolve) => clock.after(timeoutMs, () => resolve('failed')))
    },
    isConnected: () => false,
    onRefused: () => {},
    clock,
    random: new SeededRandom(1),
  })
  redialer.setTargets([target(large)])
  await clock.run(80_000)
  assert.deepEqual(limits, [10_000, 20_000, 40_000, 40_000])
})
