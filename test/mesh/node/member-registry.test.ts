import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '../../../mesh/base/ids.ts'
import type { MemberAddress, MeshPolicy } from '../../../mesh/catalog/policy.ts'
import { CatalogView } from '../../../mesh/catalog/catalog-view.ts'
import { MemberRegistry } from '../../../mesh/node/member-registry.ts'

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
/** When each of them was last known to be a worker. */
const demotedAtMs = new Map<NodeId, number>()
/** Since when the catalog is known not to have lost anybody. */
let catalogAtMs = 0
const policy = {
  members: () => members,
  wasRemovedSince: (_, node, atMs) =>
    members.every((member) => member.node !== node) && catalogAtMs > atMs,
  wasWorkerSince: (_, node, atMs) => (demotedAtMs.get(node) ?? 0) > atMs,
} as Partial<MeshPolicy> as MeshPolicy
const catalog = new CatalogView()
const admits = (
  roster: MemberRegistry,
  { node, peerId }: MemberAddress,
  issuedAtMs = 5000,
): boolean => roster.isMember({ nodeId: node, peerId, issuedAtMs })

test('a newcomer without a catalog believes every certificate of the cluster', () => {
  assert.ok(admits(new MemberRegistry(policy, []), late))
})

test('a node that hears the leader knows exactly whom its catalog names', () => {
  const roster = new MemberRegistry(policy, [])
  members = [one, two]
  roster.update(catalog)
  assert.ok(roster.followLeader(one.node))
  assert.ok(admits(roster, two))
  assert.ok(!admits(roster, late))
  assert.ok(!admits(roster, { ...two, peerId: 'another peer' }))
})

test('a node that was away lets in a leader that joined meanwhile, until it is up to date', () => {
  const roster = new MemberRegistry(policy, [])
  members = [one, two]
  roster.update(catalog)
  roster.followLeader(one.node)
  roster.followLeader(null)
  assert.ok(admits(roster, late))
  assert.ok(!admits(roster, { ...two, peerId: 'another peer' }), 'a known node has its own key')
  assert.ok(!roster.followLeader(late.node), 'a leader that is not in the catalog proves nothing')
  assert.ok(admits(roster, late))
  members = [one, two, late]
  roster.update(catalog)
  assert.ok(roster.followLeader(late.node), 'now its word is strict again')
  assert.ok(admits(roster, late))
})

test('a removed node stays out, leader or not', () => {
  const roster = new MemberRegistry(policy, [])
  members = [one, two]
  roster.update(catalog)
  members = [one]
  catalogAtMs = 6000
  assert.deepEqual(roster.update(catalog)?.removed, [two.node])
  roster.followLeader(null)
  assert.ok(!admits(roster, two))
  const restarted = new MemberRegistry(policy, [one])
  restarted.update(catalog)
  assert.ok(!admits(restarted, two), 'nor after a restart')
  assert.ok(admits(restarted, late, 7000), 'who has a newer certificate joined since')
})

test('the certificate of a manager that was demoted since is believed no more, a new one is', () => {
  const roster = new MemberRegistry(policy, [])
  demotedAtMs.set(two.node, 2000)
  assert.ok(roster.mayLead(two.node, 1000), 'a newcomer knows nothing of that')
  members = [one, two]
  roster.update(catalog)
  assert.ok(!roster.mayLead(two.node, 1000))
  assert.ok(roster.mayLead(two.node, 3000), 'promoted again while this node was away')
  assert.ok(roster.mayLead(late.node, 1000))
})
