// Follows the first packet of a connection through a packet filter.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { PortState } from '../diagnosis/filtered-port.ts'

/** The first packet of an IPv4 connection from outside. */
export interface FirstPacket {
  readonly protocol: string
  readonly port: number
  /** The interface on which it arrives. */
  readonly device: string
  /** Its destination. */
  readonly address: string
  /** For a packet that Docker forwards to a container: its destination before the translation. */
  readonly original?: { readonly address: string; readonly port: number }
}

/**
 * Whether a condition holds. `others`: only for certain clients, such as those of one subnet or
 * interface. `maybe`: the condition is not understood.
 */
export type PacketMatch = boolean | 'others' | 'maybe'
export type PacketCondition = (packet: FirstPacket) => PacketMatch

/** What a rule does with a packet. `unknown` leaves the decision to a program, for example. */
export type RuleAction =
  | { readonly kind: 'accept' | 'drop' | 'return' | 'unknown' }
  | { readonly kind: 'jump' | 'goto'; readonly chain: string }

export interface FilterRule {
  readonly conditions: readonly PacketCondition[]
  /** Whether the rule selects destination ports, and so shows an intent for them. */
  readonly namesPorts: boolean
  readonly action: RuleAction
}

/** A chain on the input hook, and the other chains of its table. */
export interface PacketFilter {
  readonly chains: ReadonlyMap<string, readonly FilterRule[]>
  readonly entry: string
  readonly policy: 'accept' | 'drop'
}

/** How a chain may end. The `named-` marks say that a rule for the port was involved. */
type ChainEnding = 'accept' | 'drop' | 'return' | 'named-accept' | 'named-drop'

/** Negates a match. What holds only for other clients does not hold for this client. */
export const negate = (match: PacketMatch): PacketMatch =>
  match === 'maybe' ? match : match !== true

/** Matches an interface name that may end with a wildcard. No client arrives on `lo`. */
export function matchDevice(pattern: string, { device }: FirstPacket): PacketMatch {
  const isMatch = /[+*]$/.test(pattern)
    ? device.startsWith(pattern.slice(0, -1))
    : device === pattern
  return isMatch || (pattern !== 'lo' && 'others')
}

/** Matches a destination address or range. The node may have other addresses. */
export function matchAddress(text: string, { address }: FirstPacket): PacketMatch {
  const range = parseIpRange(text)
  return range === null ? 'maybe' : isInRanges(address, [range]) || 'others'
}

/** Returns what a filter does with a packet. It visits each rule at most once. */
export function stateOf(filter: PacketFilter, packet: FirstPacket): PortState {
  const visited = new Map<string, ReadonlySet<ChainEnding>>()

  const endingsOfRule = ({ action, namesPorts }: FilterRule): readonly ChainEnding[] => {
    if ('chain' in action) return [...endingsOfChain(action.chain)]
    if (action.kind === 'unknown') return ['accept', 'drop']
    if (action.kind === 'return' || !namesPorts) return [action.kind]
    return [action.kind, `named-${action.kind}`]
  }

  const endingsOfChain = (name: string): ReadonlySet<ChainEnding> => {
    const known = visited.get(name)
    if (known) return known
    const endings = new Set<ChainEnding>()
    visited.set(name, endings)

    for (const rule of filter.chains.get(name) ?? []) {
      const matches = rule.conditions.map((condition) => condition(packet))
      if (matches.includes(false)) continue
      const reached = new Set(endingsOfRule(rule))
      if (matches.includes('others')) {
        if (reached.has('named-accept')) endings.add('named-accept')
        continue
      }

      const comesBack = rule.action.kind === 'jump' && reached.delete('return')
      for (const ending of reached) endings.add(ending)
      if (!comesBack && !matches.includes('maybe')) return endings
    }
    return endings.add('return')
  }

  const endings = new Set(endingsOfChain(filter.entry))
  if (endings.has('return')) endings.add(filter.policy)
  if (endings.has('accept')) return endings.has('drop') ? 'unknown' : 'open'
  return endings.has('named-accept') || endings.has('named-drop') ? 'restricted' : 'blocked'
}
