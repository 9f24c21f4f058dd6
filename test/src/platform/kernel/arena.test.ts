import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Arena, largeSlabBytes, slabBytes } from '#platform/kernel/arena.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null

function createArena(): Arena {
  assert.ok(calls !== null)
  return new Arena(calls, { small: 4, large: 2 })
}

describe('Arena', { skip: calls === null }, () => {
  test('hands out each slab once and returns null when exhausted', () => {
    const arena = createArena()
    const slabs = [arena.acquire(), arena.acquire(), arena.acquire(), arena.acquire()]
    assert.equal(new Set(slabs).size, 4)
    assert.equal(arena.acquire(), null)
    assert.equal(arena.freeCount, 0)
  })

  test('rejects a released slab', () => {
    const arena = createArena()
    const slab = arena.acquire() ?? -1
    arena.release(slab)
    assert.throws(() => arena.release(slab), /released only once/)
    assert.throws(() => arena.view(slab), /the slab is in use/)
    assert.throws(() => arena.address(slab, 0, 1), /the slab is in use/)
  })

  test('rejects a stale id after its slot is reused, and leaves the new slab intact', () => {
    const arena = createArena()
    const first = arena.acquire() ?? -1
    const memory = arena.view(first)
    arena.release(first)
    const second = arena.acquire() ?? -1
    assert.equal(arena.view(second), memory)
    assert.throws(() => arena.release(first), /released only once/)
    assert.throws(() => arena.view(first), /the slab is in use/)
    arena.release(second)
    assert.equal(arena.usedCount, 0)
  })

  test('rejects a slice that exceeds its slab', () => {
    const arena = createArena()
    const slab = arena.acquire() ?? -1
    assert.doesNotThrow(() => arena.address(slab, 0, slabBytes))
    assert.throws(() => arena.address(slab, 1, slabBytes), /within its slab/)
    assert.throws(() => arena.address(slab, -1, 1), /within its slab/)
  })

  test('places large slabs after the small ones without overlap', () => {
    const arena = createArena()
    const small = [arena.acquire(), arena.acquire(), arena.acquire(), arena.acquire()].map(
      (slab) => slab ?? -1,
    )
    const large = [arena.acquireLarge() ?? -1, arena.acquireLarge() ?? -1]
    assert.equal(arena.acquireLarge(), null)
    const all = [...small, ...large]
    for (const slab of all) arena.view(slab).fill(slab)
    for (const slab of all) {
      const view = arena.view(slab)
      assert.equal(view.length, arena.isLarge(slab) ? largeSlabBytes : slabBytes)
      assert.ok(view.every((byte) => byte === slab))
    }
    const starts = all.map((slab) => arena.address(slab, 0, 1)).toSorted((a, b) => a - b)
    assert.deepEqual(
      starts.map((start) => start - (starts[0] ?? 0)),
      [...[0, 1, 2, 3, 4].map((at) => at * slabBytes), 4 * slabBytes + largeSlabBytes],
    )
    for (const slab of all) arena.release(slab)
    assert.equal(arena.usedCount, 0)
  })

  test('views stay readable after discardPages', () => {
    const arena = createArena()
    const view = arena.view(arena.acquire() ?? -1)
    view[0] = 7
    arena.discardPages()
    assert.equal(view[0], 0)
  })
})
