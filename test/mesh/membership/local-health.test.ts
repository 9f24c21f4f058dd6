import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LocalHealth } from '#mesh/membership/local-health.ts'

test('the local health score stays within its levels and scales timeouts', () => {
  const health = new LocalHealth(8, 200)
  health.penalize(50)
  assert.deepEqual([health.score, health.scale(100)], [7, 800])
  for (let at = 0; at < 10; at++) health.reward()
  assert.equal(health.score, 0)
  health.recordStall(450)
  assert.equal(health.score, 2)
  health.recordStall(0)
  assert.equal(health.score, 0)
})
