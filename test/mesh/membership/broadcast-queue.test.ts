import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BroadcastQueue, retransmitLimit } from '#mesh/membership/broadcast-queue.ts'
import { aliveOf, suspectOf } from './membership-fixture.ts'

test('the retransmit limit grows with the cluster size', () => {
  assert.deepEqual(
    [1, 9, 10, 99, 100].map((members) => retransmitLimit(4, members)),
    [4, 4, 8, 8, 12],
  )
})

test('sends the least transmitted update first, and drops one at the retransmit limit', () => {
  const queue = new BroadcastQueue(10, () => 100)
  queue.add(aliveOf('b', 1))
  assert.equal(queue.take(100, [], 2).length, 1)
  queue.add(aliveOf('c', 1))
  assert.deepEqual(queue.take(100, [], 2), [aliveOf('c', 1)])
  assert.equal(queue.take(1000, [], 2).length, 2)
  assert.deepEqual([queue.take(1000, [], 2), queue.length], [[], 0])
})

test('a newer update replaces older ones, but suspicions by different nodes are all kept', () => {
  const queue = new BroadcastQueue(10, () => 1)
  for (const update of [
    aliveOf('b', 1),
    suspectOf('b', 1, 'c'),
    suspectOf('b', 1, 'd'),
    suspectOf('b', 1, 'c'),
  ]) {
    queue.add(update)
  }
  assert.equal(queue.length, 2)
  queue.add(aliveOf('b', 2))
  assert.equal(queue.length, 1)
})

test('a full queue drops the most transmitted update', () => {
  const queue = new BroadcastQueue(2, () => 100)
  queue.add(aliveOf('b', 1))
  queue.take(100, [], 9)
  queue.add(aliveOf('c', 1))
  queue.add(aliveOf('d', 1))
  assert.deepEqual(queue.take(1000, [], 9), [aliveOf('d', 1), aliveOf('c', 1)])
})
