import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from '#test/support/fast-check.ts'
import { closestMatch } from '#model/formats/did-you-mean.ts'

test('counts an insertion, a deletion and a substitution as one edit each', () => {
  // "sitting" is three edits from "kitten": it ties with three insertions and loses to two.
  assert.equal(closestMatch('kitten', ['sitting', 'kitten123']), 'sitting')
  assert.equal(closestMatch('kitten', ['kitten123', 'sitting']), 'kitten123')
  assert.equal(closestMatch('kitten', ['sitting', 'kitt']), 'kitt')
  assert.equal(closestMatch('', ['abcd', 'abc']), 'abc')
})

test('prefers an exact match to any other candidate', async () => {
  const word = fc.string({ maxLength: 12 })
  await fc.assert(
    fc.property(word, word, (input, other) => closestMatch(input, [other, input]) === input),
  )
})

test('compares only the first 200 characters, and returns the whole candidate', () => {
  const prefix = 'x'.repeat(200)
  assert.equal(closestMatch(`${prefix}b`, [`${prefix}a`, `${prefix}b`]), `${prefix}a`)
})

test('returns the closest candidate, the first of a tie, and null without candidates', () => {
  assert.equal(closestMatch('prefr', ['balance', 'prefer', 'protocol']), 'prefer')
  assert.equal(closestMatch('x', ['a', 'b']), 'a')
  assert.equal(closestMatch('x', []), null)
})
