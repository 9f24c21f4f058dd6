import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Arena, slabBytes } from '#platform/kernel/arena.ts'
import { getSyscalls } from '#platform/kernel/syscalls.ts'
import { IovecBuilder } from '#platform/kernel/iovec-builder.ts'

const calls = process.platform === 'linux' ? getSyscalls() : null
const skip = calls === null

test('sends single slices while its iovec memory is full, until it is rewound', { skip }, () => {
  assert.ok(calls !== null)
  const arena = new Arena(calls, { small: 1, large: 0 })
  const iovecs = new IovecBuilder(calls, arena)
  const slab = arena.acquire() ?? -1
  const fill = (): number => {
    while (iovecs.hasCapacity) iovecs.add(slab, 0, 1)
    const { count } = iovecs
    iovecs.finish(new Int32Array(2), 0)
    return count
  }
  const counts = Array.from({ length: 200 }, fill)
  assert.deepEqual([counts[0], counts.at(-1)], [32, 1])
  iovecs.rewind()
  assert.equal(fill(), 32)
  assert.throws(() => iovecs.add(slab, 1, slabBytes), /within its slab/)
})
