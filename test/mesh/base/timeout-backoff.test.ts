import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TimeoutBackoff } from '#mesh/base/timeout-backoff.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('a time limit doubles up to eight times its length, and is reset after a quiet minute', () => {
  const clock = new FakeClock()
  const timeouts = new TimeoutBackoff(clock)
  const limits = Array.from({ length: 5 }, () => {
    const limitMs = timeouts.scale(100)
    timeouts.increase()
    clock.advance(59_000)
    return limitMs
  })
  assert.deepEqual(limits, [100, 200, 400, 800, 800])
  clock.advance(1000)
  assert.equal(timeouts.scale(100), 100)
  timeouts.increase()
  assert.equal(timeouts.scale(100), 200)
})
