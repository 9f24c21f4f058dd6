import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backupsOfCompleteRuns } from '#model/backup/complete-runs.ts'
import type { Backup } from '#model/backup/repository.ts'

const backup = (ID: string, run: string, Size?: number): Backup => ({
  ID,
  AtMs: 0,
  Run: { ID: run, ...(Size && { Size }) },
})

const completeOf = (...lists: [string, ...Backup[]][]): string =>
  [...backupsOfCompleteRuns(lists.map(([Target, ...Backups]) => ({ Target, Backups })))]
    .map(({ ID }) => ID)
    .join()

test('a run is complete on the target that has all its volumes', () => {
  const rows = [backup('rows2', 'b', 2), backup('rows1', 'a', 2)]
  const files = backup('files1', 'a', 2)
  assert.equal(
    completeOf(['t', ...rows], ['t', files], ['other', backup('files2', 'b', 2)]),
    'rows1,files1',
  )
  assert.equal(completeOf(['t', ...rows], ['t', { ...files, MissingSinceMs: 1 }]), '')
})

test("a volume's first backup neither completes a run nor is needed for it", () => {
  assert.equal(completeOf(['t', backup('rows', 'a', 2)], ['t', backup('new', 'a')]), '')
  assert.equal(completeOf(['t', backup('rows', 'a', 1)], ['t']), 'rows')
})

test('a backup of an earlier release stands alone', () => {
  assert.equal(completeOf(['t', { ID: 'old', AtMs: 0 }]), 'old')
})
