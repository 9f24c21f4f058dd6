import { othersId } from '#wire/ingress-series.ts'
import {
  addCounts,
  zeroGauges,
  deltaOf,
  hasOpenWork,
  type Series,
} from '#model/stats/sum-counts.ts'

/**
 * Limits the number of metric series. The first `limit` ids keep their own series, and an id's slot
 * is freed when it disappears. The increments of all other ids are summed under `othersId`, so that
 * sum never decreases, like any counter.
 */
export class CardinalityLimiter<Count extends Series> {
  readonly #limit: number
  readonly #named = new Set<string>()
  /** The series without a slot, as they were at the previous call. */
  #unnamed = new Map<string, Count>()
  #othersTotal: Count | null = null

  constructor(limit: number) {
    this.#limit = limit
  }

  /**
   * Takes the current totals of all series, and returns at most `limit` of them plus the sum of the
   * rest.
   */
  apply(counts: readonly Count[]): Count[] {
    const present = new Set(counts.map(({ id }) => id))
    for (const id of this.#named) if (!present.has(id)) this.#named.delete(id)
    const unnamed = new Map<string, Count>()
    let total = this.#othersTotal === null ? null : zeroGauges(this.#othersTotal)
    for (const count of counts) {
      if (this.#named.size < this.#limit) this.#named.add(count.id)
      if (this.#named.has(count.id)) continue
      unnamed.set(count.id, count)
      const previous = this.#unnamed.get(count.id)
      if (count === previous && !hasOpenWork(count)) continue
      const growth = { ...deltaOf(count, previous), id: othersId }
      total = total === null ? growth : addCounts(total, growth)
    }
    this.#unnamed = unnamed
    this.#othersTotal = total
    const named = counts.filter(({ id }) => this.#named.has(id))
    return total === null ? named : [...named, total]
  }
}
