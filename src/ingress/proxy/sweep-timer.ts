import type { Clock } from '#mesh/base/clock.ts'
import { Poller } from '#mesh/base/poller.ts'

/** The resolution of all HTTP timeouts. */
const periodMs = 100
/** The period while nothing is due soon, so that an open browser tab rarely wakes the worker. */
const idlePeriodMs = 1000

/**
 * Times the sweeps that apply a worker's HTTP timeouts. One periodic sweep is cheaper than a timer
 * per connection. Sweeps are a second apart, unless `wake` asks for the next sweep sooner.
 */
export class SweepTimer {
  readonly #clock: Clock
  readonly #sweep: () => void
  #poller: Poller | null = null

  constructor(clock: Clock, sweep: () => void) {
    this.#clock = clock
    this.#sweep = sweep
  }

  start(): void {
    this.#poller ??= new Poller(this.#clock, { periodMs, idlePeriodMs, check: this.#check })
  }

  /** Makes the next sweep come within 100 ms. A sweep may call this too. */
  wake(): void {
    this.#poller?.wake()
  }

  /** Calls `wake` if the idle period could miss a deadline. Call it whenever a deadline is set. */
  wakeFor(deadlineMs: number, nowMs: number): void {
    if (deadlineMs < nowMs + idlePeriodMs) this.wake()
  }

  stop(): void {
    this.#poller?.stop()
    this.#poller = null
  }

  readonly #check = (): boolean => {
    this.#sweep()
    return false
  }
}
