import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Revision } from '#mesh/base/revision.ts'

test('lists the keys that changed between two revisions', () => {
  const first = new Revision<string>()
  const second = first.after(['a', 'b'])
  const third = second.after(['a'])
  assert.deepEqual(third.since(first), ['a', 'b', 'a'])
  assert.deepEqual(second.since(first), ['a', 'b'])
  assert.deepEqual(third.since(third), [])
})

test('does not know the changes since a later revision, or one of another history', () => {
  const first = new Revision<string>()
  const left = first.after(['a'])
  const right = first.after(['b'])
  assert.equal(first.since(left), null)
  assert.equal(right.since(left), null)
  assert.equal(left.since(undefined), null)
  assert.deepEqual(left.since(first), ['a'])
})

test('forgets old changes and keeps recent ones', () => {
  const first = new Revision<number>()
  const second = first.after(Array.from({ length: 32_768 }, (_, at) => at))
  const third = second.after([-1])
  assert.equal(third.since(first), null)
  assert.deepEqual(third.since(second), [-1])
})

const advance = (from: Revision<number>, entries: number): Revision<number> => {
  let revision = from
  for (let key = 0; key < 5000; key++) revision = revision.after([key], () => entries)
  return revision
}

test('keeps fewer changes of a small collection, and more once it has grown', () => {
  const first = new Revision<number>()
  const small = advance(first, 10)
  assert.equal(small.since(first), null)
  assert.equal(advance(small, 10_000).since(small)?.length, 5000)
})
