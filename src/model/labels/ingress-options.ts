import { canonicalIp, isBindableIp, parseIpRange } from '../../../mesh/base/ip-address.ts'
import { parseByteSize, parseGoDuration } from '../../formats/units.ts'

/** What the labels `mesh.ingress.<published>.<option>` of a service ask for one of its ports. */
export interface IngressOptions {
  readonly protocol: 'tcp' | 'http'
  /** `draws`: the better of two drawn at random. */
  readonly balance: 'draws' | 'least' | 'round-robin' | 'source-hash'
  readonly prefer: 'any' | 'local'
  readonly proxyProtocol: 'none' | 'v1' | 'v2'
  /** Addresses of nodes to listen on; empty: those that a node serves by itself. */
  readonly listen: readonly string[]
  /**
   * Clients, as addresses or CIDRs, that are believed when they say for whom they speak: with `tcp`
   * by a PROXY header, which each of their connections must begin with.
   */
  readonly trust: readonly string[]
  /** How long a task may take to accept. */
  readonly connectTimeoutMs: number
  /** How long nothing may pass, either way. 0: no limit. Null: no limit, but one minute for UDP. */
  readonly idleTimeoutMs: number | null
  /** Open at once on one node; null: no limit. */
  readonly maxConnections: number | null
  /** Of one IPv4 address or one IPv6 /64, likewise. */
  readonly maxConnectionsPerSource: number | null
  /** A request's head must have arrived whole within this. */
  readonly headTimeoutMs: number
  readonly maxHeadBytes: number
  /** How long the client may neither send its body on nor take more of the answer. */
  readonly bodyTimeoutMs: number
  /** From the end of a request to the head of its response; null: no limit. */
  readonly answerTimeoutMs: number | null
  /** How long a client's connection may wait for its next request. */
  readonly keepAliveTimeoutMs: number
  /** Null: as much as the client likes. */
  readonly maxBodyBytes: number | null
  /** Of so many requests one is told in the access log, drawn at random; null: none. */
  readonly accessLogEvery: number | null
}

export const defaultIngressOptions: IngressOptions = {
  protocol: 'tcp',
  balance: 'draws',
  prefer: 'any',
  proxyProtocol: 'none',
  listen: [],
  trust: [],
  connectTimeoutMs: 3000,
  idleTimeoutMs: null,
  maxConnections: null,
  maxConnectionsPerSource: null,
  headTimeoutMs: 10_000,
  maxHeadBytes: 16 * 1024,
  bodyTimeoutMs: 25_000,
  answerTimeoutMs: null,
  keepAliveTimeoutMs: 60_000,
  maxBodyBytes: null,
  accessLogEvery: null,
}

export interface IngressOption {
  /** Null when the value is none. */
  readonly read: (value: string) => Partial<IngressOptions> | null
  /** All there are, when they can be listed; else what a value must be. */
  readonly values: readonly string[] | string
  /** Has an effect with this protocol only. */
  readonly only: IngressOptions['protocol'] | null
}

/** By name; the order is that in which people read them. */
export const ingressOptions: Readonly<Record<string, IngressOption>> = {
  protocol: word({ tcp: { protocol: 'tcp' }, http: { protocol: 'http' } }),
  prefer: word({ any: { prefer: 'any' }, local: { prefer: 'local' } }),
  balance: word({
    least: { balance: 'least' },
    'round-robin': { balance: 'round-robin' },
    'source-hash': { balance: 'source-hash' },
  }),
  'proxy-protocol': word({ v1: { proxyProtocol: 'v1' }, v2: { proxyProtocol: 'v2' } }),
  listen: list(
    (item) => (isBindableIp(item) ? canonicalIp(item) : null),
    'IP addresses such as 10.0.0.7,fd00::7 (unicast; no leading zeros, no IPv6 link-local)',
    (listen) => ({ listen }),
  ),
  trust: list(
    (item) => (parseIpRange(item) === null ? null : item),
    'addresses or CIDRs such as 10.0.0.0/8,192.0.2.7 (no leading zeros)',
    (trust) => ({ trust }),
  ),
  'connect-timeout': duration((connectTimeoutMs) => ({ connectTimeoutMs }), null),
  'idle-timeout': optionalTimeout((idleTimeoutMs) => ({ idleTimeoutMs }), null),
  'max-connections': amount((maxConnections) => ({ maxConnections })),
  'max-connections-per-source': amount((maxConnectionsPerSource) => ({ maxConnectionsPerSource })),
  'header-timeout': duration((headTimeoutMs) => ({ headTimeoutMs })),
  'body-timeout': duration((bodyTimeoutMs) => ({ bodyTimeoutMs })),
  'response-timeout': optionalTimeout((ms) => ({ answerTimeoutMs: ms === 0 ? null : ms }), 'http'),
  'keep-alive-timeout': duration((keepAliveTimeoutMs) => ({ keepAliveTimeoutMs })),
  'max-header-size': size([1024, 64 * 1024], (maxHeadBytes) => ({ maxHeadBytes }), '1k to 64k'),
  'max-body-size': size([0, 2 ** 50], (maxBodyBytes) => ({ maxBodyBytes }), 'a size such as 10m'),
  'access-log': share((accessLogEvery) => ({ accessLogEvery })),
}

