import type { Clock } from '#mesh/base/clock.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { waitPeriodMs } from '#wire/tables/route-table.ts'

interface Period {
  readonly generation: number
  /** Monotonic. */
  readonly endsAtMs: number
}

/**
 * Decides how long the callers of restarting services wait. As for visitors, the period belongs to the
 * outage, and each new task begins another. So a service that is dead for good refuses at once.
 */
export class RestartPeriods implements Disposable {
  readonly #clock: Clock
  readonly #onEnd: () => void
  /** The current or last period of each restarting service, by service id. */
  #periods = new Map<string, Period>()
  #cancelTimer = (): void => {}

  /** @param onEnd - Called when a period has ended. It must lead to a call of `update`. */
  constructor(clock: Clock, onEnd: () => void) {
    this.#clock = clock
    this.#onEnd = onEnd
  }

  /** Follows a table, and returns the ids of the services whose callers wait now. */
  update(networks: readonly OverlayNetwork[]): ReadonlySet<string> {
    const nowMs = this.#clock.monotonicMs()
    const before = this.#periods
    this.#periods = new Map()
    for (const { id, restart } of networks.flatMap(({ services }) => services)) {
      if (restart === undefined) continue
      const last = before.get(id)
      const goesOn = last !== undefined && restart.generation <= last.generation
      this.#periods.set(id, goesOn ? last : { ...restart, endsAtMs: nowMs + waitPeriodMs })
    }

    const current = [...this.#periods].filter(([, { endsAtMs }]) => nowMs < endsAtMs)
    this.#cancelTimer()
    if (current.length > 0) {
      const nextEndMs = Math.min(...current.map(([, { endsAtMs }]) => endsAtMs))
      this.#cancelTimer = this.#clock.after(nextEndMs - nowMs, this.#onEnd)
    }
    return new Set(current.map(([id]) => id))
  }

  [Symbol.dispose](): void {
    this.#cancelTimer()
  }
}
