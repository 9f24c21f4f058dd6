import type { Clock } from './clock.ts'

/** Longest time by which a timer can be late if the clock's factor falls while the timer waits. */
const maxLateMs = 2000

/**
 * A clock whose durations are `factor` times as long as those of `clock`. Its wall-clock time is unchanged.
 *
 * It applies Lifeguard's local health multiplier to all that waits for another node. While the cluster
 * responds late, every timeout, retry and poll then slows down with it, so that no work is discarded
 * and repeated with the CPU time that the next attempt lacks.
 */
export class DilatedClock implements Clock {
  readonly #clock: Clock
  #factor = 1
  /** The times of both clocks at the last change of the factor. */
  #changedAt = { realMs: 0, ownMs: 0 }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * How many times longer durations are than on the underlying clock, at least 1. A change also
   * applies to the rest of each timer that is running.
   */
  get factor(): number {
    return this.#factor
  }

  set factor(factor: number) {
    if (factor === this.#factor) return
    this.#changedAt = { ownMs: this.monotonicMs(), realMs: this.#clock.monotonicMs() }
    this.#factor = factor
  }

  nowMs(): number {
    return this.#clock.nowMs()
  }

  monotonicMs(): number {
    const { realMs, ownMs } = this.#changedAt
    return ownMs + (this.#clock.monotonicMs() - realMs) / this.#factor
  }

  after(delayMs: number, action: () => void): () => void {
    const dueMs = this.monotonicMs() + delayMs
    let cancel: () => void
    const wait = (leftMs: number): void => {
      const changedAt = this.#changedAt
      const stepMs = Math.min(leftMs * this.#factor, leftMs + maxLateMs)
      const isLast = stepMs === leftMs * this.#factor
      cancel = this.#clock.after(stepMs, () => {
        const restMs = isLast && changedAt === this.#changedAt ? 0 : dueMs - this.monotonicMs()
        if (restMs > 0) wait(restMs)
        else action()
      })
    }
    wait(delayMs)
    return () => cancel()
  }

  every(periodMs: number, action: () => void): () => void {
    let periods = 0
    return this.#clock.every(periodMs, () => {
      if (++periods < this.#factor) return
      periods = 0
      action()
    })
  }
}
