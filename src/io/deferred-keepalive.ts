import type { Clock } from '../../mesh/base/clock.ts'
import type { Conn } from './loop.ts'

const settledMs = 1000

/**
 * Connections that were just made. Most are over before anybody has to ask whether their other
 * side is still there: who lasts is told, within the next second, and costs the kernel its timer.
 */
export class DeferredKeepalive {
  readonly #clock: Clock
  readonly #onSettled: (conn: Conn) => void
  #conns: Conn[] = []

  constructor(clock: Clock, onSettled: (conn: Conn) => void) {
    this.#clock = clock
    this.#onSettled = onSettled
  }

  add(conn: Conn): void {
    if (this.#conns.push(conn) === 1) this.#clock.after(settledMs, () => this.#settle())
  }

  #settle(): void {
    const conns = this.#conns
    this.#conns = []
    for (const conn of conns) this.#onSettled(conn)
  }
}
