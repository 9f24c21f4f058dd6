import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadBufferPool } from '../../../../src/io/node/read-buffer-pool.ts'

const kilobytes = ({ length }: Uint8Array): number => length / 1024

test('a few connections may read much at once, thousands less, and again more when they left', () => {
  const rooms = new ReadBufferPool()
  const first = rooms.enter()
  assert.equal(kilobytes(rooms.partOf(first)), 64)
  const others = Array.from({ length: 4000 }, () => rooms.enter())
  assert.equal(kilobytes(rooms.partOf(first)), 8)
  for (const room of others) rooms.leave(room)
  assert.equal(kilobytes(rooms.partOf(first)), 64)
})

test('whoever fills what there is gets a room, one of 64, in a crowd too', () => {
  const rooms = new ReadBufferPool()
  assert.equal(rooms.next(60 * 1024), rooms.landing)
  for (let at = 0; at < 4000; at++) rooms.enter()
  const taken = Array.from({ length: 100 }, () => rooms.next(8 * 1024))
  assert.equal(taken.filter((room) => room !== rooms.landing).length, 64)
  const [room] = taken
  assert.ok(room !== undefined)
  assert.equal(kilobytes(rooms.partOf(room)), 256)
  rooms.giveBack(room)
  assert.equal(rooms.next(8 * 1024), room)
})
