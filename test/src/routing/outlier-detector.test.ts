import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OutlierDetector, isServerError } from '../../../src/routing/outlier-detector.ts'
import { PeakEwma } from '../../../src/routing/peak-ewma.ts'
import { RetryBudget } from '../../../src/routing/retry-budget.ts'

test('ejects after three consecutive losses, and a success resets the count', () => {
  const detector = new OutlierDetector()
  for (let at = 0; at < 5; at++) {
    assert.equal(detector.recordFailure(0, 'loss'), false)
    assert.equal(detector.recordFailure(0, 'loss'), false)
    detector.recordSuccess()
  }
  assert.equal(detector.isAvailable(0), true)
  assert.deepEqual(
    [1, 2, 3].map(() => detector.recordFailure(0, 'loss')),
    [false, false, true],
  )
  assert.equal(detector.isAvailable(999), false)
})

test('ejects after five consecutive server errors', () => {
  const detector = new OutlierDetector()
  const outcomes = Array.from({ length: 5 }, () => detector.recordFailure(0, 'error'))
  assert.deepEqual(outcomes, [false, false, false, false, true])
  assert.equal(detector.isAvailable(999), false)
  const statuses = [200, 404, 429, 500, 501, 502, 503, 504, 505]
  assert.deepEqual(statuses.filter(isServerError), [500, 502, 503, 504])
})

test('ejects on one refusal, and in-flight failures do not extend the ejection', () => {
  const detector = new OutlierDetector()
  assert.equal(detector.recordFailure(0, 'refusal'), true)
  assert.equal(detector.recordFailure(1, 'refusal'), false)
  assert.equal(detector.recordFailure(2, 'refusal'), false)
  assert.equal(detector.isAvailable(1000), true)
})

test('allows one probe after the ejection time and applies its result', () => {
  const detector = new OutlierDetector()
  detector.recordFailure(0, 'refusal')
  assert.equal(detector.isAvailable(1000), true)
  detector.recordAttempt()
  assert.equal(detector.isAvailable(1000), false, 'only one probe runs at a time')
  assert.equal(detector.recordFailure(1000, 'loss'), true)
  assert.equal(detector.isAvailable(2999), false, 'the second ejection lasts twice as long')
  assert.equal(detector.isAvailable(3000), true)
  detector.recordAttempt()
  detector.recordSuccess()
  assert.equal(detector.isAvailable(3000), true)
  detector.recordAttempt()
  assert.equal(detector.isAvailable(3000), true)
})

test('allows another probe after a cancelled one', () => {
  const detector = new OutlierDetector()
  detector.recordFailure(0, 'refusal')
  detector.recordAttempt()
  detector.recordCancel()
  assert.equal(detector.isAvailable(1000), true)
})

test('doubles the ejection time up to 30 s', () => {
  const detector = new OutlierDetector()
  let nowMs = 0
  const lengthsMs: number[] = []
  for (let at = 0; at < 8; at++) {
    detector.recordFailure(nowMs, 'refusal')
    const fromMs = nowMs
    while (!detector.isAvailable(nowMs)) nowMs += 500
    lengthsMs.push(nowMs - fromMs)
  }
  assert.deepEqual(lengthsMs, [1000, 2000, 4000, 8000, 16_000, 30_000, 30_000, 30_000])
})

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

test('allows a burst, then retries for a fifth of the requests plus ten a second', () => {
  const budget = new RetryBudget()
  let retries = 0
  while (budget.tryRetry(0)) retries += 1
  assert.equal(retries, 100, 'the initial burst')
  for (let at = 0; at < 50; at++) budget.recordRequest()
  retries = 0
  while (budget.tryRetry(0)) retries += 1
  assert.ok(retries >= 9 && retries <= 10, `${retries}`)
  retries = 0
  while (budget.tryRetry(2000)) retries += 1
  assert.ok(retries >= 20 && retries <= 21, `${retries}`)
})
