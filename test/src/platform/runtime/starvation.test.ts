import assert from 'node:assert/strict'
import { test } from 'node:test'
import { watchStarvation } from '#platform/runtime/starvation.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Returns the verdict after each period of 10 s, in which a thread runs and waits for these times. */
function judge(periods: readonly (readonly [ranMs: number, waitedMs: number])[]): boolean[] {
  const clock = new FakeClock()
  let times = { ranMs: 50_000, waitedMs: 50_000 }
  const isStarved = watchStarvation(clock, 1, () => new Map([['1', times]]))
  return periods.map(([ranMs, waitedMs]) => {
    clock.advance(10_000)
    times = { ranMs: times.ranMs + ranMs, waitedMs: times.waitedMs + waitedMs }
    return isStarved()
  })
}

test('a process is starved if it waits for a processor, and not if it is blocked or spins', () => {
  const starved = [100, 9000] as const
  assert.deepEqual(judge([starved, [0, 0], [3000, 7000], starved]), [true, false, false, true])
})

test('a process is excused only ten times', () => {
  assert.equal(judge(Array.from({ length: 12 }, () => [100, 9000])).filter(Boolean).length, 10)
})
