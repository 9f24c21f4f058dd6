// Detects dead libp2p connections. TCP alone takes minutes to notice that the peer's machine or the
// network path is gone, and meanwhile the node would neither redial nor report the loss.

import type { Socket } from 'node:net'
import { Watchdog, type Clock } from '../../base/clock.ts'

/** The period of yamux's keep-alive ping, which both ends send. */
export const keepAliveIntervalMs = 5000
const checkMs = 1000
/** Two missed pings and a margin. */
const readTimeoutMs = 12_000

/**
 * Destroys `socket` when it has received nothing for 12 s. A pause of this process does not count.
 *
 * Any byte resets the timeout, so a busy peer that is slow to reply keeps its connection. libp2p's
 * own connection monitor would close it.
 *
 * This adds a `data` listener, so the caller must attach its own in the same tick.
 */
export function setReadTimeout(socket: Socket, clock: Clock): void {
  const watchdog = new Watchdog(clock, checkMs, (silentMs) => {
    if (silentMs >= readTimeoutMs) socket.destroy(new Error('read timeout'))
  })
  socket.on('data', () => watchdog.feed())
  socket.once('close', () => watchdog[Symbol.dispose]())
}
