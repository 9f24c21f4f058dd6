import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NamedUsage } from '#model/stats/stats-api.ts'
import {
  maxUsageHistories,
  UsageHistory,
  usageStepMs,
  usageSteps,
} from '#model/stats/usage-history.ts'

const dayMs = usageSteps * usageStepMs

const service = (Name: string, MemoryBytes = 1): NamedUsage => ({
  Kind: 'service',
  Name,
  Usage: { Cpus: null, MemoryBytes },
})

const peaksOf = (history: UsageHistory, name: string, nowMs: number): number[] =>
  history.ofService(name, nowMs).MemoryBytes.Total.flatMap((peak) => peak ?? [])

test('a peak is kept for a day, and does not return when the ring wraps', () => {
  const history = new UsageHistory()
  history.add(0, null, [service('web', 9)])
  history.add(usageStepMs, null, [service('web', 8)])
  history.add(usageStepMs + 1, null, [service('web', 2)])
  assert.deepEqual(peaksOf(history, 'web', dayMs - 1), [9, 8])
  assert.deepEqual(peaksOf(history, 'web', dayMs), [8])

  history.add(dayMs + usageStepMs, null, [service('web', 3)])
  assert.deepEqual(peaksOf(history, 'web', dayMs + usageStepMs), [3])
  assert.ok(history.ofService('web', dayMs).Cpus.Total.every((peak) => peak === null))
})

test('a full history forgets what ended first, and never what still runs', () => {
  const history = new UsageHistory()
  const running = Array.from({ length: maxUsageHistories - 2 }, (_, at) => service(`s${at}`))
  const isKept = (name: string): boolean => peaksOf(history, name, 3 * usageStepMs).length > 0
  for (const [step, name] of ['first', 'second', 'third'].entries()) {
    history.add(step * usageStepMs, null, [...running, service(name)])
  }
  assert.deepEqual(['first', 'second', 'third', 's0'].map(isKept), [false, true, true, true])

  history.add(3 * usageStepMs, null, [...running, service('a'), service('b'), service('c')])
  assert.deepEqual(['a', 'b', 'c', 's0'].map(isKept), [true, true, false, true])
})
