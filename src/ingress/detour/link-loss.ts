// Finds the ways that lose many packets. A PING counts as lost if its PONG is late and TCP has seen a
// loss. An overloaded node is late too, but its kernel still acknowledges everything.
import { backoffMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'

/**
 * How much slower than the fastest PONG a PONG must be to count as late. TCP needs at least 200 ms
 * to repeat a single segment (`TCP_RTO_MIN`).
 */
const lateByMs = 150
/**
 * How many of the latest PINGs must be lost for the loss to count as heavy. With 30 % loss in both
 * directions, half of all PINGs are lost. With 5 %, this is rarely reached.
 */
const heavyLoss = { lost: 4, of: 10 }
/**
 * The number of PINGs that a way on trial must carry without a loss. A way that loses 30 % in one
 * direction passes a trial of this length once in 1,250 times.
 */
export const trialPings = 20
const initialPauseMs = 10_000
const maxPauseMs = 300_000

/** Judges the PONGs of one connection. */
export class PongTimes {
  count = 0
  #fastestMs = Number.POSITIVE_INFINITY
  #losses = 0
  readonly #countLosses: () => number

  /**
   * Creates the judge for a new connection.
   *
   * @param countLosses - See `SecureChannel.countLosses`. It is called only for a late PONG.
   */
  constructor(countLosses: () => number) {
    this.#countLosses = countLosses
  }

  /**
   * Classifies a PONG by its round trip. A late PONG counts as lost if TCP has seen a new loss. The
   * first PONG also waits for the end of the peer's handshake, so it is never late.
   */
  judge(roundTripMs: number): 'timely' | 'late' | 'lost' {
    if (++this.count === 1) return 'timely'
    this.#fastestMs = Math.min(this.#fastestMs, roundTripMs)
    if (roundTripMs < this.#fastestMs + lateByMs) return 'timely'
    const before = this.#losses
    this.#losses = this.#countLosses()
    return this.#losses > before ? 'lost' : 'late'
  }
}

/**
 * The recent loss on the current way to one peer. After a loss, another way replaces it only if a trial of
 * `trialPings` shows none. Each failed trial and each move lengthens the pause before the next trial.
 */
export class LinkLoss {
  /**
   * Whether a new way must pass a trial before it replaces the current way. A loss sets it, until
   * the direct way is in use and has no recent loss.
   */
  needsTrial = false
  readonly #clock: Clock
  #history: boolean[] = []
  #pauses = 0
  #pausedUntilMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isHeavy(): boolean {
    return this.#history.filter(Boolean).length >= heavyLoss.lost
  }

  get isPaused(): boolean {
    return this.#clock.monotonicMs() < this.#pausedUntilMs
  }

  /** Records a PONG on the current way. */
  record(isLost: boolean, isDirect: boolean): void {
    if (!isLost && !this.needsTrial) return
    this.#history = [...this.#history.slice(1 - heavyLoss.of), isLost]
    this.needsTrial = !isDirect || this.#history.includes(true)
  }

  onWayChanged(): void {
    if (this.isHeavy) this.pause()
    this.#history = []
  }

  pause(): void {
    const nowMs = this.#clock.monotonicMs()
    if (nowMs > this.#pausedUntilMs + maxPauseMs) this.#pauses = 0
    this.#pausedUntilMs = nowMs + backoffMs(this.#pauses++, initialPauseMs, maxPauseMs)
  }
}
