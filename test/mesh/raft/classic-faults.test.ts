/** Raft failure scenarios known from papers and from other implementations. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '#mesh/raft/message.ts'
import { lanRaftOptions } from '#mesh/raft/raft-options.ts'
import type { ConfChange, ConfChangeSingle, Message, RaftId } from '#mesh/raft/types.ts'
import { bytes, NetworkNode, RaftNetwork } from './raft-network.ts'

const change = (...changes: ConfChangeSingle[]): ConfChange => ({
  transition: 'auto',
  changes,
  context: noBytes,
})

/** A message filter that lets only these nodes communicate. */
const among =
  (...ids: readonly RaftId[]) =>
  ({ from, to }: Message): boolean =>
    ids.includes(from) && ids.includes(to)

const votersOf = ({ node }: NetworkNode): RaftId[] =>
  [...node.status().configuration.incoming].toSorted((a, b) => a - b)

test('a sole voter does not commit an entry in the Ready that writes it', () => {
  const member = new NetworkNode(1, [1], lanRaftOptions, 1)
  member.node.campaign()
  while (member.node.hasReady()) member.processReady()
  member.node.propose(bytes('a'))
  const first = member.node.ready()
  assert.equal(first.entries.length, 1)
  assert.deepEqual(first.committed, [])
  member.log.append(first.entries)
  member.node.advance()
  assert.deepEqual(member.node.ready().committed, first.entries)
})

test('a broken link between the leader and one follower causes no election', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  const { term } = leader.node.status()
  const lost = network.up.find(({ id }) => id !== leader.id)
  assert.ok(lost)
  const ends = [leader.id, lost.id]
  network.filter = ({ from, to }) => !(ends.includes(from) && ends.includes(to))
  network.tick(200)
  assert.equal(leader.node.status().term, term)
  assert.equal(leader.node.status().role, 'leader')
})

test('replaces a leader that reaches only a minority', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3, 4, 5] })
  const leader = network.leader()
  const ally = network.up.find(({ id }) => id !== leader.id)
  // The follower that still reaches the old leader must not block the election for long.
  network.filter = ({ from, to }) =>
    (from !== leader.id || to === ally?.id) && (to !== leader.id || from === ally?.id)
  network.tick(60)
  assert.notEqual(network.leader().id, leader.id)
  const { term } = network.leader().node.status()
  network.tick(200)
  assert.equal(network.leader().node.status().term, term, 'no further election happens')
})

test('a learner that does not know of its promotion still votes', () => {
  const network = new RaftNetwork({ voters: [1, 2] })
  network.add(3)
  network.leader().node.proposeConfChange(change({ kind: 'add-learner', node: 3 }))
  network.commit('a')
  const leader = network.leader()
  // The promotion is in the learner's log, but the learner does not know that it is committed.
  const behind = network.at(3)
  network.filter = ({ to, kind, commit }) =>
    to !== 3 || kind === 'vote' || kind === 'pre-vote' || commit <= behind.log.lastIndex() - 1
  leader.node.proposeConfChange(change({ kind: 'add-node', node: 3 }))
  network.tickUntil(() => leader.node.status().configuration.incoming.has(3), 'it is promoted')
  assert.ok(!behind.node.status().configuration.incoming.has(3), 'the learner does not know of it')
  leader.isUp = false
  const next = network.leader()
  assert.notEqual(next.id, leader.id)
})

test('an uncommitted conf change of a lost leader has no effect', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const lost = network.leader()
  network.isolate(lost.id)
  assert.equal(lost.node.proposeConfChange(change({ kind: 'add-node', node: 4 })), 'ok')
  network.tick(20)
  const next = network.leader()
  assert.notEqual(next.id, lost.id)
  next.node.proposeConfChange(change({ kind: 'add-learner', node: 5 }))
  network.tickUntil(() => next.node.status().configuration.learners.has(5), 'another change')
  network.heal()
  network.commit('a')
  for (const { node } of network.up) {
    const { incoming, learners } = node.status().configuration
    assert.deepEqual([incoming, learners], [new Set([1, 2, 3]), new Set([5])])
  }
})

test('a new leader leaves the joint configuration that its predecessor entered', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const lost = network.leader()
  const [kept, removedId] = [1, 2, 3].filter((id) => id !== lost.id)
  network.add(4)
  const swap = change({ kind: 'remove-node', node: removedId ?? 0 }, { kind: 'add-node', node: 4 })
  lost.node.proposeConfChange(swap)
  const isJoint = (id: number): boolean =>
    network.at(id).node.status().configuration.outgoing.size > 0
  // Drop all messages once the configuration is joint, so that this leader cannot leave it.
  network.filter = () => !isJoint(kept ?? 0)
  network.tickUntil(() => isJoint(kept ?? 0), 'joint')
  lost.isUp = false
  network.heal()
  network.tickUntil(() => !isJoint(network.leader().id), 'left')
  assert.ok(network.leader().node.status().configuration.incoming.has(4))
})

