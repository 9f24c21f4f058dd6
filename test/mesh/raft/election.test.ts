import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeMessage } from '#mesh/raft/message.ts'
import { bytes, RaftNetwork } from './raft-network.ts'

for (const voters of [[1], [1, 2, 3], [1, 2, 3, 4, 5]]) {
  test(`${voters.length} nodes elect a leader, and another one when it fails`, () => {
    const network = new RaftNetwork({ voters })
    const first = network.leader()
    network.commit('before')
    first.isUp = false
    if (voters.length > 1) {
      const second = network.leader()
      assert.notEqual(second.id, first.id)
      network.commit('after')
    }
    first.restart()
    network.commit('together')
    assert.deepEqual(network.at(1).applied, network.leader().applied)
  })
}

test('a partitioned node does not raise its term or depose the leader when it rejoins', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  const { term } = leader.node.status()
  const isolated = network.up.find(({ id }) => id !== leader.id)
  assert.ok(isolated)
  network.isolate(isolated.id)
  network.tick(100)
  assert.equal(isolated.node.status().role, 'pre-candidate')
  assert.equal(isolated.node.status().term, term)
  network.heal()
  network.commit('after')
  assert.equal(network.leader().id, leader.id)
  assert.equal(leader.node.status().term, term)
})

test('a leader without a quorum steps down and refuses proposals', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  network.isolate(leader.id)
  network.tick(20)
  assert.notEqual(leader.node.status().role, 'leader')
  assert.equal(leader.node.propose(bytes('lost')), 'no-leader')
  assert.notEqual(network.leader().id, leader.id)
})

test('a follower ignores vote requests while the leader lease is valid', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  const leader = network.leader()
  const { term, lastIndex } = leader.node.status()
  const follower = network.up.find(({ id }) => id !== leader.id)
  assert.ok(follower)
  const request = { from: 9, term: term + 5, index: lastIndex + 9, logTerm: term + 4 }
  follower.node.step(makeMessage('vote', follower.id, request))
  network.stabilize()
  assert.equal(follower.node.status().term, term)
})

test('a node votes once per term, even across a restart', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3], raft: { isCheckQuorumOn: false } })
  const voter = network.at(3)
  const isVoteRejected = (from: number): boolean => {
    voter.node.step(makeMessage('vote', 3, { from, term: 7, index: 9, logTerm: 6 }))
    const responses = voter.processReady()
    assert.equal(responses.length, 1)
    assert.equal(responses[0]?.kind, 'vote-response')
    return responses[0].reject
  }
  assert.equal(isVoteRejected(1), false)
  voter.restart()
  assert.equal(isVoteRejected(2), true)
  assert.equal(isVoteRejected(1), false)
})

test('rejects a candidate whose log is behind', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const behind = network.up.find(({ id }) => id !== leader.id)
  assert.ok(behind)
  network.isolate(behind.id)
  leader.node.propose(bytes('b'))
  network.stabilize()
  leader.isUp = false
  network.heal()
  const next = network.leader()
  assert.notEqual(next.id, behind.id)
  network.commit('c')
  assert.deepEqual(behind.applied, ['a', 'b', 'c'])
})

test('transfers leadership without waiting for an election timeout', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const transferee = network.up.find(({ id }) => id !== leader.id)
  assert.ok(transferee)
  leader.node.transferLeader(transferee.id)
  network.stabilize()
  assert.equal(transferee.node.status().role, 'leader')
  assert.equal(leader.node.status().lead, transferee.id)
  network.commit('b')
})

test('drops proposals during a leadership transfer, and accepts them after it fails', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const transferee = network.up.find(({ id }) => id !== leader.id)
  assert.ok(transferee)
  transferee.isUp = false
  leader.node.transferLeader(transferee.id)
  assert.equal(leader.node.propose(bytes('b')), 'proposal-dropped')
  network.tick(5)
  assert.equal(leader.node.propose(bytes('c')), 'ok')
})

test('a transferee that is behind gets the missing entries before it campaigns', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const behind = network.up.find(({ id }) => id !== leader.id) ?? assert.fail()
  network.isolate(behind.id)
  leader.node.propose(bytes('b'))
  network.stabilize()

  network.heal()
  leader.node.transferLeader(behind.id)
  network.stabilize()
  assert.deepEqual([behind.node.status().role, behind.applied], ['leader', ['a', 'b']])
})

test('repeated requests do not prolong a transfer, and a transfer to the leader cancels it', () => {
  const network = new RaftNetwork({ voters: [1, 2, 3] })
  network.commit('a')
  const leader = network.leader()
  const lost = network.up.find(({ id }) => id !== leader.id) ?? assert.fail()
  lost.isUp = false
  for (let tick = 0; tick < 5; tick++) {
    leader.node.transferLeader(lost.id)
    network.tick()
  }
  assert.equal(leader.node.propose(bytes('b')), 'ok')

  leader.node.transferLeader(lost.id)
  leader.node.transferLeader(leader.id)
  assert.equal(leader.node.propose(bytes('c')), 'ok')
})

for (const [kind, response] of [
  ['heartbeat', 'append-response'],
  ['append', 'append-response'],
  ['pre-vote', 'pre-vote-response'],
] as const) {
  test(`the sender of an outdated ${kind} learns the current term`, () => {
    const voter = new RaftNetwork({ voters: [1, 2, 3] }).at(3)
    voter.node.step(makeMessage('vote', 3, { from: 1, term: 7, index: 1, logTerm: 1 }))
    voter.processReady()

    voter.node.step(makeMessage(kind, 3, { from: 2, term: 5, index: 1, logTerm: 1 }))
    assert.deepEqual(voter.processReady(), [
      makeMessage(response, 2, { from: 3, term: 7, reject: kind === 'pre-vote' }),
    ])
  })
}

test('a node does not campaign until it has stored the snapshot that it received', () => {
  const follower = new RaftNetwork({ voters: [1, 2, 3] }).at(3)
  const { meta, data } = follower.log.snapshot() ?? assert.fail()
  const snapshot = { meta: { ...meta, index: 9, term: 2 }, data }
  follower.node.step(makeMessage('snapshot', 3, { from: 1, term: 2, snapshot }))
  const roleAfterTimeout = () => {
    for (let tick = 0; tick < 10; tick++) follower.node.tick()
    return follower.node.status().role
  }
  assert.equal(roleAfterTimeout(), 'follower')
  follower.processReady()
  assert.equal(roleAfterTimeout(), 'pre-candidate')
})
