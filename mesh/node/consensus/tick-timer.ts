import type { Clock } from '../../base/clock.ts'

export const tickMs = 100

/**
 * How many ticks one run of the timer counts for.
 *
 * - `active`: the log or the leadership has changed in the last second, or a request waits.
 * - `leading`: an idle leader sends half as many heartbeats. Two still fit in the shortest election
 *   timeout.
 * - `following`: each heartbeat restarts the timer of an idle follower, so it runs only if one is
 *   late. The period is below the election timeout, so after a pause of this process the waiting
 *   heartbeats are read in time.
 * - `alone`: an idle leader without peers has no timer.
 */
const ticksOf = { active: 1, leading: 2, following: 3, alone: 0 } as const

export type TickPace = keyof typeof ticksOf

/** The timer of Raft's logical clock. It wakes an idle manager as rarely as the protocol allows. */
export class TickTimer {
  readonly #clock: Clock
  readonly #onTicks: (count: number) => void
  #pace: TickPace = 'alone'
  #cancel = (): void => {}
  #isStopped = false

  constructor(clock: Clock, onTicks: (count: number) => void) {
    this.#clock = clock
    this.#onTicks = onTicks
  }

  get pace(): TickPace {
    return this.#pace
  }

  /**
   * Sets how often the timer runs. A new pace restarts the timer, and so does each call with
   * `following`.
   */
  set(pace: TickPace): void {
    if (this.#isStopped || (pace === this.#pace && pace !== 'following')) return
    this.#pace = pace
    this.#cancel()
    const count = ticksOf[pace]
    if (count > 0) this.#cancel = this.#clock.every(count * tickMs, () => this.#onTicks(count))
  }

  stop(): void {
    this.set('alone')
    this.#isStopped = true
  }
}
