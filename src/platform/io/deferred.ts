import type { Fifo } from '#mesh/base/fifo.ts'
import type { Clock } from '#mesh/base/clock.ts'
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
  readonly #enable: (conn: Conn) => void
  readonly #conns: Conn[] = []

  constructor(clock: Clock, enable: (conn: Conn) => void) {
    this.#clock = clock
    this.#enable = enable
  }

  add(conn: Conn): void {
    if (this.#conns.push(conn) === 1) this.#clock.after(keepaliveDelayMs, () => this.#enableAll())
  }

  #enableAll(): void {
    for (const conn of this.#conns.splice(0)) this.#enable(conn)
  }
}
