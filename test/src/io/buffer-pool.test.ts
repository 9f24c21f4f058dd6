import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BufferPool } from '../../../src/io/object-pool.ts'

test('rooms are used again, and beyond their number nobody gets more than is needed', () => {
  const rooms = new BufferPool(1000, 2)
  const [first, second] = [rooms.acquire(1), rooms.acquire(1)]
  assert.deepEqual([first.length, second.length, rooms.acquire(7).length], [1000, 1000, 7])
  rooms.release(first)
  assert.equal(rooms.acquire(7), first)
})

test('one that was given up is not used again, and leaves its place to another one', () => {
  const rooms = new BufferPool(1000, 2)
  for (let round = 0; round < 10; round++) {
    const room = rooms.acquire(1)
    assert.equal(room.length, 1000, `round ${round}`)
    rooms.abandon(room)
  }
})
