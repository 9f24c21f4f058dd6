import type { HttpCount } from '#wire/ingress-counts.ts'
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
  /** Responses by the first digit of the status: 1xx at index 1, 5xx and above at index 5. */
  readonly statusClasses = new Float64Array(6)
  /**
   * A histogram of the latencies, with one bucket for each of `latencyBoundsMs` and one for the
   * rest. The buckets are not cumulative.
   */
  readonly latencies = new Float64Array(latencyBoundsMs.length + 1)
  /** The number of failures of each kind, in the order of `failureKinds`. */
  readonly failures = new Float64Array(failureKinds.length)

  recordResponse(status: number, latencyMs: number): void {
    const at = Math.min(5, Math.floor(status / 100))
    this.statusClasses[at] = (this.statusClasses[at] ?? 0) + 1
    this.latencySumMs += latencyMs
    let bucket = 0
    while (bucket < latencyBoundsMs.length && latencyMs > (latencyBoundsMs[bucket] ?? 0)) bucket++
    this.latencies[bucket] = (this.latencies[bucket] ?? 0) + 1
  }

  /** Counts a request whose client has left before any response. */
  recordNoResponse(): void {
    this.statusClasses[0] = (this.statusClasses[0] ?? 0) + 1
  }

  recordFailure(kind: FailureKind): void {
    const at = failureKinds.indexOf(kind)
    this.failures[at] = (this.failures[at] ?? 0) + 1
  }

  /** Returns a copy that can be sent to another thread. */
  snapshot(): HttpCount {
    const { requests, inFlight, retries, ejections, latencySumMs } = this
    return {
      requests,
      inFlight,
      retries,
      ejections,
      latencySumMs,
      statusClasses: [...this.statusClasses],
      latencies: [...this.latencies],
      failures: [...this.failures],
    }
  }
}
