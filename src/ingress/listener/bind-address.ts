import type { ListenerConfig } from '../../routing/route-table.ts'
import type { Address } from '../../io/loop.ts'

/** Something to listen on. */
export interface BindAddress extends Address {
  readonly protocol: 'tcp' | 'udp'
  /** A socket that is bound there; see `HeldSockets`. */
  readonly boundFd?: number
}

/** Identifies a published port. */
export type PortKey = Pick<BindAddress, 'protocol' | 'port'>

/** Of thousands of places, few change at once. Those that close go first. */
export interface BindChange {
  readonly closed: readonly BindAddress[]
  readonly opened: readonly BindAddress[]
}

export const placeKey = ({ protocol, host, port }: BindAddress): string =>
  `${protocol} ${host} ${port}`

/** Where a node listens for its peers. */
export const dataPathOf = (node: {
  readonly listenAddress: string
  readonly dataPathPort: number
}): BindAddress => ({ protocol: 'tcp', host: node.listenAddress, port: node.dataPathPort })

/** As people call a published port; TCP goes without saying. */
export const portName = ({ protocol, port }: PortKey): string =>
  protocol === 'tcp' ? String(port) : `${port}/${protocol}`

export interface OwnAddresses {
  /** Where this node serves what asks for no address of its own. */
  readonly listen: string
  /** All addresses of this machine. */
  readonly local: readonly string[]
}

/**
 * Where a node listens for its published ports. An answer to a datagram must leave from the address
 * that was asked, which only a socket of that very address makes sure of: UDP gets one for each.
 */
export function placesOf(listeners: readonly ListenerConfig[], own: OwnAddresses): BindAddress[] {
  const places = new Map<string, BindAddress>()
  for (const { protocol, port, options } of listeners) {
    const hosts = options.listen.length > 0 ? withoutCovered(options.listen) : [own.listen]
    const each = protocol === 'udp' ? hosts.flatMap((host) => addressesIn(host, own.local)) : hosts
    for (const host of each) {
      const place = { protocol, host, port }
      places.set(placeKey(place), place)
    }
  }
  return [...places.values()]
}

/** Drops the addresses that a wildcard in the list covers: binding both fails with `EADDRINUSE`. */
function withoutCovered(hosts: readonly string[]): readonly string[] {
  if (hosts.includes('::')) return ['::']
  if (!hosts.includes('0.0.0.0')) return hosts
  return hosts.filter((host) => host === '0.0.0.0' || host.includes(':'))
}

function addressesIn(host: string, local: readonly string[]): readonly string[] {
  if (host === '::') return local
  if (host === '0.0.0.0') return local.filter((address) => !address.includes(':'))
  return [host]
}
