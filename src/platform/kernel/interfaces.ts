// The links and addresses of this network namespace (rtnetlink(7)). Every function throws `KernelError`.

import { ipFromBytes, ipToBytes } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { encodeAttribute, findAttribute, requestRouting } from './netlink.ts'
import { inNetworkNamespace } from './network-namespace.ts'
import { KernelError } from './syscalls.ts'

const AF_INET = 2
const AF_INET6 = 10
const RTM_GETLINK = 18
const RTM_SETLINK = 19
const RTM_NEWADDR = 20
const RTM_DELADDR = 21
const RTM_GETADDR = 22
const RTM_GETROUTE = 26
/** The sizes of `struct ifinfomsg`, `struct ifaddrmsg` and `struct rtmsg`. */
const headerBytes = { link: 16, address: 8, route: 12 } as const
const ARPHRD_ETHER = 1
const IFF_UP = 1
const IFF_NOARP = 0x80
const IFF_LOWER_UP = 0x10000
const IFLA_ADDRESS = 1
const IFLA_IFNAME = 3
const IFLA_LINK = 5
const IFLA_MASTER = 10
const IFLA_LINKINFO = 18
const IFLA_IFALIAS = 20
const IFLA_INFO_KIND = 1
const IFLA_INFO_DATA = 2
const IFLA_INFO_SLAVE_KIND = 4
const IFLA_INFO_SLAVE_DATA = 5
const IFLA_TUN_OWNER = 1
const IFLA_BRPORT_MODE = 4
const IFA_ADDRESS = 1
const IFA_LOCAL = 2
const IFA_CACHEINFO = 6
const IFA_F_NODAD = 0x02
const RTA_DST = 1
const RTA_GATEWAY = 5

/**
 * Lifetime of a floating address on its interface. The kernel removes a leased address this long
 * after its last renewal.
 */
export const leaseMs = 30_000
/** Lifetime of a pinned address: 60 years. Unlike "forever", it tells the address from an operator's. */
const pinnedSeconds = 60 * 365 * 86_400

/** An Ethernet interface that resolves its neighbours by ARP and NDP. */
export interface EthernetLink {
  readonly index: number
  readonly name: string
  /** The MAC address, such as `02:00:00:00:00:01`. */
  readonly mac: string
  readonly hasCarrier: boolean
}

/** An interface of any kind, with the settings of a bridge's port and of a TAP device. */
export interface HostLink {
  readonly name: string
  readonly mac?: string | undefined
  /** The name of its bridge, or of another master. */
  readonly master?: string | undefined
  readonly alias?: string | undefined
  readonly isUp: boolean
  readonly usesArp: boolean
  /** Its IP addresses. */
  readonly addresses: readonly string[]
  /** The uid that owns a TAP device. */
  readonly owner?: number | undefined
  /** Whether its bridge may send a frame back through this port. */
  readonly isHairpin: boolean
}

/** One address of an interface. */
export interface LinkAddress {
  /** The index of the interface. */
  readonly link: number
  readonly address: string
  readonly prefixLength: number
  /**
   * Whether the address has the form that `leaseAddress` gives it, which marks it as a floating
   * address of meshd.
   */
  readonly isLeased: boolean
  /** Present if the address has the form that `pinAddress` gives it. */
  readonly isPinned?: true
}

/** Formats the six bytes of a MAC address. */
export const formatMac = (bytes: Buffer): string => bytes.toString('hex').replace(/..(?!$)/g, '$&:')

/** Lists the Ethernet interfaces. Tunnels and loopback are not among them. */
export function listLinks(): EthernetLink[] {
  return requestRouting(RTM_GETLINK, 'dump', Buffer.alloc(headerBytes.link)).flatMap((payload) => {
    const flags = payload.readUInt32LE(8)
    const attributes = payload.subarray(headerBytes.link)
    const mac = findAttribute(attributes, IFLA_ADDRESS)
    const { index, name } = parseLink(payload)
    const isEthernet = payload.readUInt16LE(2) === ARPHRD_ETHER
    const usesArp = (flags & IFF_NOARP) === 0
    if (!isEthernet || !usesArp || mac === null) return []
    const hasCarrier = (flags & IFF_LOWER_UP) !== 0
    return { index, name, mac: formatMac(mac), hasCarrier }
  })
}

/** Reads a link's index and name, and the index of its other end, which is 0 if it has none. */
function parseLink(payload: Buffer): { index: number; name: string; peer: number } {
  const attributes = payload.subarray(headerBytes.link)
  return {
    index: payload.readInt32LE(4),
    name: findText(attributes, IFLA_IFNAME) ?? '',
    peer: findAttribute(attributes, IFLA_LINK)?.readInt32LE() ?? 0,
  }
}

