// Parses the output of `iptables -S`.
import { matchAddress, matchDevice, negate, stateOf } from './filter.ts'
import type {
  PacketCondition,
  PacketFilter,
  FilterRule,
  PacketMatch,
  FirstPacket,
  RuleAction,
} from './filter.ts'

type OptionMatcher = (values: readonly string[], packet: FirstPacket) => PacketMatch

const always: OptionMatcher = () => true
const onlyOthers: OptionMatcher = () => 'others'
const isNew: OptionMatcher = ([states = '']) => states.split(',').includes('NEW')
const hasPort: OptionMatcher = ([list = ''], { port }) =>
  list.split(',').some((range) => {
    const [first = 0, last = first] = range.split(':').map(Number)
    return first <= port && port <= last
  })

const matchers: Readonly<Record<string, OptionMatcher>> = {
  '-p': ([name], { protocol }) => name === protocol,
  '-i': ([pattern = ''], packet) => matchDevice(pattern, packet),
  '-d': ([range = ''], packet) => matchAddress(range, packet),
  '-o': ([pattern = '']) => /^(?:docker|br-)/.test(pattern),
  '-s': onlyOthers,
  '-f': () => false,
  '--src-range': onlyOthers,
  '--sport': onlyOthers,
  '--sports': onlyOthers,
  '--match-set': ([, direction]) => (direction === 'src' ? 'others' : 'maybe'),
  '--dport': hasPort,
  '--dports': hasPort,
  '--state': isNew,
  '--ctstate': (values, packet) =>
    isNew(values, packet) || (packet.original !== undefined && /\bDNAT\b/.test(values[0] ?? '')),
  '--ctdir': ([direction]) => direction === 'ORIGINAL',
  '--ctorigsrc': onlyOthers,
  '--ctorigdst': ([range = ''], packet) => matchAddress(range, { ...packet, ...packet.original }),
  '--ctorigdstport': (values, packet) => hasPort(values, { ...packet, ...packet.original }),
  '--dst-type': ([types = ''], { original }) =>
    types.split(',').includes(original ? 'UNICAST' : 'LOCAL'),
  '--tcp-flags': ([mask = '', set]) => set === (mask.includes('SYN') ? 'SYN' : 'NONE'),
  // The client is within every rate limit.
  '--limit': always,
  '--limit-burst': always,
  '--update': onlyOthers,
  '--rcheck': onlyOthers,
  '--connlimit-above': onlyOthers,
  '--hashlimit-above': onlyOthers,
  '--comment': always,
}

const actions = new Map<string, RuleAction>([
  ['ACCEPT', { kind: 'accept' }],
  ['DROP', { kind: 'drop' }],
  ['REJECT', { kind: 'drop' }],
  ['RETURN', { kind: 'return' }],
  ['NFQUEUE', { kind: 'unknown' }],
])

/** Returns the filter of the chain INPUT. */
export function parseIptables(listing: string): PacketFilter {
  const chains = new Map<string, FilterRule[]>()
  for (const [, chain = '', text = ''] of listing.matchAll(/^-A (\S+)( .*)$/gm)) {
    const rule = parseRule(text.replaceAll(/"(?:[^"\\]|\\.)*"/g, 'TEXT'))
    if (rule) chains.getOrInsertComputed(chain, () => []).push(rule)
  }
  return { chains, entry: 'INPUT', policy: /^-P INPUT DROP$/m.test(listing) ? 'drop' : 'accept' }
}

/** The first address of a container on the engine's default bridge. */
const containerAddress = '172.17.0.2'

/**
 * Whether the chain DOCKER-USER may keep a client from a container that publishes the packet's port.
 *
 * @param filter - The result of `parseIptables`.
 */
export function isClosedByDockerUser(
  filter: PacketFilter,
  packet: FirstPacket,
  targetPort: number,
): boolean {
  const forwarded = { ...packet, address: containerAddress, port: targetPort, original: packet }
  return stateOf({ ...filter, entry: 'DOCKER-USER', policy: 'accept' }, forwarded) !== 'open'
}

/** Whether ufw's rules decide. Some cloud images reject everything ahead of them. */
export const isRuledByUfw = (listing: string): boolean =>
  listing.includes('-j ufw-user-input') &&
  /^-A INPUT -j (ufw-before-input|REJECT|DROP)/m.exec(listing)?.[1] === 'ufw-before-input'

function parseRule(text: string): FilterRule | null {
  const [, options = '', verb, chain] = /^(.*?) -([jg]) (\S+)/.exec(text) ?? []
  if (chain === undefined) return null

  const conditions: PacketCondition[] = []
  // A module is judged by its options. A module without options is not understood.
  const bare = options.replaceAll(/ -m (?:(?:tcp|udp)\b|\S+(?= (?:! )?--))/g, '')
  for (const [, not, name = '', rest = ''] of bare.matchAll(/ (! )?(-\S+)((?: [^-!\s]\S*)*)/g)) {
    const values = rest.trim().split(' ')
    const match: PacketCondition = (packet) => matchers[name]?.(values, packet) ?? 'maybe'
    conditions.push(not ? (packet) => negate(match(packet)) : match)
  }

  // A target such as LOG acts like an empty chain.
  const action = actions.get(chain) ?? { kind: verb === 'g' ? 'goto' : 'jump', chain }
  return { conditions, namesPorts: /[^!] --dport/.test(options), action }
}
