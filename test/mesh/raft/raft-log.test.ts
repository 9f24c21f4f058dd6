import assert from 'node:assert/strict'
import { test } from 'node:test'
import { InvariantError } from '#mesh/base/assert.ts'
import { entriesSize } from '#mesh/raft/entry-size.ts'
import { MemoryLog } from '#mesh/raft/memory-log.ts'
import { noBytes } from '#mesh/raft/message.ts'
import { RaftLog } from '#mesh/raft/raft-log.ts'
import type { Entry } from '#mesh/raft/types.ts'

const entries = (first: number, ...terms: number[]): Entry[] =>
  terms.map((term, at) => ({ index: first + at, term, kind: 'normal', data: noBytes }))

/** Stable entries with the terms 1, 1, 2 and unstable entries with the terms 2, 3. */
function sampleLog(): RaftLog {
  const storage = new MemoryLog()
  storage.append(entries(1, 1, 1, 2))
  const log = new RaftLog(storage, Infinity)
  log.append(entries(4, 2, 3))
  return log
}

test('reads stable and unstable entries as one log', () => {
  const log = sampleLog()
  const all = log.entriesFrom(1, Infinity)
  assert.ok(all !== 'compacted')
  assert.deepEqual(
    all.map(({ term }) => term),
    [1, 1, 2, 2, 3],
  )
  assert.deepEqual(log.last, { index: 5, term: 3 })
  assert.deepEqual(
    [0, 3, 4, 6].map((index) => log.term(index)),
    [0, 2, 2, 'unavailable'],
  )
})

test('a size limit cuts stable and unstable entries alike', () => {
  const all = entries(1, 1, 1, 2, 2, 3)
  for (let count = 1; count <= all.length; count++) {
    const fitting = all.slice(0, count)
    assert.deepEqual(sampleLog().entriesFrom(1, entriesSize(fitting) + 1), fitting)
  }
})

test('rejects an append whose previous entry does not match', () => {
  assert.equal(sampleLog().maybeAppend({ index: 5, term: 4 }, [], 0), null)
  assert.equal(sampleLog().maybeAppend({ index: 9, term: 3 }, [], 0), null)
})

test('replaces only conflicting entries, and commits only up to the last one sent', () => {
  const log = sampleLog()
  assert.equal(log.maybeAppend({ index: 1, term: 1 }, entries(2, 1, 2), 9), 3)
  assert.equal(log.lastIndex, 5)
  assert.equal(log.committed, 3)
  assert.equal(log.maybeAppend({ index: 3, term: 2 }, entries(4, 4), 3), 4)
  assert.deepEqual(log.last, { index: 4, term: 4 })
})

test('a committed entry is never replaced', () => {
  const log = sampleLog()
  log.commitTo(4)
  assert.throws(() => log.maybeAppend({ index: 2, term: 1 }, entries(3, 9), 4), InvariantError)
  assert.throws(() => log.commitTo(6), InvariantError)
})

test('entries that are replaced during their write stay unstable', () => {
  const log = sampleLog()
  log.unstable.acceptInProgress()
  log.append(entries(5, 4))
  assert.deepEqual(log.unstable.nextEntries, entries(5, 4))
  log.unstable.stableTo(5, 3)
  assert.equal(log.unstable.offset, 4)
  log.unstable.stableTo(4, 2)
  assert.equal(log.unstable.offset, 5)
})

test('findConflictByTerm skips entries with a higher term', () => {
  const log = sampleLog()
  assert.deepEqual(log.findConflictByTerm(5, 2), { index: 4, term: 2 })
  assert.deepEqual(log.findConflictByTerm(4, 1), { index: 2, term: 1 })
  assert.deepEqual(log.findConflictByTerm(2, 0), { index: 0, term: 0 })
})

test('a log is up to date with a later last term, or the same term and no fewer entries', () => {
  const log = sampleLog()
  assert.ok(log.isUpToDate({ term: 4, index: 1 }))
  assert.ok(log.isUpToDate({ term: 3, index: 5 }))
  assert.ok(!log.isUpToDate({ term: 3, index: 4 }))
  assert.ok(!log.isUpToDate({ term: 2, index: 9 }))
})

test('commits by counting replicas only for an entry of the given term', () => {
  const log = sampleLog()
  assert.equal(log.maybeCommit({ index: 4, term: 3 }), false)
  assert.equal(log.maybeCommit({ index: 5, term: 3 }), true)
  assert.equal(log.maybeCommit({ index: 5, term: 3 }), false)
  assert.equal(log.committed, 5)
})
