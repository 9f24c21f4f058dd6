import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { TrafficStatsMap } from '#ingress/stats/traffic-stats.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { listenerKey } from '#wire/ingress-series.ts'
import { buildTable } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const table = buildTable(self, { port: 80 })
const id = table.listeners.map(listenerKey).join()
const none: IngressCounts = { ports: [], tasks: [], http: [], httpTasks: [], peers: [] }

/** Returns a worker's report in which the listener has opened `count` connections. */
function reportWith(count: number): IngressCounts {
  const ports = new TrafficStatsMap()
  ports.of(id).opened = count
  return { ...none, ports: ports.counts() }
}

test('keeps the counters of a dead worker and adds those of its successor', () => {
  const stats = new StatsAggregator()
  const first = {}
  const second = {}
  const openedTotals = (): (number | undefined)[] => stats.sum().ports.map((port) => port.opened)
  stats.report(first, reportWith(1000))
  stats.retire(first)
  assert.deepEqual(openedTotals(), [1000])
  stats.setRoutes(buildTable(self, { port: 80 }))
  stats.report(second, none)
  assert.deepEqual(openedTotals(), [1000])
  stats.report(second, reportWith(5))
  assert.deepEqual(openedTotals(), [1005])
})

test('drops the counters of a dead worker when their listener leaves the routes', () => {
  const stats = new StatsAggregator()
  const worker = {}
  stats.report(worker, reportWith(1000))
  stats.retire(worker)
  stats.setRoutes(buildTable(self, { port: 81 }))
  assert.deepEqual(stats.sum().ports, [])
})

test('sums the refusals of live and dead workers, and keeps the latest source', () => {
  const stats = new StatsAggregator()
  const load = { slots: 1, maxSlots: 9, bound: 'memory', headBytes: 0 } as const
  const refused = (count: number, lastAtMs: number, lastSource: string): IngressCounts => ({
    ...none,
    load: { ...load, refusals: [{ reason: 'source-share', count, lastAtMs, lastSource }] },
  })
  const first = {}
  const second = {}
  stats.report(first, refused(2, 20, 'late'))
  stats.retire(first)
  stats.report(second, refused(3, 10, 'early'))
  assert.deepEqual(stats.sum(), refused(5, 20, 'late'))
})
