import type { Clock } from '#mesh/base/clock.ts'
import { IndexedSet, type Indexed } from './indexed-set.ts'

/** A connection or flow that `IdleTimeout` can watch. */
export interface IdleTracked extends Indexed {
  /** Called once per tick. Returns the number of consecutive ticks without activity, up to now. */
  countIdleTicks(): number
}

/**
 * How many times the members are checked during one idle timeout. More ticks would detect an idle
 * member sooner after its timeout.
 */
const ticksPerTimeout = 4

/**
 * Reports members that have been idle for `idleMs`, at most a quarter late, using a single timer.
 */
export class IdleTimeout<T extends IdleTracked> extends IndexedSet<T> {
  readonly #clock: Clock
  readonly #onIdle: (member: T) => void
  #idleMs: number
  #cancelTimer: () => void

  /** @param idleMs - 0 switches the timeout off. */
  constructor(clock: Clock, idleMs: number, onIdle: (member: T) => void) {
    super()
    this.#clock = clock
    this.#onIdle = onIdle
    this.#idleMs = idleMs
    this.#cancelTimer = this.#startTimer()
  }

  /** Restarts the timer. Idle ticks that members have already accumulated still count. */
  setIdleMs(idleMs: number): void {
    if (idleMs === this.#idleMs) return
    this.#idleMs = idleMs
    this.#cancelTimer()
    this.#cancelTimer = this.#startTimer()
  }

  stop(): void {
    this.#cancelTimer()
  }

  #startTimer(): () => void {
    if (this.#idleMs === 0) return () => {}
    return this.#clock.every(this.#idleMs / ticksPerTimeout, () => this.#tick())
  }

  #tick(): void {
    for (const member of this) if (member.countIdleTicks() >= ticksPerTimeout) this.#onIdle(member)
  }
}
