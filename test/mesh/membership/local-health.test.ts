import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LocalHealth } from '#mesh/membership/local-health.ts'
import { idOf } from './membership-fixture.ts'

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

test('late acks of three members lengthen the timeouts for a minute, and those of two do not', () => {
  const health = new LocalHealth(8, 200)
  const a = idOf('a')
  const b = idOf('b')
  const c = idOf('c')
  for (const member of [a, b, a, b]) health.recordAck(member, 5000, 0)
  health.recordAck(c, 199, 0)
  assert.equal(health.latencyFactor, 1)
  health.recordAck(c, 450, 0)
  health.recordAck(c, 1, 59_000)
  health.reward()
  assert.deepEqual([health.latencyFactor, health.scale(100)], [5, 500])
  health.recordAck(c, 1, 61_000)
  assert.equal(health.latencyFactor, 1)
})
