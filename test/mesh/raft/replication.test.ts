import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeMessage, noBytes } from '#mesh/raft/message.ts'
import type { Message } from '#mesh/raft/types.ts'
import { bytes, RaftNetwork } from './raft-network.ts'

test('a proposal at a follower reaches the leader and is applied everywhere', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  const follower = network.up.find(({ id }) => id !== leader.id)
  assert.equal(follower?.node.propose(bytes('forwarded')), 'ok')
  network.stabilize()
  network.tick(2)
  for (const { applied } of network.up) assert.deepEqual(applied, ['forwarded'])
})

test('without a majority nothing is applied', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  network.isolate(leader.id)
  assert.equal(leader.node.propose(bytes('lonely')), 'ok')
  network.tick(3)
  assert.deepEqual(leader.applied, [])
})

test('overwrites the uncommitted entries of a lost leader', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const old = network.leader()
  network.isolate(old.id)
  for (const text of ['x', 'y', 'z']) old.node.propose(bytes(text))
  network.tick(20)
  network.leader().node.propose(bytes('b'))
  network.heal()
  network.commit('c')
  for (const { applied } of network.up) assert.deepEqual(applied, ['a', 'b', 'c'])
})

test('commits an entry of an earlier term only with one of the current term', () => {
  // Figure 8 of the Raft paper: the old entry could still be overwritten, even on a majority.
  const member = new RaftNetwork({ voters: [1, 2, 3] }).at(1)
  const old = { term: 2, index: 2, kind: 'normal', data: bytes('old') } as const
  const append = { from: 2, term: 2, index: 1, logTerm: 1, entries: [old] }
  member.node.step(makeMessage('append', 1, append))
  member.processReady()
  member.node.step(makeMessage('timeout-now', 1, { from: 2, term: 2 }))
  member.processReady()
  member.node.step(makeMessage('vote-response', 1, { from: 2, term: 3 }))
  member.processReady()
  assert.equal(member.node.status().role, 'leader')
  const acknowledge = (index: number): number => {
    member.node.step(makeMessage('append-response', 1, { from: 3, term: 3, index }))
    return member.node.status().commit
  }
  assert.equal(acknowledge(2), 1)
  assert.equal(acknowledge(3), 3)
})

test('a follower that is too far behind gets a snapshot and then the rest of the log', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const behind = network.up.find(({ id }) => id !== leader.id)
  assert.ok(behind)
  behind.isUp = false
  network.commit('b')
  for (const node of network.up) node.compact()
  network.commit('c')
  behind.restart()
  network.tickUntil(() => behind.applied.length === 3, 'the snapshot')
  assert.deepEqual(behind.applied, ['a', 'b', 'c'])
  assert.equal(behind.log.snapshot()?.meta.index, leader.log.snapshot()?.meta.index)
})

test('a restart does not apply the entries again that the log keeps beside their snapshot', () => {
  const network = new RaftNetwork({ voters: [1] })
  network.commit('a')
  const sole = network.at(1)
  const { confState } = sole.log.initialState()
  sole.log.createSnapshot(sole.node.status().applied, confState, bytes('["a"]'))
  sole.restart()
  network.commit('b')
  assert.deepEqual(sole.applied, ['a', 'b'])
})

test('resends a snapshot that was lost', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const behind = network.up.find(({ id }) => id !== leader.id)
  assert.ok(behind)
  behind.isUp = false
  network.commit('b')
  for (const node of network.up) node.compact()
  let lost = 0
  network.filter = ({ kind }) => {
    if (kind !== 'snapshot' || lost === 2) return true
    lost++
    return false
  }
  behind.restart()
  network.tickUntil(() => behind.applied.includes('b'), 'the third snapshot')
  assert.equal(lost, 2)
})

test('a heartbeat carries no commit index beyond the follower’s log', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const behind = network.up.find(({ id }) => id !== leader.id)
  assert.ok(behind)
  const sentCommits: number[] = []
  network.filter = (message) => {
    if (message.to !== behind.id) return true
    if (message.kind === 'heartbeat') sentCommits.push(message.commit)
    return message.kind === 'heartbeat'
  }
  leader.node.propose(bytes('b'))
  network.tick(5)
  assert.ok(leader.applied.includes('b'))
  assert.ok(sentCommits.length > 0)
  const lastIndex = behind.node.status().lastIndex
  assert.ok(sentCommits.every((commit) => commit <= lastIndex))
})

