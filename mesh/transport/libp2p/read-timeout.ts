// Detects dead libp2p connections. TCP alone takes minutes to notice that the peer's machine or the
// network path is gone, and meanwhile the node would neither redial nor report the loss.

import type { Socket } from 'node:net'
import type { Clock } from '../../base/clock.ts'

const checkMs = 1000
/** A connection that has sent something gets a ping after this long without a byte from the peer. */
const pingAfterMs = 5000
/**
 * Silence after which a connection that has sent nothing gets a ping. The ping also keeps the
 * mapping of a NAT router alive.
 */
const idlePingAfterMs = 60_000
/**
 * How long the peer has to answer a ping. Any byte counts, so a busy peer that is slow to reply
 * keeps its connection.
 */
const pingTimeoutMs = 7000

interface WatchedConnection {
  readonly ping: () => void
  bytesRead: number
  /** How many bytes the socket had written when the peer was last heard. */
  bytesWritten: number
  silentMs: number
  /** The time since the first write, or else the first ping, that no byte from the peer has followed. */
  unansweredMs: number
  isPinged: boolean
}

/**
 * Destroys a socket that has received nothing for 12 s after a write, or that does not answer the ping
 * of an idle connection. Pings only where an answer is missing keep a node's cost nearly independent of
 * the number of its peers. It counts checks and not time, so a pause of this process does not count.
 */
export class ReadTimeouts {
  readonly #clock: Clock
  readonly #watched = new Map<Socket, WatchedConnection>()
  #cancelChecks: (() => void) | null = null

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Watches `socket` until it closes. `ping` must make the peer send something. */
  add(socket: Socket, ping: () => void): void {
    if (socket.destroyed) return
    const counts = { bytesRead: -1, bytesWritten: 0, silentMs: 0, unansweredMs: 0 }
    this.#watched.set(socket, { ...counts, ping, isPinged: false })
    this.#cancelChecks ??= this.#clock.every(checkMs, () => {
      for (const [each, watched] of this.#watched) check(each, watched)
    })
    socket.once('close', () => {
      this.#watched.delete(socket)
      if (this.#watched.size > 0) return
      this.#cancelChecks?.()
      this.#cancelChecks = null
    })
  }
}

function check(socket: Socket, watched: WatchedConnection): void {
  const { bytesRead, bytesWritten } = socket
  if (bytesRead !== watched.bytesRead) {
    // A write of the same period is probably a reply, which needs no answer.
    Object.assign(watched, {
      bytesRead,
      bytesWritten,
      silentMs: 0,
      unansweredMs: 0,
      isPinged: false,
    })
    return
  }

  watched.silentMs += checkMs
  if (watched.isPinged || bytesWritten !== watched.bytesWritten) watched.unansweredMs += checkMs
  const isPingDue = watched.unansweredMs >= pingAfterMs || watched.silentMs >= idlePingAfterMs
  if (watched.unansweredMs >= pingAfterMs + pingTimeoutMs) {
    socket.destroy(new Error('read timeout'))
  } else if (isPingDue && !watched.isPinged) {
    watched.isPinged = true
    watched.ping()
  }
}
