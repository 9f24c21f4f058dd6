import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isServerError, OutlierDetector } from '#ingress/balancing/outlier-detector.ts'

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