/**
 * Lists the veth pairs between this network namespace and that of a process: the name of the end
 * here, and the addresses of the end there.
 *
 * @throws As `inNetworkNamespace`.
 */
export function listVethsOf(pid: number): { hostName: string; addresses: string[] }[] {
  const inside = inNetworkNamespace(pid, () => ({
    links: requestRouting(RTM_GETLINK, 'dump', Buffer.alloc(headerBytes.link)).map(parseLink),
    addresses: listAddresses(),
  }))

  return inside.links.flatMap(({ index, peer }) => {
    if (peer === 0) return []
    const header = Buffer.alloc(headerBytes.link)
    header.writeInt32LE(peer, 4)
    const [here] = orNull(() => requestRouting(RTM_GETLINK, 'single', header).map(parseLink)) ?? []
    // The parent of a macvlan link, or an unrelated link with that index, does not point back.
    if (here?.peer !== index) return []
    const addresses = inside.addresses.flatMap(({ link, address }) =>
      link === index ? address : [],
    )
    return { hostName: here.name, addresses }
  })
}

/**
 * Lists the ports of a bridge whose other end is in the network namespace of a process.
 *
 * @throws As `inNetworkNamespace`.
 */
export function listBridgePortsOf(pid: number, bridge: string): string[] {
  const { index } = parseLink(getLink(bridge))
  return listVethsOf(pid).flatMap(({ hostName }) =>
    masterOf(getLink(hostName)) === index ? hostName : [],
  )
}

/** Lists all interfaces. */
export function listHostLinks(): HostLink[] {
  const links = requestRouting(RTM_GETLINK, 'dump', Buffer.alloc(headerBytes.link))
  const names = new Map(links.map(parseLink).map(({ index, name }) => [index, name]))
  const addresses = Map.groupBy(listAddresses(), ({ link }) => link)

  return links.map((payload) => {
    const { index, name } = parseLink(payload)
    const flags = payload.readUInt32LE(8)
    const attributes = payload.subarray(headerBytes.link)
    const mac = findAttribute(attributes, IFLA_ADDRESS)

    // The meaning of the nested attributes depends on the kind of the link, or of its master.
    const info = findAttribute(attributes, IFLA_LINKINFO) ?? Buffer.alloc(0)
    const isTap = findText(info, IFLA_INFO_KIND) === 'tun'
    const isPort = findText(info, IFLA_INFO_SLAVE_KIND) === 'bridge'
    const tap = isTap ? findAttribute(info, IFLA_INFO_DATA) : null
    const port = isPort ? findAttribute(info, IFLA_INFO_SLAVE_DATA) : null
    return {
      name,
      mac: mac === null ? undefined : formatMac(mac),
      master: names.get(masterOf(payload)),
      alias: findText(attributes, IFLA_IFALIAS),
      isUp: (flags & IFF_UP) !== 0,
      usesArp: (flags & IFF_NOARP) === 0,
      addresses: addresses.get(index)?.map(({ address }) => address) ?? [],
      owner: (tap && findAttribute(tap, IFLA_TUN_OWNER))?.readUInt32LE(),
      isHairpin: (port && findAttribute(port, IFLA_BRPORT_MODE))?.[0] === 1,
    }
  })
}

/** Lists the interfaces that belong to a bridge or to another master, with the name of that master. */
export const listPorts = (): { name: string; master: string }[] =>
  listHostLinks().flatMap(({ name, master }) => (master === undefined ? [] : { name, master }))

/** Reads an attribute that holds a C string. */
const findText = (attributes: Buffer, type: number): string | undefined =>
  findAttribute(attributes, type)?.subarray(0, -1).toString()

/** Reads the index of a link's master, which is 0 if it has none. */
const masterOf = (payload: Buffer): number =>
  findAttribute(payload.subarray(headerBytes.link), IFLA_MASTER)?.readInt32LE() ?? 0

function getLink(name: string): Buffer {
  const attribute = encodeAttribute(IFLA_IFNAME, Buffer.from(`${name}\0`))
  return Buffer.concat(
    requestRouting(RTM_GETLINK, 'single', Buffer.alloc(headerBytes.link), attribute),
  )
}

/** Returns the index of the interface with this name. */
export const linkIndexOf = (name: string): number => parseLink(getLink(name)).index

