import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { Random } from '#mesh/base/random.ts'

const initialProbeMs = 60_000
const maxProbeMs = 3_600_000

/**
 * Whether connections to one peer use small TCP segments. A handshake that connects and then times out
 * is the sign of a path that loses large packets (RFC 2923 §2.1), but also of an overloaded node. So the
 * full size is tried again, with back-off, once the timeouts have ended (RFC 4821 §7.3).
 */
export class SegmentSize {
  isSmall = false
  readonly #deps: { readonly clock: Clock; readonly random: Random }
  #probes = 0
  #probeAtMs = 0

  constructor(deps: { readonly clock: Clock; readonly random: Random }) {
    this.#deps = deps
  }

  /**
   * Switches to small segments after a handshake has timed out, and sets when to try the full size
   * again.
   */
  reduce(): void {
    const { clock, random } = this.#deps
    this.isSmall = true
    const delayMs = backoffMs(this.#probes, initialProbeMs, maxProbeMs)
    this.#probeAtMs = clock.monotonicMs() + jitterMs(delayMs, random)
  }

  /**
   * Returns to full segments, after a handshake with them has succeeded. Returns whether they were
   * small until now.
   */
  restore(): boolean {
    const wasSmall = this.isSmall
    this.isSmall = false
    this.#probes = 0
    return wasSmall
  }

  /** Returns whether to try the full size now. */
  takeProbe(): boolean {
    if (!this.isSmall || this.#deps.clock.monotonicMs() < this.#probeAtMs) return false
    this.#probes += 1
    this.reduce()
    return true
  }
}
