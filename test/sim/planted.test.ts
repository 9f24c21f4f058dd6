import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { plantedBugs } from './planted/bugs.ts'

// `test/long/planted-bugs.test.ts` checks that the simulation finds them.
for (const bug of plantedBugs) {
  test(`the planted bug "${bug.name}" matches exactly one place in the source`, () => {
    for (const { file, find } of bug.also ? [bug, bug.also] : [bug]) {
      const source = readFileSync(join(import.meta.dirname, '../..', file), 'utf8')
      assert.equal(source.split(find).length - 1, 1, file)
    }
  })
}
