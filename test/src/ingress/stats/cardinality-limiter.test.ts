import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CardinalityLimiter } from '#ingress/stats/cardinality-limiter.ts'

interface Count {
  readonly id: string
  readonly requests: number
  readonly open: number
  readonly latencies: readonly number[]
}

const count = (id: string, requests: number, open = 0): Count => ({
  id,
  requests,
  open,
  latencies: [requests, 0],
})

test('passes all series through while they are within the limit', () => {
  const limiter = new CardinalityLimiter<Count>(2)
  assert.deepEqual(limiter.apply([count('a', 1), count('b', 2)]), [count('a', 1), count('b', 2)])
})

test('sums the excess series, and the sum never decreases when some disappear', () => {
  const limiter = new CardinalityLimiter<Count>(1)
  limiter.apply([count('a', 1), count('b', 2, 1), count('c', 3, 4)])
  const [, others] = limiter.apply([count('a', 1), count('b', 5, 2), count('c', 3, 4)])
  assert.deepEqual(others, count('others', 8, 6))
  assert.deepEqual(limiter.apply([count('a', 1), count('c', 4, 1)])[1], count('others', 9, 1))
  assert.deepEqual(limiter.apply([count('a', 1)])[1], count('others', 9, 0))
})

test('a series keeps its slot while it exists, and frees it afterwards', () => {
  const limiter = new CardinalityLimiter<Count>(1)
  limiter.apply([count('a', 1)])
  assert.deepEqual(limiter.apply([count('b', 7), count('a', 2)])[0], count('a', 2))
  assert.deepEqual(limiter.apply([count('b', 8)]), [count('b', 8), count('others', 7)])
})

test('returns at most the limit plus one series under churn', () => {
  const limiter = new CardinalityLimiter<Count>(10)
  for (let round = 0; round < 50; round++) {
    const counts = Array.from({ length: 30 }, (_, at) => count(`${round}-${at}`, 1))
    assert.equal(limiter.apply(counts).length, 11)
  }
})
