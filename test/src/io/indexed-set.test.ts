import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../mesh/base/random.ts'
import { IndexedSet, type Indexed } from '../../../src/io/indexed-set.ts'

test('whoever came and has not left is here, once, in whatever order they go', () => {
  const random = new SeededRandom(5)
  const roster = new IndexedSet<Indexed>()
  const expected = new Set<Indexed>()
  const known = Array.from({ length: 50 }, (): Indexed => ({ setIndex: 0 }))
  for (let step = 0; step < 5000; step++) {
    const member = known[random.below(known.length)]
    assert.ok(member !== undefined)
    if (expected.has(member)) {
      roster.delete(member)
      expected.delete(member)
    } else if (random.below(2) === 0) {
      roster.add(member)
      expected.add(member)
    } else roster.delete(member)
    assert.equal(roster.size, expected.size)
  }
  assert.deepEqual(new Set(roster), expected)
})

test('all may leave while they are looked at', () => {
  const roster = new IndexedSet<Indexed>()
  for (let count = 0; count < 5; count++) roster.add({ setIndex: 0 })
  let seen = 0
  for (const member of roster) {
    roster.delete(member)
    seen += 1
  }
  assert.deepEqual([seen, roster.size], [5, 0])
})
