import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { MemberAddress, MeshPolicy } from '#mesh/catalog/policy.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { MemberRegistry } from '#mesh/node/member-registry.ts'

const member = (name: string): MemberAddress => ({
  node: nodeId(name.padEnd(25, '0')),
  name,
  role: 'manager',
  peerId: `peer of ${name}`,
  gossipAddress: '',
  controlAddress: '',
  dataPathAddress: '',
})

const [one, two, late] = ['one', 'two', 'late'].map(member) as [
  MemberAddress,
  MemberAddress,
  MemberAddress,
]
let members: readonly MemberAddress[] = []
/** The time at which each node was last known to be a worker. */
const demotedAtMs = new Map<NodeId, number>()
/** The time of the catalog. An unlisted node with an older certificate was removed. */
let catalogAtMs = 0
const policy = {
  members: () => members,
  wasRemovedSince: (_, node, atMs) =>
    members.every((member) => member.node !== node) && catalogAtMs > atMs,
  wasWorkerSince: (_, node, atMs) => (demotedAtMs.get(node) ?? 0) > atMs,
} as Partial<MeshPolicy> as MeshPolicy
const catalog = new CatalogView()
const admits = (
  registry: MemberRegistry,
  { node, peerId }: MemberAddress,
  issuedAtMs = 5000,
): boolean => registry.isMember({ nodeId: node, peerId, issuedAtMs })

test('without a catalog, accepts any certificate of the cluster', () => {
  assert.ok(admits(new MemberRegistry(policy, []), late))
})

test('with a known leader, accepts only the members in the catalog', () => {
  const registry = new MemberRegistry(policy, [])
  members = [one, two]
  registry.update(catalog)
  assert.ok(registry.followLeader(one.node))
  assert.ok(admits(registry, two))
  assert.ok(!admits(registry, late))
  assert.ok(!admits(registry, { ...two, peerId: 'another peer' }))
})

test('without a known leader, also accepts a node that joined later', () => {
  const registry = new MemberRegistry(policy, [])
  members = [one, two]
  registry.update(catalog)
  registry.followLeader(one.node)
  registry.followLeader(null)
  assert.ok(admits(registry, late))
  assert.ok(
    !admits(registry, { ...two, peerId: 'another peer' }),
    'a listed node must use its own key',
  )
  assert.ok(!registry.followLeader(late.node), 'a leader that is not in the catalog proves nothing')
  assert.ok(admits(registry, late))
  members = [one, two, late]
  registry.update(catalog)
  assert.ok(registry.followLeader(late.node), 'the check is strict again')
  assert.ok(admits(registry, late))
})

test('rejects a removed node, even without a leader', () => {
  const registry = new MemberRegistry(policy, [])
  members = [one, two]
  registry.update(catalog)
  members = [one]
  catalogAtMs = 6000
  assert.deepEqual(registry.update(catalog), [two.node])
  registry.followLeader(null)
  assert.ok(!admits(registry, two))
  const restarted = new MemberRegistry(policy, [one])
  restarted.update(catalog)
  assert.ok(!admits(restarted, two), 'it is also rejected after a restart')
  assert.ok(admits(restarted, late, 7000), 'a newer certificate means a later join')
})

test('distrusts a manager certificate that is older than a demotion', () => {
  const registry = new MemberRegistry(policy, [])
  demotedAtMs.set(two.node, 2000)
  assert.ok(registry.mayLead(two.node, 1000), 'without a catalog, the demotion is unknown')
  members = [one, two]
  registry.update(catalog)
  assert.ok(!registry.mayLead(two.node, 1000))
  assert.ok(registry.mayLead(two.node, 3000), 'promoted again while this node was away')
  assert.ok(registry.mayLead(late.node, 1000))
})
