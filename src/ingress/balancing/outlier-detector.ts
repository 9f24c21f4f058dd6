import { backoffMs } from '#mesh/base/backoff.ts'

/**
 * The kinds of failure that count towards the ejection of a host.
 *
 * - `refusal`: the connection attempt failed.
 * - `loss`: the response was missing or incomplete.
 * - `error`: the status was a server error. One client's request can cause that, so more are
 *   needed.
 */
export type HostFailure = 'refusal' | 'loss' | 'error'

/** Consecutive failures of any kind that eject a host. The latest failure selects the threshold. */
const failuresToEject: Readonly<Record<HostFailure, number>> = { refusal: 1, loss: 3, error: 5 }
const initialEjectionMs = 1000
const maxEjectionMs = 30_000

/**
 * Whether a status counts against the host. 501 and 505 do not, because they describe the request.
 */
export const isServerError = (status: number): boolean =>
  status === 500 || (status >= 502 && status <= 504)

/**
 * Passive health checking of one upstream host, like Envoy's outlier detection. Consecutive
 * failures eject the host for a time that doubles with each ejection. After that time one request
 * probes the host, and it stays ejected for other requests until the probe has a result.
 */
export class OutlierDetector {
  #consecutiveFailures = 0
  #ejections = 0
  #ejectedUntilMs = 0
  #isProbing = false
  #lastFailure: HostFailure | null = null

  /** Whether the host is not ejected, or is due for a probe. */
  isAvailable(nowMs: number): boolean {
    return this.#ejections === 0 || (nowMs >= this.#ejectedUntilMs && !this.#isProbing)
  }

  /** Returns the kind of failure for which the host is ejected, or null if it is available. */
  ejectionAt(nowMs: number): HostFailure | null {
    return this.isAvailable(nowMs) ? null : this.#lastFailure
  }

  /**
   * Records that a request was assigned to the host. After an ejection, that request is the probe.
   */
  recordAttempt(): void {
    if (this.#ejections > 0) this.#isProbing = true
  }

  recordSuccess(): void {
    this.#consecutiveFailures = 0
    this.#ejections = 0
    this.#isProbing = false
  }

  /** Records that a request ended without a result, so that another one can probe. */
  recordCancel(): void {
    this.#isProbing = false
  }

  /** Returns true if this failure ejects the host. */
  recordFailure(nowMs: number, failure: HostFailure): boolean {
    this.#consecutiveFailures += 1
    this.#lastFailure = failure
    const wasProbe = this.#isProbing
    this.#isProbing = false
    if (!wasProbe && this.#consecutiveFailures < failuresToEject[failure]) return false
    // Failures of requests that were in flight at the ejection do not extend it.
    if (nowMs < this.#ejectedUntilMs) return false
    this.#ejectedUntilMs = nowMs + backoffMs(this.#ejections, initialEjectionMs, maxEjectionMs)
    this.#ejections += 1
    return true
  }
}
