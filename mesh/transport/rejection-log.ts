import type { Clock } from '../base/clock.ts'
import type { Log } from '../base/log.ts'
import { LogThrottle } from '../base/rate-limit.ts'

/** The log fields of a connection that failed authentication or exceeded a limit. */
export interface RejectedConnection {
  readonly remoteAddress: string
  readonly reason: string
  readonly direction?: 'inbound' | 'outbound'
}

/**
 * Logs rejected connections on the control and libp2p ports. Each address and reason is logged once
 * a minute, because a rejected peer usually retries without end.
 */
export class RejectionLog {
  readonly #message: string
  readonly #log: Log
  readonly #throttle: LogThrottle

  constructor(message: string, deps: { readonly clock: Clock; readonly log: Log }) {
    this.#message = message
    this.#log = deps.log
    this.#throttle = new LogThrottle(deps.clock)
  }

  warn(rejected: RejectedConnection): void {
    if (!this.#throttle.shouldLog(`${rejected.remoteAddress} ${rejected.reason}`)) return
    this.#log.warn({ ...rejected }, this.#message)
  }
}
