import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BufferPool } from '../../../src/io/buffer-pool.ts'

test('rooms are used again, and beyond their number nobody gets more than is needed', () => {
  const rooms = new BufferPool(1000, 2)
  const [first, second] = [rooms.take(1), rooms.take(1)]
  assert.deepEqual([first.length, second.length, rooms.take(7).length], [1000, 1000, 7])
  rooms.giveBack(first)
  assert.equal(rooms.take(7), first)
})

test('one that was given up is not used again, and leaves its place to another one', () => {
  const rooms = new BufferPool(1000, 2)
  for (let round = 0; round < 10; round++) {
    const room = rooms.take(1)
    assert.equal(room.length, 1000, `round ${round}`)
    rooms.giveUp(room)
  }
})
