import type { Clock } from '#mesh/base/clock.ts'
import { DownstreamSocket } from '#platform/io/socket-stream.ts'

const checkMs = 10_000
/**
 * Checks in a row without a new acknowledgement after which the peer counts as dead. Together they
 * take about as long as keepalive takes to end an idle connection.
 */
const maxStalledChecks = 2

/**
 * A socket that notices when its peer stops acknowledging, as after a new public address. Keepalive is off
 * while data or a FIN is in flight, and TCP retransmits for a quarter of an hour. `TCP_USER_TIMEOUT` would
 * also end a live reader that pauses. The timer runs only after a send, until all is acknowledged.
 */
export class WatchedSocket extends DownstreamSocket {
  #watch: { readonly clock: Clock; readonly onDead: () => void } | null = null
  #cancelCheck: (() => void) | null = null
  /** The acknowledged bytes at the last check, if that found segments in flight. */
  #stalledAtBytes: number | null = null
  #stalledChecks = 0

  /** Starts watching. Call `unwatch` when the socket is no longer used. */
  watch(clock: Clock, onDead: () => void): void {
    this.#watch = { clock, onDead }
  }

  unwatch(): void {
    this.#watch = null
    this.#cancelCheck?.()
  }

  override shutdown(): void {
    super.shutdown()
    this.#scheduleCheck()
  }

  protected override countSent(bytes: number): void {
    super.countSent(bytes)
    this.#scheduleCheck()
  }

  #scheduleCheck(): void {
    if (this.#watch === null) return
    this.#cancelCheck ??= this.#watch.clock.after(checkMs, () => this.#check())
  }

  #check(): void {
    this.#cancelCheck = null
    const isInFlight = (this.loop.congestionState(this.conn)?.unackedSegments ?? 0) > 0
    const bytes = isInFlight ? this.ackedBytes : null
    this.#stalledChecks = isInFlight && bytes === this.#stalledAtBytes ? this.#stalledChecks + 1 : 0
    this.#stalledAtBytes = bytes
    if (this.#stalledChecks >= maxStalledChecks) this.#watch?.onDead()
    else if (isInFlight || this.isBacklogged) this.#scheduleCheck()
  }
}
