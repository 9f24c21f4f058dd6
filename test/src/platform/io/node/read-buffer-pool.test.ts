import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadBufferPool } from '#platform/io/node/read-buffer-pool.ts'

const kilobytes = ({ length }: Uint8Array): number => length / 1024

test('shrinks reads while there are thousands of connections', () => {
  const pool = new ReadBufferPool()
  const first = pool.addConnection()
  assert.equal(kilobytes(pool.viewOf(first)), 64)
  const others = Array.from({ length: 4000 }, () => pool.addConnection())
  assert.equal(kilobytes(pool.viewOf(first)), 8)
  for (const buffer of others) pool.removeConnection(buffer)
  assert.equal(kilobytes(pool.viewOf(first)), 64)
})

test('gives a full read one of 64 bulk buffers, also under high load', () => {
  const pool = new ReadBufferPool()
  assert.equal(pool.bufferAfter(60 * 1024), pool.shared)
  for (let at = 0; at < 4000; at++) pool.addConnection()
  const buffers = Array.from({ length: 100 }, () => pool.bufferAfter(8 * 1024))
  assert.equal(buffers.filter((buffer) => buffer !== pool.shared).length, 64)
  const [buffer] = buffers
  assert.ok(buffer !== undefined)
  assert.equal(kilobytes(pool.viewOf(buffer)), 256)
  pool.release(buffer)
  assert.equal(pool.bufferAfter(8 * 1024), buffer)
})
