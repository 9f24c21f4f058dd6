import type { Clock } from '#mesh/base/clock.ts'

const periodMs = 1000
/**
 * How late the timer may be before the delay counts as a pause. A shorter delay shows only a busy
 * process.
 */
const toleranceMs = 250

/** Adds up the time in which this process did not run. It needs a timer while it measures. */
export class PauseMeter implements Disposable {
  readonly #clock: Clock
  #cancel: (() => void) | null = null
  #seenAtMs = 0
  #pausedMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Starts or stops the measurement. */
  setMeasuring(isMeasuring: boolean): void {
    if (isMeasuring === (this.#cancel !== null)) return
    this.#cancel?.()
    this.#seenAtMs = this.#clock.monotonicMs()
    this.#cancel = isMeasuring ? this.#clock.every(periodMs, () => this.#look()) : null
  }

  /**
   * Returns the milliseconds paused since the last call, and resets the sum. Each pause counts less
   * one second, and a pause that has just ended is included.
   */
  take(): number {
    if (this.#cancel !== null) this.#look()
    const pausedMs = this.#pausedMs
    this.#pausedMs = 0
    return pausedMs
  }

  [Symbol.dispose](): void {
    this.setMeasuring(false)
  }

  #look(): void {
    const nowMs = this.#clock.monotonicMs()
    const lateMs = nowMs - this.#seenAtMs - periodMs
    if (lateMs > toleranceMs) this.#pausedMs += lateMs
    this.#seenAtMs = nowMs
  }
}
