import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Clock } from '#mesh/base/clock.ts'
import { watchEventLoopDelay } from '#platform/runtime/event-loop-delay.ts'

test('samples the largest delay once and keeps it in the recent maximum', () => {
  let nowMs = 0
  const ticks: (() => void)[] = []
  const clock: Clock = {
    nowMs: () => nowMs,
    monotonicMs: () => nowMs,
    after: () => () => {},
    every: (_, action) => {
      ticks.push(action)
      return () => {}
    },
  }
  const delay = watchEventLoopDelay(clock)
  for (const atMs of [100, 280, 380]) {
    nowMs = atMs
    for (const tick of ticks) tick()
  }
  assert.equal(delay.sample(), 80)
  assert.equal(delay.sample(), 0)
  assert.equal(delay.recentMs(), 80)
})
