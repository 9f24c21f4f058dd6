import { backoffMs } from './backoff.ts'
import type { Clock } from './clock.ts'

const maxFactor = 8
/**
 * Time without a further sign of slowness after which the time limits return to their usual length.
 */
const resetAfterMs = 60_000

/**
 * Lengthens the time limits for a peer that is slow but not gone, as TCP backs off its retransmission
 * timer (RFC 6298 §5.5). With fixed limits, an overloaded node would discard work that it has paid for,
 * and repeat it with the CPU time that the next attempt lacks.
 */
export class TimeoutBackoff {
  readonly #clock: Pick<Clock, 'monotonicMs'>
  #count = 0
  #resetAtMs = 0

  constructor(clock: Pick<Clock, 'monotonicMs'>) {
    this.#clock = clock
  }

  /** Returns `timeoutMs`, doubled for each recent `increase`, and at most eight times as long. */
  scale(timeoutMs: number): number {
    const count = this.#clock.monotonicMs() < this.#resetAtMs ? this.#count : 0
    return backoffMs(count, timeoutMs, maxFactor * timeoutMs)
  }

  /** Records that a time limit was too short. */
  increase(): void {
    const nowMs = this.#clock.monotonicMs()
    this.#count = nowMs < this.#resetAtMs ? this.#count + 1 : 1
    this.#resetAtMs = nowMs + resetAfterMs
  }
}
