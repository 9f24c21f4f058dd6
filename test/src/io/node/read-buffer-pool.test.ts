import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadBufferPool } from '../../../../src/io/node/read-buffer-pool.ts'

const kilobytes = ({ length }: Uint8Array): number => length / 1024

test('a few connections may read much at once, thousands less, and again more when they left', () => {
  const rooms = new ReadBufferPool()
  const first = rooms.addConnection()
  assert.equal(kilobytes(rooms.viewOf(first)), 64)
  const others = Array.from({ length: 4000 }, () => rooms.addConnection())
  assert.equal(kilobytes(rooms.viewOf(first)), 8)
  for (const room of others) rooms.removeConnection(room)
  assert.equal(kilobytes(rooms.viewOf(first)), 64)
})

test('whoever fills what there is gets a room, one of 64, in a crowd too', () => {
  const rooms = new ReadBufferPool()
  assert.equal(rooms.bufferAfter(60 * 1024), rooms.shared)
  for (let at = 0; at < 4000; at++) rooms.addConnection()
  const taken = Array.from({ length: 100 }, () => rooms.bufferAfter(8 * 1024))
  assert.equal(taken.filter((room) => room !== rooms.shared).length, 64)
  const [room] = taken
  assert.ok(room !== undefined)
  assert.equal(kilobytes(rooms.viewOf(room)), 256)
  rooms.release(room)
  assert.equal(rooms.bufferAfter(8 * 1024), room)
})
