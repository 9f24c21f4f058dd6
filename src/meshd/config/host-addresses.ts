// The addresses of this machine that a node can advertise.
import { readFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { canonicalIp, isBindableIp, sourceKeyOf } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { sourceAddressFor } from '#mesh/transport/local-address.ts'
import { listAddresses } from '#platform/kernel/interfaces.ts'

type InterfaceAddresses = NodeJS.Dict<
  readonly { address: string; family: string; internal: boolean }[]
>

/**
 * The kernel's flags of an IPv6 address that will not last: `IFA_F_TEMPORARY` and
 * `IFA_F_DEPRECATED`.
 */
const shortLivedFlags = 0x01 | 0x20

/**
 * Lists the IPv6 addresses that end within days: temporary ones (RFC 8981), and those of a former prefix.
 *
 * @param table - The text of `/proc/net/if_inet6`.
 */
export function parseShortLived(table: string): Set<string> {
  const rows = table.matchAll(/^([\da-f]{32}) \S+ \S+ \S+ ([\da-f]+)/gm)
  const found = [...rows].filter(([, , flags = '']) => Number.parseInt(flags, 16) & shortLivedFlags)
  return new Set(
    found.flatMap(([, hex = '']) => canonicalIp(hex.replace(/.{4}(?!$)/g, '$&:')) ?? []),
  )
}

function readShortLived(): Set<string> {
  return orNull(() => parseShortLived(readFileSync('/proc/net/if_inet6', 'latin1'))) ?? new Set()
}

/** Lists the floating addresses that this machine has now. */
const readFloating = (): string[] =>
  (orNull(listAddresses) ?? []).flatMap(({ address, isLeased }) => (isLeased ? address : []))

/** Selects the IPv4 addresses that are not floating. */
export function lastingIpv4<Entry extends { readonly address: string }>(
  entries: readonly Entry[],
): Entry[] {
  const floating = readFloating()
  return entries.filter(({ address }) => !address.includes(':') && !floating.includes(address))
}

/**
 * Lists the lasting addresses of the interfaces, without loopback and the bridges of containers. They are
 * the IPv4 addresses, or on a machine without any, the IPv6 addresses that are not link-local.
 */
export function hostAddressesOf(
  interfaces: InterfaceAddresses,
  shortLived: () => ReadonlySet<string> = readShortLived,
): { readonly name: string; readonly address: string }[] {
  const all = Object.entries(interfaces)
    .filter(([name]) => !/^(?:docker|br-|veth|virbr|cni|podman|mesh|m[bt]-)/.test(name))
    .flatMap(([name, addresses = []]) => addresses.map((each) => ({ ...each, name })))
    .filter(({ internal }) => !internal)
  const ipv4 = lastingIpv4(all)
  return ipv4.length > 0 ? ipv4 : lastingIpv6(all, shortLived())
}

/** Selects the IPv6 addresses that are neither link-local nor short-lived. */
export const lastingIpv6 = <Entry extends { readonly address: string }>(
  entries: readonly Entry[],
  shortLived: ReadonlySet<string> = readShortLived(),
): Entry[] =>
  entries.filter(
    ({ address }) => address.includes(':') && isBindableIp(address) && !shortLived.has(address),
  )

/**
 * Returns the source address of the route to `target`; null if there is no route, or only a link-local
 * or floating source. The kernel prefers a temporary address, so a lasting one of the same /64 replaces that.
 */
export async function lastingSourceFor(target: string): Promise<string | null> {
  const source = await sourceAddressFor(target)
  if (source === null || readFloating().includes(source)) return null
  if (!source.includes(':')) return source
  if (!isBindableIp(source)) return null
  const shortLived = readShortLived()
  if (!shortLived.has(source)) return source
  const own = Object.values(networkInterfaces()).find((addresses) =>
    addresses?.some(({ address }) => address === source),
  )
  const lasting = lastingIpv6(own ?? [], shortLived).map(({ address }) => address)
  return lasting.find((address) => sourceKeyOf(address) === sourceKeyOf(source)) ?? source
}
