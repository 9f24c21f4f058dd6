import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { MemberAddress } from '#mesh/catalog/policy.ts'
import { ActiveView } from '#mesh/node/gossip/active-view.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { idOf, metaOf } from '../../membership/membership-fixture.ts'

const memberOf = (name: string): MemberAddress => ({
  ...metaOf(name),
  node: idOf(name),
  peerId: name,
  role: name.startsWith('m') ? 'manager' : 'worker',
  isOutboundOnly: name.startsWith('o'),
})
const workers = (count: number): string[] => Array.from({ length: count }, (_, at) => `w${at}x`)

function viewOf(self: string, names: readonly string[], seed = 1) {
  const state = { names, hasManager: true, isSlow: false, dialled: new Set<NodeId>() }
  const clock = new FakeClock()
  const select = (): void => {
    state.dialled = view.select(state.names.map(memberOf)).difference(new Set([idOf(self)]))
  }
  const view = new ActiveView({
    self: idOf(self),
    clock,
    random: new SeededRandom(seed),
    hasManagerConnection: () => state.hasManager,
    isSlow: () => state.isSlow,
    onChange: select,
  })
  select()
  const neighbours = (): NodeId[] => [...state.dialled].filter((id) => id.startsWith('w'))
  return { view, state, clock, select, neighbours }
}

test('a manager, an outbound-only worker and every node of a small cluster dial all members', () => {
  const large = ['m1', 'o1', ...workers(30)]
  assert.equal(viewOf('m1', large).state.dialled.size, 31)
  assert.equal(viewOf('o1', large).state.dialled.size, 31)
  assert.equal(viewOf('w0x', ['m1', ...workers(6)]).state.dialled.size, 6)
})

test('a worker dials the managers, the outbound-only workers and two neighbours, which a join does not change', () => {
  const { state, select, neighbours } = viewOf('w0x', ['m1', 'm2', 'o1', ...workers(7)])
  const before = neighbours()
  assert.equal(before.length, 2)
  state.names = ['m1', 'm2', 'o1', ...workers(97)]
  select()
  assert.deepEqual(state.dialled, new Set([...['m1', 'm2', 'o1'].map(idOf), ...before]))
})

test('the workers of a cluster of 100 are connected without their managers', () => {
  const names = workers(97)
  const edges = names.flatMap((name, at) =>
    viewOf(name, ['m1', ...names], at + 1)
      .neighbours()
      .map((other) => [idOf(name), other] as const),
  )
  const reached = new Set([idOf('w0x')])
  for (const node of reached) {
    for (const edge of edges.filter((ends) => ends.includes(node))) {
      for (const end of edge) reached.add(end)
    }
  }
  assert.equal(reached.size, names.length)
})

test('a dead neighbour is replaced, unless this node is slow itself', () => {
  const { view, state, neighbours } = viewOf('w0x', ['m1', ...workers(20)])
  const [first, second] = neighbours() as [NodeId, NodeId]
  state.isSlow = true
  view.setAlive(first, false)
  assert.deepEqual(neighbours(), [first, second])
  state.isSlow = false
  view.setAlive(second, false)
  assert.equal(neighbours().length, 2)
  assert.ok(!neighbours().includes(second))
})

test('a member that UDP does not reach is dialled', () => {
  const { view, neighbours } = viewOf('w0x', ['m1', ...workers(20)])
  for (const name of workers(20)) view.addWithoutUdp(idOf(name))
  assert.equal(neighbours().length, 19)
})

test('a worker without a manager dials all members, but not because of an overload', () => {
  const { view, state, clock, neighbours } = viewOf('w0x', ['m1', ...workers(20)])
  Object.assign(state, { hasManager: false, isSlow: true })
  view.checkSoon()
  clock.advance(120_000)
  assert.equal(neighbours().length, 2)
  state.isSlow = false
  clock.advance(11_000)
  assert.equal(neighbours().length, 19)
  state.hasManager = true
  clock.advance(1000)
  assert.equal(neighbours().length, 2)
})
