import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Arena } from '../../../../src/kernel/arena.ts'
import { getSyscalls } from '../../../../src/kernel/syscalls.ts'
import { SlabAllocator } from '../../../../src/io/uring/slab-allocator.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null

function made(): SlabAllocator {
  assert.ok(calls !== null)
  return new SlabAllocator(new Arena(calls, { small: 8, large: 2 }))
}

describe('SlabBook', { skip: calls === null }, () => {
  test('what waits leaves small slabs when they become scarce, and stays in large ones', () => {
    const book = made()
    const large = book.adoptReceived(book.arena.acquireLarge() ?? -1, 200_000)
    const small = Array.from({ length: 8 }, () =>
      book.adoptReceived(book.arena.acquire() ?? -1, 1000),
    )
    assert.equal(book.arena.freeCount, 0)
    book.evictIfScarce()
    assert.equal(book.arena.freeCount, 0, 'it came in this turn')
    book.evictIfScarce()
    assert.equal(book.arena.freeCount, 8)
    assert.deepEqual(
      small.map((slab) => book.arenaSlabOf(slab) < 0),
      small.map(() => true),
    )
    assert.ok(book.arena.isLarge(book.arenaSlabOf(large)))
  })
})
