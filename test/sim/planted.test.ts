import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { bugsInElections } from './planted/bugs-in-elections.ts'
import { bugsInSnapshotsAndReads } from './planted/bugs-in-snapshots-and-reads.ts'
import { bugsInTheLog } from './planted/bugs-in-the-log.ts'

// `test/long/planted-bugs.test.ts` checks that the simulation finds them.
for (const { name, file, find } of [
  ...bugsInElections,
  ...bugsInTheLog,
  ...bugsInSnapshotsAndReads,
]) {
  test(`the planted bug "${name}" matches exactly one place in the source`, () => {
    const source = readFileSync(join(import.meta.dirname, '../..', file), 'utf8')
    assert.equal(source.split(find).length - 1, 1, file)
  })
}
