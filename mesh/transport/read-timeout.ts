import type { Socket } from 'node:net'
import type { Clock } from '../base/clock.ts'

/** At least this often either end of a connection says something. */
export const pingEveryMs = 5000
const checkMs = 1000
/** Two pings and a little more. */
const patienceChecks = 12

/**
 * Ends a connection over which nothing comes any more: its peer's machine is gone, or the way there.
 * One that is merely slow to answer stays. Counted in checks, not in time: who stands still itself
 * hears nobody.
 */
export function endWhenSilent(socket: Socket, clock: Clock): void {
  let heardBytes = socket.bytesRead
  let silentChecks = 0
  const stop = clock.every(checkMs, () => {
    silentChecks = socket.bytesRead === heardBytes ? silentChecks + 1 : 0
    heardBytes = socket.bytesRead
    if (silentChecks >= patienceChecks) socket.destroy(new Error('the peer fell silent'))
  })
  socket.once('close', stop)
}
