import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PeakEwma } from '#ingress/balancing/peak-ewma.ts'

test('rises to a peak at once, falls with fast responses, and decays when idle', () => {
  const latency = new PeakEwma()
  assert.equal(latency.estimateMs(0), 0)
  latency.observe(10, 0)
  latency.observe(500, 100)
  assert.equal(latency.estimateMs(100), 500)
  latency.observe(10, 200)
  assert.ok(latency.estimateMs(200) < 500 && latency.estimateMs(200) > 400)
  for (let nowMs = 300; nowMs < 60_000; nowMs += 100) latency.observe(10, nowMs)
  assert.ok(Math.abs(latency.estimateMs(60_000) - 10) < 1)
  assert.ok(latency.estimateMs(90_000) < 1)
})

test('ignores the latency of a fast error and counts that of a slow one', () => {
  const latency = new PeakEwma()
  latency.observe(40, 0)
  for (let at = 0; at < 100; at++) latency.observeError(1, 0)
  assert.equal(latency.estimateMs(0), 40)
  latency.observeError(500, 0)
  assert.equal(latency.estimateMs(0), 500)
})
