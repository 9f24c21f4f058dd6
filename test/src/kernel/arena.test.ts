import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Arena, largeSlabBytes, slabBytes } from '../../../src/kernel/arena.ts'
import { getSyscalls } from '../../../src/kernel/syscalls.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null

function made(): Arena {
  assert.ok(calls !== null)
  return new Arena(calls, { small: 4, large: 2 })
}

describe('Arena', { skip: calls === null }, () => {
  test('hands out each slab once, and says when there is none', () => {
    const arena = made()
    const taken = [arena.acquire(), arena.acquire(), arena.acquire(), arena.acquire()]
    assert.equal(new Set(taken).size, 4)
    assert.equal(arena.acquire(), null)
    assert.equal(arena.freeCount, 0)
  })

  test('a slab given back twice is a bug', () => {
    const arena = made()
    const slab = arena.acquire() ?? -1
    arena.release(slab)
    assert.throws(() => arena.release(slab), /given back once/)
    assert.throws(() => arena.view(slab), /while it is held/)
    assert.throws(() => arena.address(slab, 0, 1), /while it is held/)
  })

  test("so it is once the slab is another one's, who keeps it", () => {
    const arena = made()
    const first = arena.acquire() ?? -1
    const memory = arena.view(first)
    arena.release(first)
    const second = arena.acquire() ?? -1
    assert.equal(arena.view(second), memory)
    assert.throws(() => arena.release(first), /given back once/)
    assert.throws(() => arena.view(first), /while it is held/)
    arena.release(second)
    assert.equal(arena.usedCount, 0)
  })

  test('no part reaches beyond its slab', () => {
    const arena = made()
    const slab = arena.acquire() ?? -1
    assert.doesNotThrow(() => arena.address(slab, 0, slabBytes))
    assert.throws(() => arena.address(slab, 1, slabBytes), /lies in its slab/)
    assert.throws(() => arena.address(slab, -1, 1), /lies in its slab/)
  })

  test('large slabs are slabs of their own, behind the small ones', () => {
    const arena = made()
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

  test('bytes of an emptied arena can still be looked at', () => {
    const arena = made()
    const view = arena.view(arena.acquire() ?? -1)
    view[0] = 7
    arena.discardPages()
    assert.equal(view[0], 0)
  })
})
