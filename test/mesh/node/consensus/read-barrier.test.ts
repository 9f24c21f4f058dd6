import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { ReadBarrier } from '#mesh/node/consensus/read-barrier.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

function setUp(bootId = 1) {
  const clock = new FakeClock()
  const contexts: Uint8Array[] = []
  const state = { applied: 0, unreachable: ['bob'] }
  const reads = new ReadBarrier({
    clock,
    raftId: 7,
    bootId: bootId,
    readIndex: (context) => contexts.push(context),
    appliedIndex: () => state.applied,
    mayHaveLeader: () => false,
    stallError: () => null,
    isQuorumAlive: () => state.unreachable.length === 0,
    unreachable: () => state.unreachable,
  })
  return { clock, contexts, state, reads }
}

async function isPending(promise: Promise<void>): Promise<boolean> {
  return Promise.race([
    promise.then(() => false),
    new Promise<boolean>((r) => setImmediate(r, true)),
  ])
}

test('a barrier resolves only when the read index is applied', async () => {
  const { contexts, state, reads } = setUp()
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  const [context] = contexts
  assert.ok(context)
  state.applied = 4
  reads.onReadStates([{ index: 5, context }])
  reads.release()
  assert.ok(await isPending(barrier))
  state.applied = 5
  reads.release()
  await barrier
})

test('concurrent barriers share a request, and later ones need a new one', async () => {
  const { contexts, state, reads } = setUp()
  const early = [reads.barrier(), reads.barrier()]
  reads.sendIfNeeded()
  reads.sendIfNeeded()
  const late = reads.barrier()
  assert.equal(contexts.length, 1)
  const [context] = contexts
  assert.ok(context)
  state.applied = 9
  reads.onReadStates([{ index: 9, context }])
  reads.release()
  await Promise.all(early)
  assert.ok(await isPending(late), 'a response to an earlier request does not cover it')
})

test('retries a lost request with a new context', async () => {
  const { clock, contexts, state, reads } = setUp()
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  clock.advance(250)
  reads.tick(250)
  assert.equal(contexts.length, 2)
  const [first, second] = contexts
  assert.ok(first && second)
  assert.notDeepEqual(first, second)
  state.applied = 3
  reads.onReadStates([{ index: 3, context: second }])
  reads.release()
  await barrier
})

test('ignores responses to the requests of an earlier process', async () => {
  const before = setUp(1)
  void before.reads.barrier()
  before.reads.sendIfNeeded()
  const { reads, state } = setUp(2)
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  state.applied = 9
  reads.onReadStates(before.contexts.map((context) => ({ index: 1, context })))
  reads.release()
  assert.ok(await isPending(barrier))
})

test('rejects pending barriers with raft/stopped when the node stops', async () => {
  const { reads } = setUp()
  const rejection = assert.rejects(reads.barrier(), (error) => isFault(error, 'raft/stopped'))
  reads.stop()
  await rejection
})

test('times out without a response, and names the unreachable managers', async () => {
  const { clock, reads } = setUp()
  const barrier = reads.barrier()
  const rejection = assert.rejects(
    barrier,
    (error) => isFault(error, 'raft/no-leader') && String(error.fault['unreachable']) === 'bob',
  )
  clock.advance(4000)
  reads.tick(4000)
  await rejection
})

test('waits for an election among connected managers, and then blames their disks or CPUs', async () => {
  const { clock, state, reads } = setUp()
  state.unreachable = []
  const barrier = reads.barrier()
  clock.advance(24_000)
  reads.tick(24_000)
  assert.equal(await isPending(barrier), true)
  clock.advance(1000)
  reads.tick(1000)
  await assert.rejects(
    barrier,
    (error) =>
      isFault(error, 'raft/overloaded') && /all managers are connected/.test(error.message),
  )
})
