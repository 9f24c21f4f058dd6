import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '../../../../mesh/base/mesh-error.ts'
import { ReadBarrier } from '../../../../mesh/node/consensus/read-barrier.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'

function setUp(boot = 1) {
  const clock = new FakeClock()
  const asked: Uint8Array[] = []
  const world = { applied: 0 }
  const reads = new ReadBarrier({
    clock,
    raftId: 7,
    bootId: boot,
    readIndex: (context) => asked.push(context),
    appliedIndex: () => world.applied,
    stallError: () => null,
    unreachable: () => ['bob'],
  })
  return { clock, asked, world, reads }
}

async function isPending(promise: Promise<void>): Promise<boolean> {
  return Promise.race([
    promise.then(() => false),
    new Promise<boolean>((r) => setImmediate(r, true)),
  ])
}

test('a barrier passes when the index that the leader named is applied, not before', async () => {
  const { asked, world, reads } = setUp()
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  const [context] = asked
  assert.ok(context)
  world.applied = 4
  reads.onReadStates([{ index: 5, context }])
  reads.release()
  assert.ok(await isPending(barrier))
  world.applied = 5
  reads.release()
  await barrier
})

test('barriers of one moment share a question, later ones need their own', async () => {
  const { asked, world, reads } = setUp()
  const early = [reads.barrier(), reads.barrier()]
  reads.sendIfNeeded()
  reads.sendIfNeeded()
  const late = reads.barrier()
  assert.equal(asked.length, 1)
  const [context] = asked
  assert.ok(context)
  world.applied = 9
  reads.onReadStates([{ index: 9, context }])
  reads.release()
  await Promise.all(early)
  assert.ok(await isPending(late), 'an answer from before the call says nothing about it')
})

test('a lost question is asked again under another context', async () => {
  const { clock, asked, world, reads } = setUp()
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  clock.advance(250)
  reads.tick()
  assert.equal(asked.length, 2)
  const [first, second] = asked
  assert.ok(first && second)
  assert.notDeepEqual(first, second)
  world.applied = 3
  reads.onReadStates([{ index: 3, context: second }])
  reads.release()
  await barrier
})

test('an answer to the process before this one is nobody’s', async () => {
  const before = setUp(1)
  void before.reads.barrier()
  before.reads.sendIfNeeded()
  const { reads, world } = setUp(2)
  const barrier = reads.barrier()
  reads.sendIfNeeded()
  world.applied = 9
  reads.onReadStates(before.asked.map((context) => ({ index: 1, context })))
  reads.release()
  assert.ok(await isPending(barrier))
})

test('who waits while this node stops is not told that the cluster has no leader', async () => {
  const { reads } = setUp()
  const told = assert.rejects(reads.barrier(), (error) => isFault(error, 'raft/stopped'))
  reads.stop()
  await told
})

test('without an answer it fails in the end, naming who cannot be reached', async () => {
  const { clock, reads } = setUp()
  const barrier = reads.barrier()
  const told = assert.rejects(
    barrier,
    (error) => isFault(error, 'raft/no-leader') && String(error.fault['unreachable']) === 'bob',
  )
  clock.advance(4000)
  reads.tick()
  await told
})
