/**
 * The one parser of IP addresses, for the API and the data plane alike.
 *
 * It is stricter than `ipaddr.js`, which follows inet_aton(3) and reads `010.0.0.1` as 8.0.0.1: IPv4
 * must be four decimal parts without leading zeros, and IPv6 has no zone. An IPv4-mapped IPv6 address
 * (`::ffff:10.0.0.1`) is read as the IPv4 address, because that is how clients are reported.
 */
import ipaddr from 'ipaddr.js'

type IpAddress = ipaddr.IPv4 | ipaddr.IPv6

/** A network in CIDR terms. A single address has the full prefix length. */
export interface IpRange {
  readonly address: IpAddress
  readonly prefixLength: number
}

/**
 * Length of the longest IP address in text form: `ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255`.
 */
const maxAddressLength = 45
/** Prefix length of `::ffff:0:0/96` (RFC 4291 §2.5.5.2). */
const mappedPrefixLength = 96
/** The first four groups of an IPv6 address, if they are all written out in canonical form. */
const canonicalPrefix = /[1-9a-f][0-9a-f]{0,3}(?::(?:0|[1-9a-f][0-9a-f]{0,3})){3}(?=:)/y

/**
 * Parses `address` or `address/prefix-length`.
 *
 * @returns Null if the text is neither.
 */
export function parseIpRange(text: string): IpRange | null {
  const [addressText = '', prefixText, ...rest] = text.split('/')
  const address = parseAddress(addressText)
  if (address === null || rest.length > 0) return null
  if (prefixText !== undefined && !/^(?:0|[1-9]\d{0,2})$/.test(prefixText)) return null
  const bits = address.kind() === 'ipv4' ? 32 : 128
  const prefixLength = prefixText === undefined ? bits : Number(prefixText)
  if (prefixLength > bits) return null
  const isMapped = address instanceof ipaddr.IPv6 && address.isIPv4MappedAddress()
  if (!isMapped || prefixLength < mappedPrefixLength) return { address, prefixLength }
  return { address: address.toIPv4Address(), prefixLength: prefixLength - mappedPrefixLength }
}

/**
 * Returns the canonical text of an address (RFC 5952), so that equal addresses compare equal.
 *
 * @returns Null if the text is not an address.
 */
export const canonicalIp = (text: string): string | null => parseHost(text)?.toString() ?? null

/** Returns the 4 or 16 bytes of an address in network order, or none if the text is not an address. */
export const ipToBytes = (text: string): Uint8Array =>
  Uint8Array.from(parseHost(text)?.toByteArray() ?? [])

/** Returns the canonical text of 4 or 16 bytes in network order. */
export const ipFromBytes = (bytes: Uint8Array): string =>
  ipaddr.fromByteArray([...bytes]).toString()

/** Whether `host`, an address as a socket reports it, is in one of `ranges`. */
export function isInRanges(host: string, ranges: readonly IpRange[]): boolean {
  const parsed = parseHost(withoutZone(host))
  if (parsed === null) return false
  return ranges.some(
    ({ address, prefixLength }) =>
      address.kind() === parsed.kind() && parsed.match(address, prefixLength),
  )
}

/** All of IPv4, and the global unicast addresses of IPv6 (RFC 4291 §2.4). */
const addressFamilies = ['0.0.0.0/0', '2000::/3']

/** Whether some ranges together hold all of IPv4 or all public IPv6 addresses, as `0.0.0.0/1` and `128.0.0.0/1` do. */
export function coversAddressFamily(ranges: readonly string[]): boolean {
  const intervals = ranges
    .flatMap(intervalOf)
    .sort((left, right) => Number(left.start - right.start))
  return addressFamilies.flatMap(intervalOf).some((family) => {
    let firstUncovered = family.start
    for (const { bits, start, end } of intervals) {
      if (bits === family.bits && start <= firstUncovered && end > firstUncovered) {
        firstUncovered = end
      }
    }
    return firstUncovered >= family.end
  })
}

/** Returns a range as numbers, with `end` after its last address. The list is empty if the text is no range. */
function intervalOf(text: string): { bits: number; start: bigint; end: bigint }[] {
  const range = parseIpRange(text)
  if (range === null) return []

  const bytes = range.address.toByteArray()
  const bits = bytes.length * 8
  const size = 1n << BigInt(bits - range.prefixLength)
  const address = bytes.reduce((sum, byte) => sum * 256n + BigInt(byte), 0n)
  const start = address - (address % size)
  return [{ bits, start, end: start + size }]
}

