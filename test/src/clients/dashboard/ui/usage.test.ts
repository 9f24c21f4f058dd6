import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatCpus } from '#clients/dashboard/ui/logic/format.ts'
import { listLateNodes, usageLinesOf } from '#clients/dashboard/ui/logic/usage.ts'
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
  return { ...history.ofMachine((steps - 1) * usageStepMs), StepSeconds: 300, Missing: [] }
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
  assert.deepEqual([0, 0.003412, 0.25, 1].map(formatCpus), [
    '0 CPUs',
    '0.0034 CPUs',
    '0.25 CPUs',
    '1 CPU',
  ])
})
