import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bytes, RaftNetwork, type NetworkNode } from './raft-network.ts'

const contexts = ({ reads }: NetworkNode): string[] => reads.map(({ context }) => context)

for (const voters of [[1], [1, 2, 3]]) {
  test(`with ${voters.length} nodes, a read on any node returns at least the last commit index`, () => {
    const network = new RaftNetwork({ voters })
    network.commit('a')
    const { commit } = network.leader().node.status()
    for (const reader of network.up) {
      reader.node.readIndex(bytes(`read at ${reader.id}`))
      network.stabilize()
      assert.deepEqual(contexts(reader), [`read at ${reader.id}`])
      assert.ok((reader.reads[0]?.index ?? 0) >= commit)
    }
  })
}

test('a partitioned leader serves no read before it steps down', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  network.isolate(leader.id)
  assert.equal(leader.node.status().role, 'leader')
  leader.node.readIndex(bytes('stale'))
  network.tick(30)
  assert.deepEqual(leader.reads, [])
})

test('heartbeats sent before a read do not confirm it', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  // Drop heartbeats, so that none that carries the read's context is acknowledged.
  network.filter = ({ kind }) => kind !== 'heartbeat'
  network.tick()
  leader.node.readIndex(bytes('r'))
  network.stabilize()
  assert.deepEqual(contexts(leader), [])
  network.filter = () => true
  network.tick()
  assert.deepEqual(contexts(leader), ['r'])
})

test('one round of heartbeats confirms all pending reads', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  network.filter = ({ kind }) => kind !== 'heartbeat-response'
  for (const context of ['x', 'y', 'z']) leader.node.readIndex(bytes(context))
  network.stabilize()
  assert.deepEqual(contexts(leader), [])
  network.filter = () => true
  network.tick()
  assert.deepEqual(contexts(leader), ['x', 'y', 'z'])
})

test('a new leader serves reads only after it has committed an entry of its term', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const old = network.leader()
  old.isUp = false
  network.filter = ({ kind }) => kind !== 'append'
  network.tickUntil(
    () => network.up.some(({ node }) => node.status().role === 'leader'),
    'a new leader',
  )
  const leader = network.up.find(({ node }) => node.status().role === 'leader')
  assert.ok(leader)
  leader.node.readIndex(bytes('early'))
  network.stabilize()
  assert.deepEqual(contexts(leader), [])
  network.filter = () => true
  network.tick(3)
  assert.deepEqual(contexts(leader), ['early'])
})

test('drops a read when no leader is known', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.at(1).node.readIndex(bytes('dropped'))
  network.stabilize()
  network.leader()
  assert.deepEqual(network.at(1).reads, [])
})

test('a re-elected leader does not serve reads from its earlier term', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  network.isolate(leader.id)
  leader.node.readIndex(bytes('old'))
  network.tick(20)
  assert.equal(leader.node.status().role, 'pre-candidate')
  network.heal()
  network.commit('b')
  network.leader().node.transferLeader(leader.id)
  network.commit('c')
  assert.equal(network.leader().id, leader.id)
  leader.node.readIndex(bytes('new'))
  network.stabilize()
  assert.deepEqual(contexts(leader), ['new'])
})
