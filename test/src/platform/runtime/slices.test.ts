import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mapInSlices } from '#platform/runtime/slices.ts'

test('other work runs between items that each take a whole slice', async () => {
  const order: string[] = []
  const results = await mapInSlices([1, 2], (item) => {
    order.push(`item ${item}`)
    setImmediate(() => order.push('other'))
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15)
    return item * 10
  })
  assert.deepEqual(results, [10, 20])
  assert.deepEqual(order, ['item 1', 'other', 'item 2', 'other'])
})
