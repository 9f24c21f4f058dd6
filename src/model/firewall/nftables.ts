// Parses the output of `nft --json list`, as libnftables-json(5) describes it.
import { parseJsonObject } from '#mesh/base/json.ts'
import { matchAddress, matchDevice, negate } from './filter.ts'
import type {
  PacketCondition,
  PacketFilter,
  FilterRule,
  PacketMatch,
  FirstPacket,
  RuleAction,
} from './filter.ts'

/** The full name of a chain. */
export interface InputChain {
  readonly family: string
  readonly table: string
  readonly chain: string
}

/** The elements of the named sets and maps, by `@NAME`. */
type NamedSets = ReadonlyMap<unknown, readonly unknown[]>

/** Returns a nested field of a JSON value, or undefined. */
const at = (json: unknown, ...path: readonly string[]): unknown =>
  path.reduce<unknown>((it, key) => (it instanceof Object ? Reflect.get(it, key) : undefined), json)
const textAt = (json: unknown, ...path: readonly string[]): string => String(at(json, ...path))
const asList = (json: unknown): readonly unknown[] => (Array.isArray(json) ? json : [json])
const objectsOf = (document: unknown, kind: string): unknown[] =>
  asList(at(document, 'nftables')).flatMap((it) => at(it, kind) ?? [])

/** Lists the chains that filter incoming IPv4 packets. Returns null if the listing is not JSON. */
export function inputChainsOf(listing: string): InputChain[] | null {
  const document = parseJsonObject(listing)
  if (!document) return null
  return objectsOf(document, 'chain')
    .filter((it) => at(it, 'hook') === 'input' && at(it, 'type') === 'filter')
    .map((it) => ({
      family: textAt(it, 'family'),
      table: textAt(it, 'table'),
      chain: textAt(it, 'name'),
    }))
    .filter(({ family }) => family === 'ip' || family === 'inet')
}

/** Returns the filter of the chain `entry` in the listing of a table, or null if it is missing. */
export function parseNftables(listing: string, entry: string): PacketFilter | null {
  const document = parseJsonObject(listing)
  const base = objectsOf(document, 'chain').find((it) => at(it, 'name') === entry)
  if (base === undefined) return null

  const named = [...objectsOf(document, 'set'), ...objectsOf(document, 'map')]
  const sets = new Map(named.map((it) => [`@${textAt(it, 'name')}`, asList(at(it, 'elem') ?? [])]))
  const chains = new Map<string, FilterRule[]>()
  for (const rule of objectsOf(document, 'rule')) {
    const rules = chains.getOrInsertComputed(textAt(rule, 'chain'), () => [])
    for (const parsed of parseRule(asList(at(rule, 'expr')), sets)) rules.push(parsed)
  }
  return { chains, entry, policy: at(base, 'policy') === 'drop' ? 'drop' : 'accept' }
}

/** Parses the statements of a rule. A verdict map gives one rule for each of its entries. */
function parseRule(statements: readonly unknown[], sets: NamedSets): FilterRule[] {
  const leading = statements.slice(0, -1)
  const last = statements.at(-1)
  const map = at(last, 'vmap')
  if (map !== undefined) {
    return elementsOf(at(map, 'data'), sets).flatMap((entry) => {
      const [right, verdict] = asList(entry)
      const match = { op: '==', left: at(map, 'key'), right }
      return parseRule([...leading, { match }, verdict], sets)
    })
  }

  const action = actionOf(last)
  if (action === null) return []
  const namesPorts = leading.some(
    (it) =>
      at(it, 'match', 'left', 'payload', 'field') === 'dport' && at(it, 'match', 'op') === '==',
  )
  return [{ conditions: leading.map((it) => conditionOf(it, sets)), namesPorts, action }]
}

function actionOf(statement: unknown): RuleAction | null {
  const [kind] = Object.keys(statement ?? {})
  if (kind === 'accept' || kind === 'drop' || kind === 'return') return { kind }
  if (kind === 'jump' || kind === 'goto') return { kind, chain: textAt(statement, kind, 'target') }
  if (kind === 'reject') return { kind: 'drop' }
  return kind === 'queue' || kind === 'xt' ? { kind: 'unknown' } : null
}

const elementsOf = (json: unknown, sets: NamedSets): readonly unknown[] =>
  sets.get(json) ?? asList(at(json, 'set') ?? json)

function conditionOf(statement: unknown, sets: NamedSets): PacketCondition {
  const [kind] = Object.keys(statement ?? {})
  if (kind === 'counter' || kind === 'log' || kind === 'mangle') return () => true
  // The client is within every rate limit.
  if (kind === 'limit' || kind === 'ct count') return () => at(statement, kind, 'inv') !== true

  const [op, left, right] = ['op', 'left', 'right'].map((key) => at(statement, 'match', key))
  const header = at(left, 'payload', 'protocol') ?? 'ip'
  const field = at(left, 'payload', 'field') ?? at(left, 'meta', 'key') ?? at(left, 'ct', 'key')
  const elements = elementsOf(right, sets)
  return (packet) => {
    if (header !== 'ip' && header !== 'th' && header !== packet.protocol) return false
    if (op !== '==' && op !== '!=' && op !== 'in') return 'maybe'
    const match = matchField(String(field), elements, packet)
    return op === '!=' ? negate(match) : match
  }
}

function matchField(field: string, elements: readonly unknown[], packet: FirstPacket): PacketMatch {
  // A list of banned addresses can be long, so it is not searched.
  if (field === 'saddr') return at(elements[0], 'prefix', 'len') === 0 || 'others'
  const matcher = matchers[field]
  if (matcher === undefined) return 'maybe'
  const matches = new Set(elements.map((it) => matcher(at(it, 'elem', 'val') ?? it, packet)))
  return ([true, 'maybe', 'others'] as const).find((match) => matches.has(match)) ?? false
}

type ElementMatcher = (element: unknown, packet: FirstPacket) => PacketMatch

const protocolNumbers: Readonly<Record<string, number>> = { tcp: 6, udp: 17 }
const isProtocol: ElementMatcher = (it, { protocol }) =>
  it === protocol || it === protocolNumbers[protocol] || it === 'ip'
const isDevice: ElementMatcher = (it, packet) => matchDevice(String(it), packet)

const matchers: Readonly<Record<string, ElementMatcher>> = {
  dport(element, { port }) {
    const [first, last = first] = asList(at(element, 'range') ?? element)
    return typeof first === 'number' ? first <= port && port <= Number(last) : 'maybe'
  },
  daddr(element, packet) {
    const prefix = at(element, 'prefix')
    const range = prefix ? `${textAt(prefix, 'addr')}/${textAt(prefix, 'len')}` : String(element)
    return matchAddress(range, packet)
  },
  sport: () => 'others',
  protocol: isProtocol,
  l4proto: isProtocol,
  iif: isDevice,
  iifname: isDevice,
  nfproto: (it) => it === 'ipv4',
  pkttype: (it) => it === 'host',
  state: (it) => it === 'new',
  status: () => false,
}
