import type { HostPort } from '#mesh/base/host-port.ts'
import type { Problem } from '#mesh/base/mesh-error.ts'
import { bindRemedies } from './remedies.ts'

/** Linux's default of `net.ipv4.ip_unprivileged_port_start`. */
const firstUnprivilegedPort = 1024

/**
 * Explains an error of socket(2), bind(2) or listen(2). `host` is only shown, and may list several
 * addresses.
 *
 * @param code - The errno name, such as `EACCES`.
 */
export function explainBindError(
  code: string,
  { host, port }: HostPort,
): Problem & { hint: string } {
  if (code === 'EACCES' && port < firstUnprivilegedPort) {
    const what = `permission denied (EACCES): ports below ${firstUnprivilegedPort} are privileged`
    return { what, hint: bindRemedies.allowLowPorts }
  }

  switch (code) {
    case 'EADDRINUSE':
      return { what: `another program listens at ${host}`, hint: bindRemedies.stopListener }
    case 'EACCES':
    case 'EPERM':
      return { what: `permission denied (${code}) at ${host}`, hint: bindRemedies.checkPolicies }
    case 'EADDRNOTAVAIL':
      return { what: `the node does not have ${host}`, hint: bindRemedies.addAddress }
    case 'EAFNOSUPPORT':
    case 'EPROTONOSUPPORT':
      return {
        what: `the address family of ${host} is not available (${code})`,
        hint: bindRemedies.enableIpv6,
      }
    case 'EMFILE':
    case 'ENFILE':
      return { what: 'too many files are open', hint: bindRemedies.raiseFileLimit }
    case 'ENOBUFS':
    case 'ENOMEM':
      return { what: 'the kernel has no memory for sockets', hint: bindRemedies.freeMemory }
    default:
      return { what: `cannot bind ${host} (${code})`, hint: bindRemedies.readManual }
  }
}
