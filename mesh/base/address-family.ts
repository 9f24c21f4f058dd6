// A node advertises one address, and may have a secondary one in the other family. These rules say
// which of the two a peer dials.
import { formatHostPort, parseHostPort } from './host-port.ts'

export type AddressFamily = 'IPv4' | 'IPv6'

/** The addresses of a node, as far as their families matter. */
export interface NodeFamilies {
  /** The advertised `host:port`. */
  readonly gossipAddress: string
  readonly secondaryHost?: string | undefined
}

/** Returns the family of an IP address without a port. */
export const familyOf = (host: string): AddressFamily => (host.includes(':') ? 'IPv6' : 'IPv4')

const familyAt = (address: string): AddressFamily => (address.startsWith('[') ? 'IPv6' : 'IPv4')

/** Returns the family of a node that has only one, or else null. */
export const soleFamilyOf = (node: NodeFamilies): AddressFamily | null =>
  node.secondaryHost === undefined ? familyAt(node.gossipAddress) : null

/**
 * Returns the `host:port` at which `self` dials one of the advertised addresses of `peer`. The secondary
 * host replaces it only if `self` lacks its family, because firewalls are made for the advertised one.
 */
export function dialAddressOf(
  address: string,
  { secondaryHost: host }: Pick<NodeFamilies, 'secondaryHost'>,
  self: NodeFamilies | undefined,
): string {
  if (host === undefined || self === undefined) return address
  const port = parseHostPort(address)?.port
  const isNeeded = soleFamilyOf(self) === familyOf(host) && familyAt(address) !== familyOf(host)
  return isNeeded && port !== undefined ? formatHostPort({ host, port }) : address
}
