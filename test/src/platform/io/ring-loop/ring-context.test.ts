import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RingConnection } from '#platform/io/ring-loop/ring-connection.ts'
import { BufferWaitQueue } from '#platform/io/ring-loop/ring-context.ts'

test('BufferWaitQueue retries one connection per free slab, in FIFO order', () => {
  const connections = Array.from(
    { length: 1000 },
    () => ({ isAwaitingBuffer: false }) as RingConnection,
  )
  const queue = new BufferWaitQueue()
  for (const connection of connections) queue.add(connection)
  assert.deepEqual(queue.take(0), [])
  const [first, second, third] = connections
  assert.deepEqual(queue.take(2), [first, second])
  assert.deepEqual([first?.isAwaitingBuffer, third?.isAwaitingBuffer], [false, true])
  if (first !== undefined) queue.add(first)
  const others = queue.take(1000)
  assert.equal(others.length, 999)
  assert.equal(others[0], third)
  assert.equal(others.at(-1), first)
  assert.ok(queue.isEmpty)
})
