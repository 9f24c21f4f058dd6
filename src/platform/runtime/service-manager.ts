import { execFile } from 'node:child_process'

const timeoutMs = 30_000

/**
 * Reports to systemd that the service is ready (`Type=notify`, sd_notify(3)), which ends
 * `systemctl start`. It does nothing in a process that systemd did not start.
 *
 * Node has no unix datagram sockets, so `systemd-notify` sends the message. If that fails, systemd
 * reports a start timeout.
 */
export function notifyReady(): void {
  if (process.env['NOTIFY_SOCKET'] === undefined) return
  execFile('systemd-notify', ['--ready'], { timeout: timeoutMs }, () => {})
}
