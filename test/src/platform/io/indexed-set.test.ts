import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { IndexedSet, type Indexed } from '#platform/io/indexed-set.ts'

test('matches a Set under random adds and deletes', () => {
  const random = new SeededRandom(5)
  const set = new IndexedSet<Indexed>()
  const expected = new Set<Indexed>()
  const candidates = Array.from({ length: 50 }, (): Indexed => ({ setIndex: 0 }))
  for (let step = 0; step < 5000; step++) {
    const member = candidates[random.below(candidates.length)]
    assert.ok(member !== undefined)
    if (expected.has(member)) {
      set.delete(member)
      expected.delete(member)
    } else if (random.below(2) === 0) {
      set.add(member)
      expected.add(member)
    } else set.delete(member)
    assert.equal(set.size, expected.size)
  }
  assert.deepEqual(new Set(set), expected)
})

test('allows deleting members during iteration', () => {
  const set = new IndexedSet<Indexed>()
  for (let count = 0; count < 5; count++) set.add({ setIndex: 0 })
  let seen = 0
  for (const member of set) {
    set.delete(member)
    seen += 1
  }
  assert.deepEqual([seen, set.size], [5, 0])
})
