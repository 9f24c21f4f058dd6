import type { HostPort } from '#mesh/base/host-port.ts'
import { exhaustionAdvice, exhaustionByErrno } from './resource-exhaustion.ts'

/** Why an address cannot be bound, and what an operator can do about it. */
export interface BindExplanation {
  readonly reason: string
  readonly remedy: string
}

/** Linux's default of `net.ipv4.ip_unprivileged_port_start`. */
const firstUnprivilegedPort = 1024

/**
 * Explains an error of socket(2), bind(2) or listen(2). `host` is only shown, and may list several
 * addresses.
 *
 * @param code - The errno name, such as `EACCES`.
 */
export function explainBindError(code: string, { host, port }: HostPort): BindExplanation {
  if (code === 'EACCES' && port < firstUnprivilegedPort) {
    return {
      reason: `permission denied (EACCES): ports below ${firstUnprivilegedPort} are privileged`,
      remedy:
        'run meshd as root or with CAP_NET_BIND_SERVICE, or lower sysctl net.ipv4.ip_unprivileged_port_start',
    }
  }
  switch (code) {
    case 'EADDRINUSE':
      return {
        reason: `another program listens at ${host}`,
        remedy: 'find it with `ss -lntup` and stop it, or choose another port or address',
      }
    case 'EACCES':
    case 'EPERM':
      return {
        reason: `permission denied (${code}) at ${host}`,
        remedy:
          "check SELinux, AppArmor, systemd's SocketBindDeny= and sysctl net.ipv4.ip_unprivileged_port_start",
      }
    case 'EADDRNOTAVAIL':
      return {
        reason: `the node does not have ${host}`,
        remedy: 'add the address to an interface, or choose one that `ip addr` lists',
      }
    case 'EAFNOSUPPORT':
    case 'EPROTONOSUPPORT':
      return {
        reason: `the address family of ${host} is not available (${code})`,
        remedy: "enable IPv6 (kernel, systemd's RestrictAddressFamilies=), or choose IPv4",
      }
  }
  const resource = exhaustionByErrno[code]
  if (resource === undefined) {
    return { reason: `cannot bind ${host} (${code})`, remedy: 'see `man 2 bind` for this error' }
  }
  return { reason: exhaustionAdvice[resource].reason, remedy: exhaustionAdvice[resource].try }
}
