import type { Clock } from '../../../mesh/base/clock.ts'

/**
 * When a peer was last heard, for whoever judges now and then whether it lives. Every word counts: a
 * PING or PONG may wait long behind others. No clock is read for each of them.
 */
export class LastHeard {
  readonly #clock: Clock
  /** The last `note` that found that it had spoken. */
  atMs: number
  /** Since the last `note`. */
  hasSpoken = false

  constructor(clock: Clock) {
    this.#clock = clock
    this.atMs = clock.monotonicMs()
  }

  note(): void {
    if (this.hasSpoken) this.atMs = this.#clock.monotonicMs()
    this.hasSpoken = false
  }
}
