import type { Clock } from '#mesh/base/clock.ts'
import { deltaOf, isInRange, zeroGauges, type Series } from '#model/stats/sum-counts.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { maxSeries, seriesLists, type SeriesList } from '#wire/ingress-series.ts'

/** The series of each list that have changed, with what their counters have gained. Gauges are 0. */
export type CountIncreases = Required<Pick<IngressCounts, SeriesList>>

/** What one ingress process has counted between two reports. Times are monotonic. */
export interface CountInterval {
  readonly increases: CountIncreases
  readonly fromMs: number
  readonly toMs: number
}

/**
 * Turns the totals of this node's ingress processes into increases. During a handover, several
 * processes report. The first report of a process adds nothing, because an adopted process has been
 * counting for an unknown time. A new process reports before it gets its routes.
 */
export class IngressCounters {
  readonly #clock: Clock
  readonly #reports = new Map<object, { readonly counts: IngressCounts; readonly atMs: number }>()
  readonly #listeners: ((interval: CountInterval) => void)[] = []
  #firstReportMs = Infinity
  #lastReportMs = -Infinity

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** The monotonic time of the first report of any process. Infinite until then. */
  get firstReportMs(): number {
    return this.#firstReportMs
  }

  /** The monotonic time of the latest report of any process. */
  get lastReportMs(): number {
    return this.#lastReportMs
  }

  /** The latest totals and gauges of each running process. */
  get totals(): IngressCounts[] {
    return [...this.#reports.values()].map(({ counts }) => counts)
  }

  /** Calls `listener` after each report. */
  onInterval(listener: (interval: CountInterval) => void): void {
    this.#listeners.push(listener)
  }

  /** Takes a report of the process that `source` identifies, or null if the process has gone. */
  record(source: object, counts: IngressCounts | null): void {
    if (counts === null) return void this.#reports.delete(source)

    const atMs = this.#clock.monotonicMs()
    const last = this.#reports.get(source) ?? { counts, atMs }
    this.#reports.set(source, { counts, atMs })
    this.#firstReportMs = Math.min(this.#firstReportMs, atMs)
    this.#lastReportMs = atMs

    const lists = seriesLists.map((name) => [
      name,
      increasesOf(maxSeries[name], last.counts[name], counts[name]),
    ])
    const increases = Object.fromEntries(lists) as CountIncreases
    for (const listener of this.#listeners) listener({ increases, fromMs: last.atMs, toMs: atMs })
  }
}

/**
 * Returns what the changed series of a list have gained. A series whose totals fell is skipped once: it
 * is a sum over worker threads, of which only some may have started again from zero.
 */
function increasesOf(
  limit: number,
  before: readonly Series[] = [],
  after: readonly Series[] = [],
): Series[] {
  if (before === after) return []
  const earlier = new Map(before.map((count) => [count.id, count]))
  // A series that enters a full list may have been summed under `othersId`, and brings its old totals.
  const hasBaseline = ({ id }: Series): boolean => earlier.has(id) || before.length <= limit

  return after
    .filter((count) => count !== earlier.get(count.id) && hasBaseline(count))
    .map((count) => zeroGauges(deltaOf(count, earlier.get(count.id))))
    .filter(isInRange)
}
