// Which entry points are private, and which clients they admit. Any other address only says where to listen.
import { canonicalIp, isInRanges, parseIpRange, type IpRange } from '#mesh/base/ip-address.ts'
import { isBuiltInEntryPoint, type EdgeSettings, type EntryPointSettings } from './settings.ts'

const parseRanges = (texts: readonly string[]): IpRange[] =>
  texts.flatMap((text) => parseIpRange(text) ?? [])

/** RFC 1918, the shared range of RFC 6598 that Tailscale uses, and the unique local, link-local and loopback addresses. */
const privateRanges = parseRanges([
  '10.0.0.0/8',
  '172.16.0.0/12',
  '192.168.0.0/16',
  '100.64.0.0/10',
  '169.254.0.0/16',
  '127.0.0.0/8',
  'fc00::/7',
  'fe80::/10',
  '::1',
])

type EntryPoints = Pick<EdgeSettings, 'EntryPoints'>

const isAddress = (item: string): boolean => canonicalIp(item) !== null
const isPublicAddress = (item: string): boolean =>
  isAddress(item) && !isInRanges(item, privateRanges)

/** Whether an item of `Listen` is an address or a subnet within the private ranges. */
export function isPrivateRange(item: string): boolean {
  const range = parseIpRange(item)
  if (range === null) return false
  const widerRanges = privateRanges.filter(({ prefixLength }) => prefixLength <= range.prefixLength)
  return isInRanges(range.address.toString(), widerRanges)
}

/** Lists the subnets whose clients a private entry point admits only because it names them. */
export const publicSubnetsOf = (listen: readonly string[]): string[] =>
  listen.filter((item) => item.includes('/') && !isPrivateRange(item))

/** Whether an entry point is public, whichever others share its port. */
const isPublic = ({ Name, IsInternal, Listen = [] }: EntryPointSettings): boolean =>
  !IsInternal && (isBuiltInEntryPoint(Name) || Listen.every(isPublicAddress))

/** Returns the public entry point on the port of `entryPoint`. One without an address comes first. */
export function publicEntryPointBeside(
  { Protocol, Port }: EntryPointSettings,
  { EntryPoints }: EntryPoints,
): EntryPointSettings | undefined {
  const all = EntryPoints.filter(
    (it) => it.Port === Port && it.Protocol === Protocol && isPublic(it),
  )
  return all.find(({ Listen }) => Listen === undefined) ?? all[0]
}

/**
 * Whether an entry point checks its clients: it names a subnet or an interface, or a private address on the
 * port of a public entry point. `web` and `websecure` never do, because a router may forward the internet to them.
 */
export function isPrivateEntryPoint(
  entryPoint: EntryPointSettings,
  settings: EntryPoints,
): boolean {
  const { Listen } = entryPoint
  if (Listen === undefined || isPublic(entryPoint)) return false
  return !Listen.every(isAddress) || publicEntryPointBeside(entryPoint, settings) !== undefined
}

/**
 * Lists the ranges of the clients that a private entry point admits. The IPv4 subnet of its interface is not
 * among them, because at a hosting company that holds other customers.
 *
 * @param ofInterfaces - All addresses of the interfaces on which it listens.
 */
export function admittedRangesOf(
  listen: readonly string[],
  ofInterfaces: readonly { readonly address: string; readonly prefixLength: number }[],
): IpRange[] {
  const named = listen.filter((item) => !isAddress(item))
  const ipv6Subnets = ofInterfaces
    .filter(({ address }) => address.includes(':'))
    .map(({ address, prefixLength }) => `${address}/${prefixLength}`)
  return [...privateRanges, ...parseRanges([...named, ...ipv6Subnets])]
}
