import assert from 'node:assert/strict'
import { test } from 'node:test'
import { flowLimit } from '#ingress/datagram/task-flow.ts'

test('limits flows to half of the descriptors, for any number of workers', () => {
  assert.equal(flowLimit(1, 1024), 512)
  assert.equal(flowLimit(16, 20_000), 625)
  assert.equal(flowLimit(2, 1_048_576), 8192)
  assert.equal(flowLimit(2, Infinity), 8192)
  assert.ok(flowLimit(1) > 0)
})
