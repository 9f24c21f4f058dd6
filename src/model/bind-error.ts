import type { HostPort } from '#mesh/base/host-port.ts'
import type { NodeError } from './node-errors.ts'
import { bindRemedies } from './remedies.ts'

/** Linux's default of `net.ipv4.ip_unprivileged_port_start`. */
const firstUnprivilegedPort = 1024

/**
 * Explains an error of socket(2), bind(2) or listen(2). `host` is only shown, and may list several
 * addresses.
 *
 * @param code - The errno name, such as `EACCES`.
 */
export function explainBindError(code: string, { host, port }: HostPort): NodeError {
  if (code === 'EACCES' && port < firstUnprivilegedPort) {
    const text = `permission denied (EACCES): ports below ${firstUnprivilegedPort} are privileged`
    return { text, remedy: bindRemedies.allowLowPorts }
  }

  switch (code) {
    case 'EADDRINUSE':
      return { text: `another program listens at ${host}`, remedy: bindRemedies.stopListener }
    case 'EACCES':
    case 'EPERM':
      return { text: `permission denied (${code}) at ${host}`, remedy: bindRemedies.checkPolicies }
    case 'EADDRNOTAVAIL':
      return { text: `the node does not have ${host}`, remedy: bindRemedies.addAddress }
    case 'EAFNOSUPPORT':
    case 'EPROTONOSUPPORT':
      return {
        text: `the address family of ${host} is not available (${code})`,
        remedy: bindRemedies.enableIpv6,
      }
    case 'EMFILE':
    case 'ENFILE':
      return { text: 'too many files are open', remedy: bindRemedies.raiseFileLimit }
    case 'ENOBUFS':
    case 'ENOMEM':
      return { text: 'the kernel has no memory for sockets', remedy: bindRemedies.freeMemory }
    default:
      return { text: `cannot bind ${host} (${code})`, remedy: bindRemedies.readManual }
  }
}
