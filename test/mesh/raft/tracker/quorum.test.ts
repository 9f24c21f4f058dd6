import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import {
  jointCommitted,
  jointVote,
  majorityCommitted,
  majorityVote,
} from '#mesh/raft/tracker/quorum.ts'

const voters = fc
  .uniqueArray(fc.integer({ min: 1, max: 9 }), { minLength: 1 })
  .map((ids) => new Set(ids))

const indexes = fc.array(fc.nat(9), { minLength: 10, maxLength: 10 })

const votes = fc
  .array(fc.option(fc.boolean()), { minLength: 10, maxLength: 10 })
  .map((all) => new Map(all.flatMap((vote, id) => (vote === null ? [] : [[id, vote]]))))

test('the committed index is the highest one that a majority has acknowledged', async () => {
  await fc.assert(
    fc.property(voters, indexes, (ids, acked) => {
      const committed = majorityCommitted(ids, (id) => acked[id])
      const countAcked = (index: number): number =>
        [...ids].filter((id) => (acked[id] ?? 0) >= index).length
      assert.ok(countAcked(committed) > ids.size / 2)
      assert.ok(countAcked(committed + 1) <= ids.size / 2)
    }),
  )
})

test('the joint committed index is the lower of the two majorities', () => {
  const acked = new Map([
    [1, 5],
    [2, 5],
    [3, 1],
    [4, 3],
    [5, 2],
    [6, 2],
  ])
  const both = { incoming: new Set([1, 2, 3]), outgoing: new Set([4, 5, 6]) }
  assert.equal(
    jointCommitted(both, (id) => acked.get(id)),
    2,
  )
  const one = { ...both, outgoing: new Set<number>() }
  assert.equal(
    jointCommitted(one, (id) => acked.get(id)),
    5,
  )
})

test('a vote is decided exactly when the missing votes cannot change it', async () => {
  await fc.assert(
    fc.property(voters, votes, (ids, cast) => {
      const resultIfMissingVote = (vote: boolean): string =>
        majorityVote(ids, new Map([...ids].map((id) => [id, cast.get(id) ?? vote])))
      const best = resultIfMissingVote(true)
      const worst = resultIfMissingVote(false)
      assert.equal(majorityVote(ids, cast), best === worst ? best : 'pending')
    }),
  )
})

test('a joint vote is won by both majorities, and lost by either', () => {
  const both = { incoming: new Set([1]), outgoing: new Set([2]) }
  const result = (...ballots: [number, boolean][]): string => jointVote(both, new Map(ballots))
  assert.equal(result([1, true]), 'pending')
  assert.equal(result([1, false]), 'lost')
  assert.equal(result([2, false]), 'lost')
  assert.equal(result([1, true], [2, true]), 'won')
})
