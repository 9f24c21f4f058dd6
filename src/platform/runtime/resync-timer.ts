import type { Clock } from '#mesh/base/clock.ts'

const maxPeriodMs = 300_000

/**
 * Calls an action periodically, as the safety net of a loop that follows events. An event is most
 * likely lost among other events, so the period is short after each `reset`, and doubles up to five
 * minutes while nothing happens.
 */
export class ResyncTimer implements Disposable {
  readonly #clock: Clock
  readonly #minPeriodMs: number
  readonly #action: () => void
  /** The length of the period that follows the current one. */
  #nextPeriodMs = 0
  #dueAtMs = Infinity
  #cancel = (): void => {}
  #isClosed = false

  /** Starts the timer. The first call of `action` comes after `minPeriodMs`. */
  constructor(clock: Clock, minPeriodMs: number, action: () => void) {
    this.#clock = clock
    this.#minPeriodMs = minPeriodMs
    this.#action = action
    this.reset()
  }

  /** Brings the next call within the shortest period. It never delays a call. */
  reset(): void {
    this.#nextPeriodMs = this.#minPeriodMs
    if (this.#dueAtMs > this.#clock.monotonicMs() + this.#minPeriodMs) this.#arm(this.#minPeriodMs)
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    this.#cancel()
  }

  #arm(periodMs: number): void {
    if (this.#isClosed) return
    this.#cancel()
    this.#dueAtMs = this.#clock.monotonicMs() + periodMs
    this.#cancel = this.#clock.after(periodMs, () => {
      this.#arm(this.#nextPeriodMs)
      this.#nextPeriodMs = Math.min(2 * this.#nextPeriodMs, maxPeriodMs)
      this.#action()
    })
  }
}