function word(values: Readonly<Record<string, Partial<IngressOptions>>>): IngressOption {
  return {
    read: (value) => (Object.hasOwn(values, value) ? (values[value] ?? null) : null),
    values: Object.keys(values),
    only: null,
  }
}

function list(
  readItem: (text: string) => string | null,
  values: string,
  set: (items: readonly string[]) => Partial<IngressOptions>,
): IngressOption {
  const most = 64
  return {
    read: (value) => {
      const items = value.split(',')
      if (items.length > most) return null
      const read = items.map((item) => readItem(item.trim()))
      return read.every((item) => item !== null) ? set([...new Set(read)]) : null
    },
    values,
    only: null,
  }
}

function amount(set: (count: number) => Partial<IngressOptions>): IngressOption {
  const most = 1_000_000
  return {
    read: (value) =>
      /^[1-9]\d{0,6}$/.test(value) && Number(value) <= most ? set(Number(value)) : null,
    values: `a number from 1 to ${most}`,
    only: null,
  }
}

/** A timeout that bounds what a connection can cost the ingress, and so cannot be switched off. */
function duration(
  set: (ms: number) => Partial<IngressOptions>,
  only: IngressOption['only'] = 'http',
): IngressOption {
  return {
    read: (value) => {
      const ms = parseGoDuration(value)
      return ms !== null && ms >= 1 && ms <= Number.MAX_SAFE_INTEGER ? set(ms) : null
    },
    values: 'a duration such as 10s or 48h, and not 0: this timeout protects the ingress',
    only,
  }
}

/** A timeout that `0` switches off. */
function optionalTimeout(
  set: (ms: number) => Partial<IngressOptions>,
  only: IngressOption['only'],
): IngressOption {
  const { read } = duration(set, only)
  return {
    read: (value) => (parseGoDuration(value) === 0 ? set(0) : read(value)),
    values: 'a duration such as 10s or 48h, or 0 for no timeout',
    only,
  }
}

function size(
  [least, most]: readonly [number, number],
  set: (bytes: number) => Partial<IngressOptions>,
  values: string,
): IngressOption {
  return {
    read: (value) => {
      const bytes = parseByteSize(value)
      return bytes !== null && bytes >= least && bytes <= most ? set(bytes) : null
    },
    values,
    only: 'http',
  }
}

function share(set: (every: number) => Partial<IngressOptions>): IngressOption {
  return {
    read: (value) => {
      const every = value === 'all' ? '1' : /^1\/([1-9]\d{0,6})$/.exec(value)?.[1]
      return every === undefined ? null : set(Number(every))
    },
    values: 'all, or a share such as 1/100',
    only: 'http',
  }
}

/** Names of the options that mean something for a published UDP port. */
export const udpOptions: readonly string[] = [
  'prefer',
  'balance',
  'listen',
  'idle-timeout',
  'max-connections',
  'max-connections-per-source',
]

/**
 * Former option names, with their replacements. The API rejects them in a new or updated spec, but
 * they stay in effect for a service that an earlier version stored.
 */
export const renamedOptions: ReadonlyMap<string, string> = new Map([
  ['answer-timeout', 'response-timeout'],
  ['head-timeout', 'header-timeout'],
  ['max-head', 'max-header-size'],
  ['max-body', 'max-body-size'],
])