/** Whether the text is an address in 127.0.0.0/8, or `::1`. */
export const isLoopbackIp = (text: string): boolean => parseHost(text)?.range() === 'loopback'

/** Whether `text` is an address that the internet routes. */
export const isPublicIp = (text: string): boolean => parseHost(text)?.range() === 'unicast'

/** Returns the canonical text of an address in any form that a resolver accepts, such as `0x7f.1`, or null. */
export function lenientIp(host: string): string | null {
  const text = host.replace(/\.$/, '')
  return ipaddr.isValid(text) ? ipaddr.process(text).toString() : null
}

/**
 * Whether a connection to this host arrives on the loopback interface, as far as that is known without
 * DNS: an address of it in any form, an unspecified address, or a name that is reserved for it (RFC 6761).
 */
export function leadsToLoopback(host: string): boolean {
  const ip = lenientIp(host)
  if (ip !== null) return isLoopbackIp(ip) || ip === '0.0.0.0' || ip === '::'
  return /(?:^|\.)(?:localhost(?:\.localdomain)?|ip6-localhost|ip6-loopback)\.?$/i.test(host)
}

/**
 * Whether the text is an address that clients can connect to, or a wildcard. Multicast and broadcast
 * addresses are not, and an IPv6 link-local address cannot be bound without a zone.
 */
export function isBindableIp(text: string): boolean {
  const address = parseHost(text)
  if (address === null) return false
  const range = address.range()
  if (range === 'linkLocal') return address.kind() === 'ipv4'
  return range !== 'multicast' && range !== 'broadcast'
}

/**
 * Returns the key under which per-source limits count a client: its IPv4 address, or its IPv6 /64,
 * because one host can use every address of its /64 (RFC 8981). Allocates nothing for IPv4.
 */
export function sourceKeyOf(host: string): string {
  if (!host.includes(':')) return host
  // The usual case, once per connection, needs no parsing: the text starts with the key.
  canonicalPrefix.lastIndex = 0
  if (canonicalPrefix.test(host)) return host.slice(0, canonicalPrefix.lastIndex)
  const address = parseHost(withoutZone(host))
  if (address instanceof ipaddr.IPv6) {
    return address.parts.slice(0, 4).map(hexadecimal).join(':')
  }
  return address?.toString() ?? host
}

const hexadecimal = (group: number): string => group.toString(16)

function withoutZone(host: string): string {
  const at = host.indexOf('%')
  return at < 0 ? host : host.slice(0, at)
}

function parseHost(text: string): IpAddress | null {
  const address = parseAddress(text)
  const isMapped = address instanceof ipaddr.IPv6 && address.isIPv4MappedAddress()
  return isMapped ? address.toIPv4Address() : address
}

function parseAddress(text: string): IpAddress | null {
  if (text.length > maxAddressLength) return null
  return text.includes(':') ? parseIpv6(text) : parseIpv4(text)
}

function parseIpv4(text: string): ipaddr.IPv4 | null {
  return ipaddr.IPv4.isValidFourPartDecimal(text) ? ipaddr.IPv4.parse(text) : null
}

function parseIpv6(text: string): ipaddr.IPv6 | null {
  const groups = text.includes('.') ? withHexadecimalTail(text) : text
  if (groups === null || /[^0-9a-f:]|[0-9a-f]{5}/i.test(groups)) return null
  return ipaddr.IPv6.isValid(groups) ? ipaddr.IPv6.parse(groups) : null
}

/**
 * Rewrites a trailing dotted quad as two groups, so that it is checked as strictly as IPv4.
 * See `test/findings/ipaddr-ipv4-compatible.sh`.
 */
function withHexadecimalTail(text: string): string | null {
  const tailFrom = text.lastIndexOf(':') + 1
  const groups = parseIpv4(text.slice(tailFrom))?.toIPv4MappedAddress().parts.slice(6)
  if (groups === undefined) return null
  return text.slice(0, tailFrom) + groups.map(hexadecimal).join(':')
}

/** Whether `address` is in a subnet, such as `192.168.1.2/24`. */
export function isInSubnet(address: string, subnet: string): boolean {
  const range = parseIpRange(subnet)
  return range !== null && isInRanges(address, [range])
}
