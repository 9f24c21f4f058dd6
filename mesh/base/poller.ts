import type { Clock } from './clock.ts'

export interface PollerOptions {
  /** The period while there is something to wait for. */
  readonly periodMs: number
  /**
   * The period while there is nothing to wait for, as a safety net. By default no timer runs then.
   */
  readonly idlePeriodMs?: number
  /** Returns whether there is still something to wait for. */
  readonly check: () => boolean
}

/**
 * Repeats a check while it waits for something, so that an idle process does not wake for it. The
 * first check comes after one period.
 */
export class Poller {
  readonly #clock: Clock
  readonly #options: PollerOptions
  #periodMs = Infinity
  #cancel = (): void => {}
  #isWoken = false
  #isStopped = false

  constructor(clock: Clock, options: PollerOptions) {
    this.#clock = clock
    this.#options = options
    this.wake()
  }

  /** Checks again within one period. Call it on each event that may give the check work. */
  wake(): void {
    this.#isWoken = true
    this.#setPeriod(this.#options.periodMs)
  }

  stop(): void {
    this.#setPeriod(Infinity)
    this.#isStopped = true
  }

  #check(): void {
    const { periodMs, idlePeriodMs = Infinity, check } = this.#options
    this.#isWoken = false
    this.#setPeriod(check() || this.#isWoken ? periodMs : idlePeriodMs)
  }

  #setPeriod(periodMs: number): void {
    if (periodMs === this.#periodMs || this.#isStopped) return
    this.#periodMs = periodMs
    this.#cancel()
    if (periodMs < Infinity) this.#cancel = this.#clock.every(periodMs, () => this.#check())
  }
}
