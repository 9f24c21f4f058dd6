import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { ConsensusCluster, createService, hasService, idOf } from './consensus-cluster.ts'

const three = ['ann', 'bob', 'cyd']

const demotionOf = (name: string): Change => {
  const object = { kind: 'node', id: idOf(name), claims: [], body: { name, role: 'worker' } }
  return { kind: 'update', object, ifVersion: null }
}

async function setUp() {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const [follower = '', other = ''] = three.filter((name) => name !== leader)
  return { cluster, leader, follower, other }
}

const web = { request: 'web', atMs: 1, changes: [createService('web')] }

test('a demoted manager can write until Raft removes it', async () => {
  const { cluster, leader, follower } = await setUp()
  await cluster.write(leader, demotionOf(follower))
  assert.ok(cluster.consensus(leader).isRaftMember(idOf(follower)))
  await cluster.write(follower, createService('web'))
  await cluster.stop()
})

test('a manager that has applied its own removal forgets its leader', async () => {
  const { cluster, leader, follower } = await setUp()
  await cluster.write(leader, demotionOf(follower))
  const removed = cluster.consensus(follower)
  assert.ok(await cluster.runUntil(() => !removed.isRaftMember(idOf(follower))))
  assert.ok(await cluster.runUntil(() => !removed.isConnected()))
  await cluster.stop()
})

test('a stopping manager returns the leader’s result without applying it', async () => {
  const { cluster, leader, follower } = await setUp()
  const release = cluster.disks.get(follower)?.holdSyncs()
  const written = cluster.consensus(follower).propose(web)
  assert.ok(await cluster.runUntil(() => hasService(cluster.consensus(leader).catalog(), 'web')))
  await cluster.clock.run(50)
  const stopped = cluster.consensus(follower).stop()
  release?.()
  await stopped
  assert.equal((await cluster.runUntilSettled(written)).kind, 'applied')
  await cluster.stop()
})

test('a stopping manager completes forwarded proposals and refuses new ones', async () => {
  const { cluster, follower } = await setUp()
  const written = cluster.consensus(follower).propose(web)
  await cluster.consensus(follower).stop()
  await assert.rejects(cluster.write(follower, createService('late')), (error) =>
    isFault(error, 'raft/stopped'),
  )
  assert.equal((await cluster.runUntilSettled(written)).kind, 'applied')
  await cluster.stop()
})

test('a demoted leader transfers leadership and is removed for good', async () => {
  const { cluster, leader, follower, other } = await setUp()
  await cluster.write(leader, demotionOf(leader))
  const rest = [follower, other]
  const isOut = (): boolean =>
    rest.every((name) => !cluster.consensus(name).voters().includes(idOf(leader)))
  assert.ok(await cluster.runUntil(isOut))
  await cluster.write(follower, createService('web'))
  await cluster.clock.run(5000)
  assert.ok(rest.includes(cluster.leaderName() ?? ''))
  await cluster.stop()
})
