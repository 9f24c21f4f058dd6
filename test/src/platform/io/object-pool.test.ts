import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BufferPool } from '#platform/io/object-pool.ts'

test('BufferPool reuses buffers, and allocates the exact length when exhausted', () => {
  const pool = new BufferPool(1000, 2)
  const first = pool.acquire(1)
  const second = pool.acquire(1)
  assert.deepEqual([first.length, second.length, pool.acquire(7).length], [1000, 1000, 7])
  pool.release(first)
  assert.equal(pool.acquire(7), first)
})

test('BufferPool replaces an abandoned buffer', () => {
  const pool = new BufferPool(1000, 2)
  for (let round = 0; round < 10; round++) {
    const buffer = pool.acquire(1)
    assert.equal(buffer.length, 1000, `round ${round}`)
    pool.abandon(buffer)
  }
})
