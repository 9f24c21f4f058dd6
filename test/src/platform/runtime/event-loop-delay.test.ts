import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { watchEventLoopDelay } from '#platform/runtime/event-loop-delay.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('samples the largest delay once and keeps it in the recent maximum for a minute', () => {
  const clock = new FakeClock()
  const listeners: ((delayMs: number) => void)[] = []
  const report = (delayMs: number): void => listeners.forEach((listener) => listener(delayMs))
  using delay = watchEventLoopDelay(clock, (listener) => {
    listeners.push(listener)
    return () => {}
  })
  for (const delayMs of [1, 80, 2]) report(delayMs)
  assert.equal(delay.sample(), 80)
  assert.equal(delay.sample(), 0)
  clock.advance(59_000)
  report(3)
  assert.equal(delay.recentMs(), 80)
  assert.equal(delay.recentMs(5000), 3, 'an earlier pause explains no probe of the last seconds')
  clock.advance(1000)
  assert.equal(delay.recentMs(), 3)
})

test('sees a blocked event loop through any timer of the system clock', async () => {
  using delay = watchEventLoopDelay(systemClock)
  const slept = sleep(systemClock, 10)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 60)
  await slept
  assert.ok(delay.sample() >= 40)
})