test('single-node changes by two leaders cannot form disjoint majorities', () => {
  // The single-server change bug (Ongaro, 2015). If changes took effect when appended, the first
  // leader would have a majority of five nodes, and the second a disjoint majority of three.
  const network = new RaftNetwork({ voters: [1, 2, 3, 4] })
  network.add(5)
  const first = network.leader()
  network.isolate(first.id, 5)
  assert.equal(first.node.proposeConfChange(change({ kind: 'add-node', node: 5 })), 'ok')
  network.filter = ({ kind }) => kind !== 'append'
  network.tickUntil(() => network.leader().id !== first.id, 'another leader')
  const second = network.leader()
  const { commit } = second.node.status()
  const [ally, other] = [1, 2, 3, 4].filter((id) => id !== first.id && id !== second.id)
  assert.ok(ally !== undefined && other !== undefined)

  second.node.proposeConfChange(change({ kind: 'remove-node', node: first.id }))
  network.filter = among(second.id, ally)
  network.tick(3)
  assert.deepEqual([second.node.status().commit, votersOf(second)], [commit, [1, 2, 3, 4]])

  network.heal()
  network.filter = among(first.id, other, 5)
  network.tick(50)
  const roles = [first.id, other, 5].map((id) => network.at(id).node.status().role)
  assert.ok(!roles.includes('leader'), 'the first leader does not regain a majority')

  network.heal()
  network.tickUntil(() => votersOf(network.leader()).length !== 4, 'one of the changes')
  network.tick(5)
  const voters = votersOf(network.leader())
  for (const id of voters) assert.deepEqual(votersOf(network.at(id)), voters)
})

test('a paused leader serves no stale read after it resumes', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const paused = network.leader()
  paused.isUp = false
  network.commit('b')
  paused.isUp = true
  assert.equal(paused.node.status().role, 'leader', 'the paused node still considers itself leader')
  paused.node.readIndex(bytes('r'))
  network.stabilize()
  network.tick(3)
  assert.deepEqual(paused.reads, [])
})

test('a removed member that does not know of its removal does not disrupt the leader', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3, 4] })
  const leader = network.leader()
  const removed = network.up.find(({ id }) => id !== leader.id)
  assert.ok(removed)
  network.filter = ({ to }) => to !== removed.id
  leader.node.proposeConfChange(change({ kind: 'remove-node', node: removed.id }))
  network.tickUntil(() => votersOf(leader).length === 3, 'the removal')
  const { term } = leader.node.status()
  network.heal()
  network.tick(100)
  assert.equal(votersOf(removed).length, 4)
  assert.deepEqual([leader.node.status().role, leader.node.status().term], ['leader', term])
})

test('a leader removed by a joint change steps down when the change completes', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  network.add(4)
  const swap = change({ kind: 'remove-node', node: leader.id }, { kind: 'add-node', node: 4 })
  leader.node.proposeConfChange(swap)
  network.tickUntil(() => leader.node.status().role !== 'leader', 'stepping down')
  assert.equal(leader.node.status().configuration.outgoing.size, 0)
  leader.isUp = false
  network.nodes.delete(leader.id)
  network.commit('a')
  assert.ok(votersOf(network.leader()).includes(4))
})

test('retries leaving a joint configuration after a leadership transfer fails', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  const transferee = network.up.find(({ id }) => id !== leader.id)
  assert.ok(transferee)
  const learners = [4, 5].map((node) => ({ kind: 'add-learner', node }) as const)
  leader.node.proposeConfChange(change(...learners))
  transferee.isUp = false
  leader.node.transferLeader(transferee.id)
  network.stabilize()
  const isJoint = (): boolean => leader.node.status().configuration.outgoing.size > 0
  assert.ok(isJoint(), 'nothing is proposed during a transfer')
  network.tickUntil(() => leader.node.propose(bytes('a')) === 'ok', 'the transfer fails')
  network.tickUntil(() => !isJoint(), 'the next entry')
})

test('ignores a snapshot that arrives after a newer one', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const behind = network.up.find(({ id }) => id !== network.leader().id)
  assert.ok(behind)
  behind.isUp = false
  network.commit('a')
  for (const node of network.up) node.compact()
  const late: Message[] = []
  network.filter = (message) => {
    const isHeld = message.kind === 'snapshot' && late.length === 0
    if (isHeld) late.push(message)
    return !isHeld
  }
  behind.restart()
  network.tickUntil(() => late.length === 1, 'a snapshot in flight')
  network.leader().node.propose(bytes('b'))
  network.stabilize()
  for (const node of network.up) if (node !== behind) node.compact()
  network.tickUntil(() => behind.applied.includes('b'), 'the newer one')
  const [older] = late
  assert.ok(older)
  behind.node.step(older)
  network.commit('c')
  assert.deepEqual(behind.applied, ['a', 'b', 'c'])
})

test('a lost append causes one rejection, not one per later entry', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const peer = network.up.find(({ id }) => id !== leader.id)
  assert.ok(peer)
  let lost = 0
  let rejections = 0
  network.filter = ({ kind, to, from, reject, entries }) => {
    if (kind === 'append-response' && from === peer.id && reject) rejections++
    return !(to === peer.id && entries.length > 0 && lost++ === 0)
  }
  for (let count = 0; count < 30; count++) {
    leader.node.propose(bytes(String(count)))
    network.stabilize()
  }
  network.tick(3)
  assert.deepEqual([lost > 0, rejections], [true, 1])
  assert.equal(leader.node.status().peers.find(({ id }) => id === peer.id)?.state, 'replicate')
})
