import type { Clock } from '#mesh/base/clock.ts'
import type { FallbackPorts } from '#wire/tables/network-table.ts'

/** How long the ports stay closed after the edge has left Traefik, because Traefik stops later. */
const lingerMs = 60_000

/** Tracks which ports of a Swarm's Traefik this node keeps closed to outsiders. */
export class ClosedFallbackPorts {
  readonly #clock: Clock
  readonly #onReopened: () => void
  #current: FallbackPorts | undefined
  #cancelReopen: (() => void) | null = null

  constructor(clock: Clock, onReopened: () => void) {
    this.#clock = clock
    this.#onReopened = onReopened
  }

  get current(): FallbackPorts | undefined {
    return this.#current
  }

  /** Takes the ports of a new network table. They close at once, and reopen after a delay. */
  follow(wanted: FallbackPorts | undefined): void {
    if (wanted !== undefined) {
      this.cancelReopen()
      this.#current = wanted
    } else if (this.#current !== undefined) {
      this.#cancelReopen ??= this.#clock.after(lingerMs, () => {
        this.#current = undefined
        this.#onReopened()
      })
    }
  }

  cancelReopen(): void {
    this.#cancelReopen?.()
    this.#cancelReopen = null
  }
}
