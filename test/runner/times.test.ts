import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ciPlan, longPlan } from './plan.ts'
import { mergeTimes, secondsByFile, secondsOfJob } from './times.ts'

test('the files of a batch get their own time, and share the start-up', () => {
  const job = { files: ['a', 'b'], variant: ' (epoll)' }
  assert.deepEqual(secondsByFile({ job, seconds: 10, rootSeconds: { a: 7, b: 1 } }), [
    ['a (epoll)', 8],
    ['b (epoll)', 2],
  ])
})

test('a file with its own process gets the time of the process', () => {
  const job = { files: ['a'], variant: '' }
  assert.deepEqual(secondsByFile({ job, seconds: 3, rootSeconds: { 'a test': 1 } }), [['a', 3]])
})

test('any group of files has a time, in each variant', () => {
  const times = { a: 1, b: 2, c: 4, 'a (epoll)': 8 }
  assert.equal(secondsOfJob({ files: ['a', 'c'], variant: '' }, times), 5)
  assert.equal(secondsOfJob({ files: ['a', 'b'], variant: ' (epoll)' }, times, 100), 108)
})

test('a recorded time stays unless the measurement differs by more than noise', () => {
  const recorded = { a: 0.2, b: 100, c: 100, d: 1, unmeasured: 7 }
  const measured = { a: 0.6, b: 120, c: 60.2, d: 2.01, added: 0.01 }
  const files = [...Object.keys(recorded), 'added']
  assert.deepEqual(Object.entries(mergeTimes(recorded, measured, files)), [
    ['a', 0.2],
    ['added', 0.1],
    ['b', 100],
    ['c', 61],
    ['d', 2.1],
    ['unmeasured', 7],
  ])
})

test('the times of a deleted file go', () => {
  const recorded = { a: 1, 'a (epoll)': 2, b: 3, 'b (epoll)': 4 }
  assert.deepEqual(mergeTimes(recorded, {}, ['a']), { a: 1, 'a (epoll)': 2 })
})

const isRaft = (file: string): boolean => file === 'test/sim/raft.test.ts'

test('a simulation has separate times for its sizes in CI and in the long tier', () => {
  const jobs = [...ciPlan(isRaft), ...longPlan('1', isRaft)].flat().flatMap((lane) => lane.jobs)
  assert.deepEqual(
    jobs.map(({ variant }) => variant),
    ['', ' (long)'],
  )
})
