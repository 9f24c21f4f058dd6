import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Message } from '#mesh/raft/types.ts'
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

test('a late response to a heartbeat confirms only the reads that arrived before the heartbeat', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const delayed: Message[] = []
  network.filter = (message) => {
    if (message.to === leader.id) delayed.push(message)
    return message.to !== leader.id
  }
  leader.node.readIndex(bytes('before'))
  network.stabilize()

  // From here on, the other nodes may have elected a leader and committed writes.
  network.isolate(leader.id)
  leader.node.readIndex(bytes('after'))
  for (const message of delayed) leader.node.step(message)
  network.stabilize()
  assert.deepEqual(contexts(leader), ['before'])

  network.heal()
  network.tick()
  assert.deepEqual(contexts(leader), ['before', 'after'])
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

test('a sole voter that has lost its commit index serves no read from before its last write', () => {
  const network = new RaftNetwork({ voters: [1] })
  const sole = network.leader()
  const { hardState } = sole.log.initialState()
  network.commit('a')
  const { commit } = sole.node.status()
  // A change of only the commit index is not synced, so a crash can undo the change.
  sole.log.setHardState(hardState)
  sole.restart()

  sole.node.campaign()
  while (sole.node.hasReady() && sole.node.status().role !== 'leader') sole.processReady()
  sole.node.readIndex(bytes('early'))
  network.stabilize()
  assert.ok((sole.reads[0]?.index ?? 0) >= commit)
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
