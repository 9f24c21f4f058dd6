// Where an entry point with an address listens: on the addresses of a node that its addresses, subnets and
// interfaces select, and on one for the edge's aliases.
import { canonicalIp, isBindableIp, isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { EdgeSettings, EntryPointSettings } from './settings.ts'

/** The most addresses, subnets and interfaces of one entry point. */
export const maxListenItems = 32

/**
 * Linux allows 15 characters. The letter at the start tells a name from a mistyped address, and
 * `localhost` is meant as a host.
 */
const interfacePattern = /^(?!localhost$)[a-z][\w.-]{0,14}$/i

/** Whether the text is an IP address other than a wildcard, a CIDR, or the name of an interface. */
export function isListenItem(text: string): boolean {
  const address = canonicalIp(text)
  if (address === null) return parseIpRange(text) !== null || interfacePattern.test(text)
  return isBindableIp(address) && address !== '0.0.0.0' && address !== '::'
}

/** An address of this machine. */
interface InterfaceAddress {
  /** The index of its interface. */
  readonly link: number
  readonly address: string
  /** It belongs to an alias of the edge. */
  readonly isPinned?: true
}

/**
 * Returns the addresses that one item selects. A subnet or an interface selects no address of an alias,
 * and no IPv6 link-local address, which needs a zone id.
 *
 * @param indexOf - Returns the index of the interface with this name, or null.
 */
export function selectAddresses<Address extends InterfaceAddress>(
  item: string,
  all: readonly Address[],
  indexOf: (name: string) => number | null,
): Address[] {
  const exact = canonicalIp(item)
  if (exact !== null) return all.filter(({ address }) => address === exact)

  const usable = all.filter(({ address, isPinned }) => !isPinned && !/^fe[89ab]/i.test(address))
  const range = parseIpRange(item)
  if (range !== null) return usable.filter(({ address }) => isInRanges(address, [range]))
  const index = indexOf(item)
  return usable.filter(({ link }) => link === index)
}

/** Whether an address is `internalEdgeAddress`, or one of `aliasTargetOf`. */
export const isAliasTarget = (address: string): boolean => address.startsWith('169.254.109.')

/**
 * Returns the address at which aliases reach an entry point with `Listen`, or undefined unless an alias names it
 * in its `Ports`. It follows `internalEdgeAddress`, and differs between the entry points of one port.
 */
export function aliasTargetOf(
  entryPoint: EntryPointSettings,
  { EntryPoints, Aliases = [] }: Pick<EdgeSettings, 'EntryPoints' | 'Aliases'>,
): string | undefined {
  const { Name, Port, Listen } = entryPoint
  if (!Listen || !Aliases.some(({ Ports = {} }) => Object.hasOwn(Ports, Name))) return undefined
  const samePort = EntryPoints.filter((it) => it.Listen && it.Port === Port)
  return `169.254.109.${2 + samePort.findIndex((it) => it.Name === Name)}`
}
