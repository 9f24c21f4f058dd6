import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RemovedNodes } from '#mesh/membership/member-table.ts'
import { idOf } from './membership-fixture.ts'

test('the set of removed nodes drops the oldest id at capacity', () => {
  const removed = new RemovedNodes(2)
  for (const name of ['x', 'y', 'x', 'z']) removed.add(idOf(name))
  assert.deepEqual(
    ['x', 'y', 'z'].map((name) => removed.has(idOf(name))),
    [true, false, true],
  )
})
