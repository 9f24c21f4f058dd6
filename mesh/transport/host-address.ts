import { isIP } from 'node:net'
import { type HostPort } from '../base/host-port.ts'

/** What libp2p calls the address; the host is an IP address. */
export function tcpMultiaddr({ host, port }: HostPort): string {
  return `/${isIP(host) === 6 ? 'ip6' : 'ip4'}/${host}/tcp/${port}`
}
