import { runProgram } from './run-program.ts'

const timeoutMs = 30_000

/**
 * Reports to systemd that the service is ready (`Type=notify`, sd_notify(3)), which ends
 * `systemctl start`. It does nothing in a process that systemd did not start.
 *
 * Node has no unix datagram sockets, so `systemd-notify` sends the message. If that fails, systemd
 * reports a start timeout.
 */
export function notifyReady(): void {
  const { NOTIFY_SOCKET } = process.env
  if (NOTIFY_SOCKET === undefined) return
  void runProgram('systemd-notify', ['--ready'], {
    isBrief: true,
    env: { NOTIFY_SOCKET },
    timeoutMs,
  })
}
