import { clientClosedRequest } from '#model/stats/client-left.ts'
import type { DownstreamCount } from '#wire/ingress-counts.ts'
import { failureKinds, latencyBoundsMs, type FailureKind } from '#wire/ingress-series.ts'

/** The request statistics of a route, a port, an upstream or a host. Recording does not allocate. */
export class HttpCounters {
  requests = 0
  inFlight = 0
  retries = 0
  ejections = 0
  latencySumMs = 0
  /** See `DownstreamCount`. Upstreams and hosts do not count it. */
  errors = 0
  /**
   * Responses by the first digit of the status: 1xx at index 1, 5xx and above at index 5. Index 0 has
   * the clients that left.
   */
  readonly statusClasses = new Float64Array(6)
  /**
   * A histogram of the latencies, with one bucket for each of `latencyBoundsMs` and one for the
   * rest. The buckets are not cumulative.
   */
  readonly latencies = new Float64Array(latencyBoundsMs.length + 1)
  /** The number of failures of each kind, in the order of `failureKinds`. */
  readonly failures = new Float64Array(failureKinds.length)
  /** The last snapshot. Null once one of the arrays has changed. */
  #snapshot: DownstreamCount | null = null

  recordResponse(status: number, latencyMs: number): void {
    this.#snapshot = null
    const at = status === clientClosedRequest ? 0 : Math.min(5, Math.floor(status / 100))
    this.statusClasses[at] = (this.statusClasses[at] ?? 0) + 1
    this.latencySumMs += latencyMs
    let bucket = 0
    while (bucket < latencyBoundsMs.length && latencyMs > (latencyBoundsMs[bucket] ?? 0)) bucket++
    this.latencies[bucket] = (this.latencies[bucket] ?? 0) + 1
  }

  recordFailure(kind: FailureKind): void {
    this.#snapshot = null
    const at = failureKinds.indexOf(kind)
    this.failures[at] = (this.failures[at] ?? 0) + 1
  }

  /** Returns a copy for another thread. It is the same object until a counter changes. */
  snapshot(id: string): DownstreamCount {
    if (this.#snapshot?.id === id && this.#hasScalarsOf(this.#snapshot)) return this.#snapshot

    const { requests, inFlight, retries, ejections, errors, latencySumMs } = this
    this.#snapshot = {
      id,
      requests,
      inFlight,
      retries,
      ejections,
      errors,
      latencySumMs,
      statusClasses: [...this.statusClasses],
      latencies: [...this.latencies],
      failures: [...this.failures],
    }
    return this.#snapshot
  }

  #hasScalarsOf(count: DownstreamCount): boolean {
    return (
      count.requests === this.requests &&
      count.inFlight === this.inFlight &&
      count.retries === this.retries &&
      count.ejections === this.ejections &&
      count.errors === this.errors
    )
  }
}
