// Finds the interface on which this machine would hold a floating address. Pure.
import { ipToBytes, isInSubnet } from '#mesh/base/ip-address.ts'
import { maxClosedPorts, maxReportedMacs, type ClaimObstacle } from '#model/observed.ts'
import type { EthernetLink, LinkAddress } from '#platform/kernel/interfaces.ts'
import type { BindState } from '#wire/ingress-message.ts'
import { formatPort } from '#wire/ingress-series.ts'

/** The network configuration of a machine. */
export interface HostLinks {
  readonly links: readonly EthernetLink[]
  readonly addresses: readonly LinkAddress[]
  /** The next hops of its default routes. */
  readonly routers: readonly string[]
}

/** An interface in the subnet of a floating address. */
export interface SegmentLink extends EthernetLink {
  /** The interface's own address in that subnet. */
  readonly address: string
  /** The interface's address with its prefix length, such as `192.168.1.2/24`. */
  readonly subnet: string
}

/** What a machine's configuration means for one floating address. */
export interface AddressPlacement {
  readonly link: SegmentLink | null
  readonly problem: ClaimObstacle | null
  /** The index of the interface on which the kernel has the address as a floating one, or null. */
  readonly leasedOn: number | null
  /** The MAC addresses of the machine's interfaces, with that of `link` first. */
  readonly macs: readonly string[]
}

/**
 * Matches the names of containers' devices, which no client shares. `br-lan` and `veth0` are not
 * among them.
 */
const containerDevice = /^(?:docker|podman|cni|m[brt]-|br-[\da-f]{12}$|veth[\da-f]{7,}$)/

/**
 * Finds the interface on which this machine would hold a floating address, and what prevents that.
 * Of several interfaces in the subnet, it prefers the interface that has the address, and then one
 * with a carrier.
 */
export function placeAddress(address: string, host: HostLinks): AddressPlacement {
  const links = host.links.filter(({ name }) => !containerDevice.test(name))
  const copies = host.addresses.filter((each) => each.address === address)
  const leasedOn = copies.find(({ isLeased }) => isLeased)?.link ?? null

  const inSubnet = host.addresses.flatMap((own) => {
    const found = isHostIn(address, own) && links.find(({ index }) => index === own.link)
    const subnet = `${own.address}/${own.prefixLength}`
    return found ? { ...found, address: own.address, subnet } : []
  })
  const link =
    inSubnet.find(({ index }) => index === leasedOn) ??
    inSubnet.find(({ hasCarrier }) => hasCarrier) ??
    inSubnet[0] ??
    null

  const problemOf = (): ClaimObstacle | null => {
    if (copies.some(({ isLeased }) => !isLeased)) return 'own'
    if (host.routers.includes(address)) return 'router'
    if (link === null) return 'no-subnet'
    return link.hasCarrier ? null : 'no-carrier'
  }
  const macs = new Set([link ?? [], links].flat().map(({ mac }) => mac))
  return { link, problem: problemOf(), leasedOn, macs: [...macs].slice(0, maxReportedMacs) }
}

/** Returns a default router on the segment of `link`. A link-local router is taken to be there. */
export function routerOn(link: SegmentLink, { addresses, routers }: HostLinks): string | undefined {
  const own = addresses.filter((each) => each.link === link.index)
  // An IPv6 probe is sent from `link.address`.
  return routers
    .filter((router) => !router.includes(':') || link.address.includes(':'))
    .find((router) => own.some((it) => isInSubnet(router, `${it.address}/${it.prefixLength}`)))
}

/**
 * Lists the ports that the ingress cannot open on a floating address of this interface. The state of that
 * address itself is not read: only its holder has one, so two nodes with the same fault would take turns.
 */
export function closedPortsOn({ address }: SegmentLink, states: readonly BindState[]): string[] {
  const isIpv6 = address.includes(':')
  const wildcards = ['', '::', ...(isIpv6 ? [] : ['0.0.0.0'])]
  // UDP has a socket for each address. A program that has both of these has the wildcard.
  const samples = [address, isIpv6 ? '::1' : '127.0.0.1']
  const failed = states.filter(({ state }) => ['taken', 'failed', 'invalid'].includes(state))
  const sorted = failed.toSorted((a, b) => a.port - b.port)
  return [...Map.groupBy(sorted, formatPort)]
    .filter(([, group]) => {
      const hasFailed = (host: string): boolean => group.some((each) => each.host === host)
      return wildcards.some(hasFailed) || samples.every(hasFailed)
    })
    .map(([port]) => port)
    .slice(0, maxClosedPorts)
}

/**
 * Whether `address` is a usable host address in the subnet of `own`. The first address of a subnet
 * names it or its routers, and the last one of IPv4 is for broadcasts.
 */
function isHostIn(address: string, own: LinkAddress): boolean {
  if (!isInSubnet(address, `${own.address}/${own.prefixLength}`)) return false
  const bits = Array.from(ipToBytes(address), (byte) => byte.toString(2).padStart(8, '0'))
  const hostBits = bits.join('').slice(own.prefixLength)
  return hostBits.includes('1') && (address.includes(':') || hostBits.includes('0'))
}
