import type { Clock } from '#mesh/base/clock.ts'

/** Largest step of the wall clock that counts as time that has passed. */
const maxClockStepMs = 5_000

/** Notices that the wall clock was set, by comparing it with the monotonic clock. */
export class ClockStepMeter {
  readonly #clock: Clock
  /** The wall clock minus the monotonic clock, at the last call. */
  #offsetMs: number | null = null

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the step since the last call: negative if the clock was set back, and 0 if it is small. */
  take(nowMs: number): number {
    const offsetMs = nowMs - this.#clock.monotonicMs()
    const stepMs = Math.round(offsetMs - (this.#offsetMs ?? offsetMs))
    this.#offsetMs = offsetMs
    return Math.abs(stepMs) > maxClockStepMs ? stepMs : 0
  }
}
