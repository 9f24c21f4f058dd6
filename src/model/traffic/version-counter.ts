// Counts what became of the attempts that one version of a service got.
import { clientColumns, clientRowLength, latencyColumnOf } from './client-groups.ts'
import { emptyVersionCount, latencyBucketOf, type VersionCount } from './figures.ts'

/**
 * What became of one attempt to send a request or a connection to a task.
 *
 * - `ok`, `rejected`: a response without a failure, and one with 4xx or its equivalent.
 * - `redirected`: a response with 3xx, other than 304.
 * - `error`: a response with 5xx or its equivalent, or one that is broken.
 * - `accepted`, `refused`: a TCP connection, whose responses the ingress does not see.
 */
export type AttemptOutcome = 'ok' | 'redirected' | 'rejected' | 'error' | 'accepted' | 'refused'

/**
 * Accumulates the `VersionCount` of one version of a service. `row` is a result of `clientRowOf`,
 * or null for attempts that no test may leave out. `count` is a number of attempts.
 */
export class VersionCounter {
  readonly #totals: Record<keyof typeof clientColumns | 'refused', number> = emptyVersionCount('')
  readonly #latencies = [...emptyVersionCount('').latencies]
  readonly #clients = [...emptyVersionCount('').clients]

  /**
   * Counts attempts that have ended with `outcome`.
   *
   * @param latencyMs - The time to the headers of a response.
   */
  addOutcome(outcome: AttemptOutcome, row: number | null, latencyMs: number, count = 1): void {
    this.add('requests', row, count)
    if (outcome === 'accepted') return
    if (outcome === 'refused') this.#totals.refused += count
    if (outcome === 'error' || outcome === 'refused') return this.add('errors', row, count)
    if (outcome !== 'ok') this.add(outcome, row, count)
    const bucket = latencyBucketOf(latencyMs)
    this.#latencies[bucket] = (this.#latencies[bucket] ?? 0) + count
    this.#addToRow(row, latencyColumnOf(bucket), count)
  }

  add(field: keyof typeof clientColumns, row: number | null, count = 1): void {
    this.#totals[field] += count
    this.#addToRow(row, clientColumns[field], count)
  }

  snapshot(id: string): VersionCount {
    return { ...this.#totals, id, latencies: [...this.#latencies], clients: [...this.#clients] }
  }

  #addToRow(row: number | null, column: number, count: number): void {
    if (row === null) return
    const at = row * clientRowLength + column
    this.#clients[at] = (this.#clients[at] ?? 0) + count
  }
}
