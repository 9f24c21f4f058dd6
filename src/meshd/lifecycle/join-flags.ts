// Converts the addresses of `swarm init` and `swarm join` to settings of `meshd up`. The error
// texts begin as Swarm's do, because scripts and search engines know them.

import { isIP } from 'node:net'
import type { NetworkInterfaceInfo } from 'node:os'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { isWildcard } from '#mesh/transport/local-address.ts'
import type { InitOrJoinRequest } from '#api/cluster/join-request.ts'
import { badRequest } from '#api/server/api-error.ts'
import { hostAddressesOf, lastingIpv4, lastingIpv6 } from '../config/host-addresses.ts'

/** The result of `os.networkInterfaces()`. */
type Interfaces = NodeJS.Dict<Pick<NetworkInterfaceInfo, 'address' | 'family' | 'internal'>[]>

const swarmPort = '2377'

/**
 * Returns the flags that the request sets, unparsed and by camelCase name. Docker's CLI always sends
 * `0.0.0.0:2377` as the listen address, so that host and that port leave the daemon's own in place.
 *
 * @throws ApiError 400 if an address is malformed, or names an interface with several addresses.
 */
export function joinFlags(
  request: InitOrJoinRequest,
  interfaces: Interfaces,
): Record<string, string> {
  const flags: Record<string, string> = {}
  const { ListenAddr, AdvertiseAddr, DataPathAddr, Availability } = request

  if (ListenAddr) {
    const { host, port = swarmPort } = splitAddress(ListenAddr)
    const address = host === '' ? '0.0.0.0' : resolveHost(host, interfaces)
    if (address === null) {
      throw badRequest(
        'listen address must be an IP address or network interface (with optional port number)',
      )
    }
    if (address !== '0.0.0.0') flags['listenAddr'] = address
    if (port !== swarmPort) flags['port'] = port
  }

  if (AdvertiseAddr) {
    const { host, port } = splitAddress(AdvertiseAddr)
    const address = resolveHost(host, interfaces)
    if (address === null || isWildcard(address)) {
      throw badRequest(
        'advertise address must be a non-zero IP address or network interface (with optional port number)',
      )
    }
    flags['advertiseAddr'] = address
    if (port !== undefined) flags['advertisePort'] = port
  }

  if (DataPathAddr) {
    const address = resolveHost(DataPathAddr, interfaces)
    if (address === null || isWildcard(address)) {
      throw badRequest(
        'data path address must be a non-zero IP address or network interface (without a port number)',
      )
    }
    flags['dataPathAddr'] = address
  }

  if (Availability !== undefined) flags['availability'] = Availability
  return flags
}

/**
 * Checks that the machine has only one address that it could advertise. A new cluster has no peer
 * whose route would show the right address, so the operator must choose.
 *
 * @throws ApiError 400 if the machine has several addresses.
 */
export function requireSingleAddress(interfaces: Interfaces): void {
  const candidates = hostAddressesOf(interfaces)
  if (candidates.length < 2) return
  const names = new Set(candidates.map(({ name }) => name))
  const where = names.size > 1 ? 'different interfaces' : `interface ${[...names].join()}`
  const list = candidates.map(({ name, address }) => `${address} on ${name}`).join(' and ')
  throw badRequest(
    `could not choose an IP address to advertise since this system has multiple addresses on ${where} (${list})`,
    'the other nodes must be able to reach the --advertise-addr',
  )
}

function splitAddress(text: string): { host: string; port?: string } {
  if (/^:\d+$/.test(text)) return { host: '', port: text.slice(1) }
  const address = parseHostPort(text)
  if (address === null) return { host: text.replace(/^\[(.*)\]$/, '$1') }
  return { host: address.host, port: String(address.port) }
}

/** Returns an IP address as it is, and that of an interface by its name. IPv4 is preferred. */
function resolveHost(host: string, interfaces: Interfaces): string | null {
  if (isIP(host) !== 0) return host
  const all = Object.hasOwn(interfaces, host) ? (interfaces[host] ?? []) : []
  const ipv4 = lastingIpv4(all)
  const usable = ipv4.length > 0 ? ipv4 : lastingIpv6(all)
  const addresses = usable.map(({ address }) => address)
  if (addresses.length < 2) return addresses[0] ?? null
  const family = ipv4.length > 0 ? 'IPv4' : 'IPv6'
  throw badRequest(
    `interface ${host} has more than one ${family} address (${addresses.join(' and ')})`,
    undefined,
    'give one of the addresses instead',
  )
}
