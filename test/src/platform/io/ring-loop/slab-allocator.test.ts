import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Arena } from '#platform/kernel/arena.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { SlabAllocator } from '#platform/io/ring-loop/slab-allocator.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null

function createAllocator(): SlabAllocator {
  assert.ok(calls !== null)
  return new SlabAllocator(new Arena(calls, { small: 8, large: 2 }))
}

describe('SlabAllocator', { skip: calls === null }, () => {
  test('evicts waiting small slabs when the arena runs low, but not large ones', () => {
    const slabs = createAllocator()
    const large = slabs.adoptReceived(slabs.arena.acquireLarge() ?? -1, 200_000)
    const small = Array.from({ length: 8 }, () =>
      slabs.adoptReceived(slabs.arena.acquire() ?? -1, 1000),
    )
    assert.equal(slabs.arena.freeCount, 0)
    slabs.evictIfScarce()
    assert.equal(slabs.arena.freeCount, 0, 'slabs of the current iteration stay')
    slabs.evictIfScarce()
    assert.equal(slabs.arena.freeCount, 8)
    assert.deepEqual(
      small.map((slab) => slabs.arenaSlabOf(slab) < 0),
      small.map(() => true),
    )
    assert.ok(slabs.arena.isLarge(slabs.arenaSlabOf(large)))
  })
})
