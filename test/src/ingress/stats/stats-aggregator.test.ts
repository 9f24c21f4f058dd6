import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '../../../../mesh/base/ids.ts'
import { StatsAggregator } from '../../../../src/ingress/stats/stats-aggregator.ts'
import { TrafficStatsMap } from '../../../../src/ingress/stats/traffic-stats.ts'
import { listenerKey, type IngressCounts } from '../../../../src/wire/ingress-counts.ts'
import { tableOf } from '../test-routes.ts'

const self = nodeId('0'.repeat(25))
const table = tableOf(self, { port: 80 })
const id = table.listeners.map(listenerKey).join()
const none: IngressCounts = { ports: [], tasks: [], http: [], httpTasks: [], peers: [] }

/** As a worker reports it. */
function opened(count: number): IngressCounts {
  const ports = new TrafficStatsMap()
  ports.of(id).opened = count
  return { ...none, ports: ports.counts() }
}

test('what the only worker had counted outlives it, whoever asks before its successor knows', () => {
  const tally = new StatsAggregator()
  const [first, second] = [{}, {}]
  const openedAt = (): (number | undefined)[] => tally.sum().ports.map((port) => port.opened)
  tally.report(first, opened(1000))
  tally.retire(first)
  assert.deepEqual(openedAt(), [1000])
  tally.setRoutes(tableOf(self, { port: 80 }))
  tally.report(second, none)
  assert.deepEqual(openedAt(), [1000])
  tally.report(second, opened(5))
  assert.deepEqual(openedAt(), [1005])
})

test('what the dead had counted is forgotten with the port that it was counted at', () => {
  const tally = new StatsAggregator()
  const worker = {}
  tally.report(worker, opened(1000))
  tally.retire(worker)
  tally.setRoutes(tableOf(self, { port: 81 }))
  assert.deepEqual(tally.sum().ports, [])
})
