import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OutlierDetector, isTaskError } from '../../../src/routing/outlier-detector.ts'
import { PeakEwma } from '../../../src/routing/peak-ewma.ts'
import { RetryBudget } from '../../../src/routing/retry-budget.ts'

test('three failures in a row eject, two and a success do not', () => {
  const ejection = new OutlierDetector()
  for (let at = 0; at < 5; at++) {
    assert.equal(ejection.failed(0, 'loss'), false)
    assert.equal(ejection.failed(0, 'loss'), false)
    ejection.succeeded()
  }
  assert.equal(ejection.isOpenAt(0), true)
  assert.deepEqual(
    [1, 2, 3].map(() => ejection.failed(0, 'loss')),
    [false, false, true],
  )
  assert.equal(ejection.isOpenAt(999), false)
})

test('an answer that is an error is a failure, of which it takes more', () => {
  const ejection = new OutlierDetector()
  const outcomes = Array.from({ length: 5 }, () => ejection.failed(0, 'error'))
  assert.deepEqual(outcomes, [false, false, false, false, true])
  assert.equal(ejection.isOpenAt(999), false)
  const statuses = [200, 404, 429, 500, 501, 502, 503, 504, 505]
  assert.deepEqual(statuses.filter(isTaskError), [500, 502, 503, 504])
})

test('one refusal ejects at once, and those already on their way do not add to it', () => {
  const ejection = new OutlierDetector()
  assert.equal(ejection.failed(0, 'refusal'), true)
  assert.equal(ejection.failed(1, 'refusal'), false)
  assert.equal(ejection.failed(2, 'refusal'), false)
  assert.equal(ejection.isOpenAt(1000), true)
})

test('after its time one request tries; what becomes of it counts for all', () => {
  const ejection = new OutlierDetector()
  ejection.failed(0, 'refusal')
  assert.equal(ejection.isOpenAt(1000), true)
  ejection.asked()
  assert.equal(ejection.isOpenAt(1000), false, 'one is enough')
  assert.equal(ejection.failed(1000, 'loss'), true)
  assert.equal(ejection.isOpenAt(2999), false, 'for twice as long')
  assert.equal(ejection.isOpenAt(3000), true)
  ejection.asked()
  ejection.succeeded()
  assert.equal(ejection.isOpenAt(3000), true)
  ejection.asked()
  assert.equal(ejection.isOpenAt(3000), true)
})

test('a probe whose client went away lets the next one try', () => {
  const ejection = new OutlierDetector()
  ejection.failed(0, 'refusal')
  ejection.asked()
  ejection.abandoned()
  assert.equal(ejection.isOpenAt(1000), true)
})

test('ejections get longer, up to half a minute', () => {
  const ejection = new OutlierDetector()
  let nowMs = 0
  const lengthsMs: number[] = []
  for (let at = 0; at < 8; at++) {
    ejection.failed(nowMs, 'refusal')
    const fromMs = nowMs
    while (!ejection.isOpenAt(nowMs)) nowMs += 500
    lengthsMs.push(nowMs - fromMs)
  }
  assert.deepEqual(lengthsMs, [1000, 2000, 4000, 8000, 16_000, 30_000, 30_000, 30_000])
})

test('a slow answer counts in full, quick ones pull the figure down, and it fades', () => {
  const latency = new PeakEwma()
  assert.equal(latency.at(0), 0)
  latency.observe(10, 0)
  latency.observe(500, 100)
  assert.equal(latency.at(100), 500)
  latency.observe(10, 200)
  assert.ok(latency.at(200) < 500 && latency.at(200) > 400)
  for (let nowMs = 300; nowMs < 60_000; nowMs += 100) latency.observe(10, nowMs)
  assert.ok(Math.abs(latency.at(60_000) - 10) < 1)
  assert.ok(latency.at(90_000) < 1)
})

test('a quick error makes no task quicker, a slow one makes it slower', () => {
  const latency = new PeakEwma()
  latency.observe(40, 0)
  for (let at = 0; at < 100; at++) latency.observeError(1, 0)
  assert.equal(latency.at(0), 40)
  latency.observeError(500, 0)
  assert.equal(latency.at(0), 500)
})

test('a fifth of all requests may be sent twice, and a few more where there are not many', () => {
  const budget = new RetryBudget()
  let taken = 0
  while (budget.take(0)) taken += 1
  assert.equal(taken, 100, 'a burst')
  for (let at = 0; at < 50; at++) budget.requested()
  taken = 0
  while (budget.take(0)) taken += 1
  assert.ok(taken >= 9 && taken <= 10, `${taken}`)
  taken = 0
  while (budget.take(2000)) taken += 1
  assert.ok(taken >= 20 && taken <= 21, `${taken}`)
})
