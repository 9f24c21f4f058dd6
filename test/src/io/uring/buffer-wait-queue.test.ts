import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BufferWaitQueue, type RingConnection } from '../../../../src/io/uring/ring-connection.ts'

test('no more of a starved crowd try again than there are slabs, and the first come first', () => {
  const crowd = Array.from({ length: 1000 }, () => ({ isAwaitingBuffer: false }) as RingConnection)
  const line = new BufferWaitQueue()
  for (const each of crowd) line.add(each)
  assert.deepEqual(line.take(0), [])
  const [first, second, third] = crowd
  assert.deepEqual(line.take(2), [first, second])
  assert.deepEqual([first?.isAwaitingBuffer, third?.isAwaitingBuffer], [false, true])
  if (first !== undefined) line.add(first)
  const others = line.take(1000)
  assert.equal(others.length, 999)
  assert.equal(others[0], third)
  assert.equal(others.at(-1), first)
  assert.ok(line.isEmpty)
})
