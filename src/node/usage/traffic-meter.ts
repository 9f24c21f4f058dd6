import type { Clock } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { addCounts, sumById, type Series } from '#model/stats/sum-counts.ts'
import {
  noLoad,
  type ServiceLoad,
  type TrafficReport,
  type VersionCount,
} from '#model/traffic/figures.ts'
import { othersId } from '#wire/ingress-series.ts'
import type { IngressCounters } from './ingress-counters.ts'

/**
 * How old the ingress's last report may be for the totals to count as complete. An ingress reports
 * every second.
 */
const maxReportAgeMs = 5000

export interface TrafficMeterDeps {
  readonly clock: Clock
  readonly random: Random
  readonly counters: IngressCounters
}

/**
 * Keeps this node's totals for the services whose traffic the leader acts on. They go on when an
 * ingress process is replaced. It has no timer, and holds nothing for other services.
 */
export class TrafficMeter {
  readonly #clock: Clock
  readonly #epoch: string
  readonly #counters: IngressCounters
  readonly #versions = new Map<string, VersionCount>()
  readonly #loads = new Map<string, ServiceLoad>()

  constructor({ clock, random, counters }: TrafficMeterDeps) {
    this.#clock = clock
    this.#epoch = generateId(random)
    this.#counters = counters
    counters.onInterval(({ increases }) => {
      const { totals } = counters
      accumulate(
        this.#versions,
        increases.versions,
        totals.flatMap(({ versions = [] }) => versions),
      )
      accumulate(
        this.#loads,
        increases.loads,
        totals.flatMap(({ loads = [] }) => loads),
      )
    })
  }

  /** Returns the connections that the ingress has open to a task of this node. */
  openConnectionsTo(task: string): number {
    const counts = this.#counters.totals.flatMap(({ tasks }) => tasks)
    return counts.reduce((sum, { id, open }) => sum + (id === task ? open : 0), 0)
  }

  report(): Omit<TrafficReport, 'tasks' | 'virtualIps'> {
    const gauges = this.#counters.totals
      .flatMap(({ loads = [] }) => loads)
      .map(({ id, inFlight, open }) => ({ ...noLoad(id), inFlight, open }))
    const series = this.#counters.totals.flatMap(({ versions = [], loads = [] }) => [
      ...versions,
      ...loads,
    ])
    const isRecent = this.#clock.monotonicMs() - this.#counters.lastReportMs <= maxReportAgeMs
    return {
      epoch: this.#epoch,
      isComplete: isRecent && series.every(({ id }) => id !== othersId),
      versions: [...this.#versions.values()],
      loads: sumById([...this.#loads.values(), ...gauges]),
    }
  }
}

/** Adds `increases` to `sums`, and drops the series that no ingress has any more. */
function accumulate<Count extends Series>(
  sums: Map<string, Count>,
  increases: readonly Count[],
  present: readonly Series[],
): void {
  for (const increase of increases) {
    const sum = sums.get(increase.id)
    sums.set(increase.id, sum ? addCounts(sum, increase) : increase)
  }

  const presentIds = new Set(present.map(({ id }) => id))
  for (const id of sums.keys()) if (!presentIds.has(id)) sums.delete(id)
}
