import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatCpus } from '#clients/dashboard/ui/logic/format.ts'
import {
  listLateNodes,
  recordedSinceMs,
  stepTimesOf,
  usageLinesOf,
} from '#clients/dashboard/ui/logic/usage.ts'
import type { DailyUsage, NamedUsage } from '#model/stats/stats-api.ts'
import { UsageHistory, usageStepMs } from '#model/stats/usage-history.ts'

const service = (Name: string, Cpus: number, MemoryBytes: number): NamedUsage => ({
  Kind: 'service',
  Name,
  Usage: { Cpus, MemoryBytes },
})

/** Returns the day of a machine that has run for this many steps. */
function usageAfter(steps: number): DailyUsage {
  const history = new UsageHistory()
  const users = [service('web', 2, 10), service('db', 1, 20)]
  for (let step = 0; step < steps; step++) {
    history.add(step * usageStepMs, { Cpus: 3, MemoryBytes: 30 }, users)
  }
  return { ...history.ofMachine((steps - 1) * usageStepMs), AtMs: 0, StepSeconds: 300, Missing: [] }
}

test('a young history fills its chart', () => {
  const lengths = [1, 20, 400].map((steps) => usageLinesOf(usageAfter(steps), 'Cpus').total.length)
  assert.deepEqual(lengths, [6, 20, 288])
})

const colorsOf = (figure: 'Cpus' | 'MemoryBytes') =>
  usageLinesOf(usageAfter(2), figure).users.map(({ label, color }) => `${label} ${color}`)

test('a service has one colour, whatever its rank', () => {
  assert.deepEqual(colorsOf('Cpus'), ['web --violet', 'db --teal'])
  assert.deepEqual(colorsOf('MemoryBytes'), ['db --teal', 'web --violet'])
})

test('a node is named if its history begins later than the chart', () => {
  const Partial = [
    { Name: 'old', RecordedSeconds: 19 * 300 - 100 },
    { Name: 'restarted', RecordedSeconds: 600 },
  ]
  assert.deepEqual(listLateNodes({ ...usageAfter(20), Partial }), Partial.slice(1))
})

test('a small use of CPU is not shown as 0', () => {
  assert.deepEqual([0, 0.000025, 0.003412, 0.25, 1].map(formatCpus), [
    '0 CPUs',
    '<0.001 CPUs',
    '0.0034 CPUs',
    '0.25 CPUs',
    '1 CPU',
  ])
})

test('over hours and a restart, a peak keeps its time, and no chart begins before its history', () => {
  const minuteMs = 60_000
  let startMs = Date.parse('2027-01-01T08:03:20Z')
  for (const uptimeMs of [47_000, 3 * 3_600_000 + 11_000]) {
    const offsetMs = startMs - uptimeMs
    const history = new UsageHistory(offsetMs)
    const peakMs = startMs + 20 * minuteMs
    const shownTimes = new Set<number>()
    for (let AtMs = startMs; AtMs < startMs + 180 * minuteMs; AtMs += minuteMs) {
      history.add(AtMs - offsetMs, { Cpus: AtMs === peakMs ? 2 : 1, MemoryBytes: 1 }, [])
      const usage = { ...history.ofMachine(AtMs - offsetMs), AtMs, StepSeconds: 300, Missing: [] }
      const { total } = usageLinesOf(usage, 'Cpus')
      const times = stepTimesOf(usage, total.length)
      assert.equal(recordedSinceMs(usage), startMs)
      assert.ok(times.every((atMs, at) => total[at] === null || (atMs >= startMs && atMs <= AtMs)))
      if (AtMs >= peakMs + usageStepMs) shownTimes.add(times[total.indexOf(2)] ?? 0)
    }
    assert.deepEqual([...shownTimes], [Math.ceil(peakMs / usageStepMs) * usageStepMs])
    startMs += 181 * minuteMs
  }
})
