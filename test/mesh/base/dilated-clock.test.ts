import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DilatedClock } from '#mesh/base/dilated-clock.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Returns the real time after which a timer of 10 s fires, with factors that apply from given times on. */
function firesAfter(factors: Readonly<Record<number, number>>): number {
  const real = new FakeClock()
  const clock = new DilatedClock(real)
  clock.factor = factors[0] ?? 1
  let hasFired = false
  clock.after(10_000, () => (hasFired = true))
  for (let ms = 100; ; ms += 100) {
    real.advance(100)
    if (hasFired) return ms
    clock.factor = factors[ms] ?? clock.factor
  }
}

test('a timer takes as many times as long as the factor says, also if that changes meanwhile', () => {
  assert.equal(firesAfter({}), 10_000)
  assert.equal(firesAfter({ 0: 8 }), 80_000)
  assert.equal(firesAfter({ 5000: 4 }), 25_000)
  assert.equal(firesAfter({ 0: 8, 800: 1 }), 12_000)
})

test('periods and durations are stretched, and the wall clock is not', () => {
  const real = new FakeClock()
  const clock = new DilatedClock(real)
  const startMs = clock.monotonicMs()
  let ticks = 0
  clock.every(1000, () => ticks++)
  real.advance(2000)
  clock.factor = 4
  real.advance(8000)
  assert.deepEqual([ticks, clock.monotonicMs() - startMs], [4, 4000])
  assert.equal(clock.nowMs(), real.nowMs())
})