test('the inflight window limits the appends to an unresponsive peer', () => {
  const raft = { maxInflightMessages: 4, isCheckQuorumOn: false }
  const network = new RaftNetwork({ voters: [1, 2, 3], raft })
  network.commit('a')
  const leader = network.leader()
  const silent = network.up.find(({ id }) => id !== leader.id)
  assert.ok(silent)
  let sent = 0
  network.filter = ({ kind, to, entries }) => {
    if (to !== silent.id) return true
    if (kind === 'append' && entries.length > 0) sent++
    return false
  }
  for (let count = 0; count < 20; count++) {
    leader.node.propose(bytes(String(count)))
    network.stabilize()
  }
  assert.equal(sent, 4)
  network.heal()
  network.tickUntil(() => silent.applied.length === 21, 'catching up')
})

test('limits the size of appends, but still sends an oversized entry', () => {
  const network = new RaftNetwork({ voters: [1, 2], raft: { maxBytesPerMessage: 100 } })
  network.commit('a')
  const leader = network.leader()
  const other = network.up.find(({ id }) => id !== leader.id)
  assert.ok(other)
  other.isUp = false
  for (let count = 0; count < 10; count++) leader.node.propose(bytes('x'.repeat(40)))
  leader.node.propose(bytes('y'.repeat(500)))
  network.stabilize()
  const sizes: number[] = []
  network.filter = (message) => {
    const size = message.entries.reduce((sum, { data }) => sum + data.length, 0)
    if (message.kind === 'append') sizes.push(size)
    return true
  }
  other.restart()
  network.tickUntil(() => other.applied.length === 12, 'all entries')
  assert.ok(sizes.every((size) => size <= 100 || size === 500))
  assert.ok(sizes.some((size) => size === 80))
})

test('a leader drops proposals while too much is uncommitted', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3], raft: { maxUncommittedBytes: 100 } })
  const leader = network.leader()
  network.filter = () => false
  assert.equal(leader.node.propose(bytes('x'.repeat(90))), 'ok')
  assert.equal(leader.node.propose(bytes('x'.repeat(90))), 'proposal-dropped')
  network.heal()
  network.tick(2)
  assert.equal(leader.node.propose(bytes('x'.repeat(90))), 'ok')
})

test('a proposal above the limit of uncommitted bytes is accepted while nothing else waits', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3], raft: { maxUncommittedBytes: 100 } })
  assert.equal(network.leader().node.propose(bytes('x'.repeat(200))), 'ok')
})

test('limits the size of the committed entries per Ready', () => {
  const network = new RaftNetwork({ voters: [1], raft: { maxCommittedBytesPerReady: 100 } })
  const { node, log } = network.leader()
  for (let count = 0; count < 5; count++) node.propose(bytes('x'.repeat(60)))
  const batchSizes: number[] = []
  for (let round = 0; round < 10 && node.hasReady(); round++) {
    const ready = node.ready()
    if (ready.hardState) log.setHardState(ready.hardState)
    log.append(ready.entries)
    batchSizes.push(ready.committed.length)
    node.advance()
  }
  assert.deepEqual(batchSizes, [0, 1, 1, 1, 1, 1])
})

test('refuses local message kinds and responses from non-members', () => {
  const { node } = new RaftNetwork({ voters: [1, 2, 3] }).at(1)
  const resultOf = (kind: Message['kind'], from: number): string =>
    node.step(makeMessage(kind, 1, { from, term: 1 }))
  assert.equal(resultOf('hup', 2), 'local-message')
  assert.equal(resultOf('unreachable', 2), 'local-message')
  assert.equal(resultOf('append-response', 9), 'unknown-peer')
  assert.equal(resultOf('append-response', 2), 'ok')
})

test('drops a proposal without entries or with a malformed conf change', () => {
  const network = new RaftNetwork({ voters: [1] })
  const { node } = network.leader()
  assert.equal(node.step(makeMessage('propose', 1, { from: 1 })), 'proposal-dropped')
  const entries = [{ term: 0, index: 0, kind: 'conf-change-v2', data: bytes('?') }] as const
  assert.equal(node.step(makeMessage('propose', 1, { from: 1, entries })), 'proposal-dropped')
  assert.equal(node.propose(noBytes), 'ok')
})
