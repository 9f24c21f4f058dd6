import type { Fifo } from '#mesh/base/fifo.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { clusterKeepAlive, type KeepAlive } from '../kernel/sockets.ts'
import type { Conn } from './loop.ts'

// Work that both loops postpone: actions for the end of an iteration, and enabling TCP keepalive.

/**
 * Runs the actions that are queued now, in order. Actions that they queue wait for the next call.
 */
export function runDeferred(actions: Fifo<() => void>): void {
  for (let left = actions.length; left > 0; left--) actions.shift()()
}

const keepaliveDelayMs = 1000

/**
 * Enables TCP keepalive up to 1 s after a connection is made. Most connections are over by then,
 * and skip the `setsockopt` calls and the kernel's timer.
 */
export class DeferredKeepalive {
  readonly #clock: Clock
  readonly #enable: (conn: Conn, probes: KeepAlive) => void
  readonly #conns: Conn[] = []
  /** The keepalive settings for the connection at the same index of `#conns`. */
  readonly #probes: KeepAlive[] = []

  constructor(clock: Clock, enable: (conn: Conn, probes: KeepAlive) => void) {
    this.#clock = clock
    this.#enable = enable
  }

  /**
   * Schedules keepalive to be enabled on a connection. A later call for the same connection
   * overrides the earlier settings.
   */
  add(conn: Conn, probes: KeepAlive = clusterKeepAlive): void {
    this.#probes.push(probes)
    if (this.#conns.push(conn) === 1) this.#clock.after(keepaliveDelayMs, () => this.#enableAll())
  }

  #enableAll(): void {
    const probes = this.#probes.splice(0)
    this.#conns.splice(0).forEach((conn, at) => this.#enable(conn, probes[at] ?? clusterKeepAlive))
  }
}
