// What the daemon tells systemd and asks of it. All of it does nothing in a process that systemd did not start.
import { runProgram } from './run-program.ts'

const timeoutMs = 30_000
const stateTimeoutMs = 5_000

/**
 * Sends a message of sd_notify(3). Node has no unix datagram sockets, so `systemd-notify` sends it. If
 * that fails, systemd reports a timeout.
 */
async function notify(message: string): Promise<void> {
  const { NOTIFY_SOCKET } = process.env
  if (NOTIFY_SOCKET === undefined) return
  await runProgram('systemd-notify', [message], {
    isBrief: true,
    env: { NOTIFY_SOCKET },
    timeoutMs,
  })
}

/** Reports that the service is ready (`Type=notify`), which ends `systemctl start`. */
export const notifyReady = (): void => void notify('--ready')

/** Asks for this much more time to stop, also beyond the unit's `TimeoutStopSec`. */
export const extendStopTimeout = (ms: number): Promise<void> =>
  notify(`EXTEND_TIMEOUT_USEC=${Math.ceil(ms) * 1000}`)

/** Whether systemd is rebooting the machine or powering it off. */
export async function isMachineStopping(): Promise<boolean> {
  if (process.env['NOTIFY_SOCKET'] === undefined) return false
  const options = { isBrief: true, timeoutMs: stateTimeoutMs }
  const { output } = await runProgram('systemctl', ['is-system-running'], options)
  return String(output).trim() === 'stopping'
}