/** Returns the name of the interface with this index. */
export function linkNameOf(index: number): string {
  const header = Buffer.alloc(headerBytes.link)
  header.writeInt32LE(index, 4)
  return parseLink(Buffer.concat(requestRouting(RTM_GETLINK, 'single', header))).name
}

/** Lists the IPv4 and IPv6 addresses, also those of interfaces without a carrier. */
export function listAddresses(): LinkAddress[] {
  const all = requestRouting(RTM_GETADDR, 'dump', Buffer.alloc(headerBytes.address))
  return all.flatMap((payload) => {
    const attributes = payload.subarray(headerBytes.address)
    const bytes = findAttribute(attributes, IFA_LOCAL) ?? findAttribute(attributes, IFA_ADDRESS)
    if (bytes === null || ![AF_INET, AF_INET6].includes(payload.readUInt8())) return []
    const prefixLength = payload.readUInt8(1)
    const lifetimes = findAttribute(attributes, IFA_CACHEINFO)
    const isDeprecated = lifetimes?.readUInt32LE() === 0
    const validSeconds = isDeprecated ? lifetimes.readUInt32LE(4) : Infinity
    const isLeased = prefixLength === bytes.length * 8 && validSeconds <= leaseMs / 1000
    const isPinned = validSeconds > pinnedSeconds / 2 && validSeconds <= pinnedSeconds
    return {
      link: payload.readUInt32LE(4),
      address: ipFromBytes(bytes),
      prefixLength,
      isLeased,
      ...(isPinned && { isPinned }),
    }
  })
}

/** Returns the next hop of the route to `target`. Null if it is on the link, or if there is no route. */
export function findRouter(target: string): string | null {
  const bytes = ipToBytes(target)
  try {
    const destination = encodeAttribute(RTA_DST, bytes)
    const header = headerOf(bytes, headerBytes.route)
    const [route] = requestRouting(RTM_GETROUTE, 'single', header, destination)
    const gateway = route && findAttribute(route.subarray(headerBytes.route), RTA_GATEWAY)
    return gateway ? ipFromBytes(gateway) : null
  } catch (error) {
    if (error instanceof KernelError) return null
    throw error
  }
}

/**
 * Adds or renews an address, as `ip addr replace ADDRESS dev LINK valid_lft 30 preferred_lft 0 nodad` does.
 * It is deprecated, so that the machine's own connections never use it. Duplicate address detection would
 * fail for good while the previous holder still has it.
 */
export function leaseAddress(link: number, address: string): void {
  addAddress(link, address, leaseMs / 1000)
}

/** Adds an address like `leaseAddress`, but it stays without renewal, also while the daemon is down. */
export function pinAddress(link: number, address: string, prefixLength?: number): void {
  addAddress(link, address, pinnedSeconds, prefixLength)
}

function addAddress(
  link: number,
  address: string,
  validSeconds: number,
  prefixLength?: number,
): void {
  const lifetimes = Buffer.alloc(16)
  lifetimes.writeUInt32LE(validSeconds, 4)
  const cacheInfo = encodeAttribute(IFA_CACHEINFO, lifetimes)
  requestRouting(RTM_NEWADDR, 'replace', ...addressMessage(link, address, prefixLength), cacheInfo)
}

/** Removes an address. The default prefix length is that of a single host. */
export function removeAddress(link: number, address: string, prefixLength?: number): void {
  requestRouting(RTM_DELADDR, 'single', ...addressMessage(link, address, prefixLength))
}

/** Sets an interface down. */
export function setLinkDown(link: number): void {
  const header = Buffer.alloc(headerBytes.link)
  header.writeInt32LE(link, 4)
  // `ifi_change` selects the flag, which is 0 in `ifi_flags`.
  header.writeUInt32LE(IFF_UP, 12)
  requestRouting(RTM_SETLINK, 'single', header)
}

/**
 * Builds the rtnetlink header of an address or a route to a single host. Both begin with the family
 * and the prefix length.
 */
function headerOf(address: Uint8Array, length: number): Buffer {
  const header = Buffer.alloc(length)
  header.set([address.length === 4 ? AF_INET : AF_INET6, address.length * 8])
  return header
}

function addressMessage(link: number, address: string, prefixLength?: number): Buffer[] {
  const bytes = ipToBytes(address)
  const header = headerOf(bytes, headerBytes.address)
  if (prefixLength !== undefined) header.writeUInt8(prefixLength, 1)
  header.writeUInt8(bytes.length === 4 ? 0 : IFA_F_NODAD, 2)
  header.writeUInt32LE(link, 4)
  return [header, encodeAttribute(IFA_LOCAL, bytes), encodeAttribute(IFA_ADDRESS, bytes)]
}
