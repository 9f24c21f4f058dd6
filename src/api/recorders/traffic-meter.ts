import type { Clock } from '#mesh/base/clock.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { addCounts, deltaOf, type Series } from '#model/stats/sum-counts.ts'
import type { TrafficReport, VersionCount } from '#model/traffic/figures.ts'
import { othersId, type IngressCounts } from '#wire/ingress-counts.ts'

/** An ingress reports every second. */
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
  #reportedAtMs = -Infinity

  constructor({ clock, random }: { readonly clock: Clock; readonly random: Random }) {
    this.#clock = clock
    this.#epoch = generateId(random)
  }

  /** Takes a report of the process that `source` identifies, as `TrafficRecorder.record` does. */
  record(source: object, counts: IngressCounts | null): void {
    const last = this.#reports.get(source)
    if (counts === null) return void this.#reports.delete(source)
    this.#reports.set(source, counts)
    this.#reportedAtMs = this.#clock.monotonicMs()
    if (last === undefined) return
    addIncreases(this.#versions, last.versions, counts.versions, ({ requests }) => requests)
    this.#dropAbsent(this.#versions, ({ versions }) => versions)
  }

  report(): TrafficReport {
    const isRecent = this.#clock.monotonicMs() - this.#reportedAtMs <= maxReportAgeMs
    return {
      epoch: this.#epoch,
      isComplete: isRecent && !this.#versions.has(othersId),
      versions: [...this.#versions.values()],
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

/** @param sizeOf - A counter that shows whether a series has begun again, which is then skipped once. */
function addIncreases<Count extends Series>(
  totals: Map<string, Count>,
  before: readonly Count[] = [],
  after: readonly Count[] = [],
  sizeOf: (count: Count) => number,
): void {
  const earlier = new Map(before.map((count) => [count.id, count]))
  for (const count of after) {
    const increase = deltaOf(count, earlier.get(count.id))
    const total = totals.get(count.id)
    if (sizeOf(increase) >= 0) totals.set(count.id, total ? addCounts(total, increase) : increase)
  }
}
