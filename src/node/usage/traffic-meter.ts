import type { Clock } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import {
  addCounts,
  deltaOf,
  isInRange,
  sumById,
  zeroGauges,
  type Series,
} from '#model/stats/sum-counts.ts'
import {
  noLoad,
  type ServiceLoad,
  type TrafficReport,
  type VersionCount,
} from '#model/traffic/figures.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { othersId } from '#wire/ingress-series.ts'

/**
 * How old the ingress's last report may be for the totals to count as complete. An ingress reports
 * every second.
 */
const maxReportAgeMs = 5000

/**
 * Keeps this node's totals for the services whose traffic the leader acts on. They go on when an
 * ingress process is replaced. It has no timer, and holds nothing for other services.
 */
export class TrafficMeter {
  readonly #clock: Clock
  readonly #epoch: string
  readonly #reports = new Map<object, IngressCounts>()
  readonly #versions = new Map<string, VersionCount>()
  readonly #loads = new Map<string, ServiceLoad>()
  #reportedAtMs = -Infinity

  constructor({ clock, random }: { readonly clock: Clock; readonly random: Random }) {
    this.#clock = clock
    this.#epoch = generateId(random)
  }

  /**
   * Adds what the counters of the ingress process `source` have gained since its last report. Null
   * counts mean that the process has gone.
   */
  record(source: object, counts: IngressCounts | null): void {
    const last = this.#reports.get(source)
    if (counts === null) return void this.#reports.delete(source)
    this.#reports.set(source, counts)
    this.#reportedAtMs = this.#clock.monotonicMs()
    if (last === undefined) return
    addIncreases(this.#versions, last.versions, counts.versions)
    this.#dropAbsent(this.#versions, ({ versions }) => versions)
    addIncreases(this.#loads, last.loads, counts.loads)
    this.#dropAbsent(this.#loads, ({ loads }) => loads)
  }

  /** Returns the connections that the ingress has open to a task of this node. */
  openConnectionsTo(task: string): number {
    const counts = [...this.#reports.values()].flatMap(({ tasks }) => tasks)
    return counts.reduce((sum, { id, open }) => sum + (id === task ? open : 0), 0)
  }

  report(): Omit<TrafficReport, 'tasks' | 'virtualIps'> {
    const gauges = [...this.#reports.values()]
      .flatMap(({ loads = [] }) => loads)
      .map(({ id, inFlight, open }) => ({ ...noLoad(id), inFlight, open }))
    const isRecent = this.#clock.monotonicMs() - this.#reportedAtMs <= maxReportAgeMs
    return {
      epoch: this.#epoch,
      isComplete: isRecent && !this.#versions.has(othersId) && !this.#loads.has(othersId),
      versions: [...this.#versions.values()],
      loads: sumById([...this.#loads.values(), ...gauges]),
    }
  }

  #dropAbsent(
    totals: Map<string, Series>,
    listOf: (counts: IngressCounts) => readonly Series[] | undefined,
  ): void {
    if (totals.size === 0) return
    const lists = [...this.#reports.values()].flatMap((counts) => listOf(counts) ?? [])
    const present = new Set(lists.map(({ id }) => id))
    for (const id of totals.keys()) if (!present.has(id)) totals.delete(id)
  }
}

/**
 * Adds to `totals` what each series has gained between two reports. A series whose counters fell
 * has begun again, and is skipped once. The totals hold no gauges.
 */
function addIncreases<Count extends Series>(
  totals: Map<string, Count>,
  before: readonly Count[] = [],
  after: readonly Count[] = [],
): void {
  const earlier = new Map(before.map((count) => [count.id, count]))
  for (const count of after) {
    const increase = zeroGauges(deltaOf(count, earlier.get(count.id)))
    const total = totals.get(count.id)
    if (isInRange(increase)) totals.set(count.id, total ? addCounts(total, increase) : increase)
  }
}
