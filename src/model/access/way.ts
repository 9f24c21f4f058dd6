// A way: one address at which clients reach a service, a container or a server, and what guards it.
import { listOf } from '../formats/words.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import { publicSubnetsOf } from '../edge/private-entry-points.ts'
import type { RuleTerm } from '../edge/rule-overlap.ts'
import type { GuardCheck } from '../edge/link/guards.ts'
import { isFieldCondition } from './route-address.ts'

/** What a way leads to. A server is an address outside the cluster that the dynamic file names. */
export interface AccessDestination {
  readonly kind: 'service' | 'container' | 'server'
  /** The name for operators. It is unique, and known before a service is created. */
  readonly name: string
  /** Its stack or Compose project, or an empty string. */
  readonly stack: string
  /** The names of the ways that are open on purpose, from the label `mesh.ignore-bypass`. */
  readonly openWays: readonly string[]
}

/** A check that a client must pass. */
export interface AccessGuard {
  /** The guard for operators. It holds no secret. */
  readonly text: string
  /** The check itself. It may hold password hashes, and must never be shown. */
  readonly check: GuardCheck
}

/** A service with its stack, a whole stack or, with neither, every container. */
export interface AllowedCaller {
  readonly service?: string
  readonly stack?: string | undefined
  /** The only port that it may call. */
  readonly port?: number
}

/** Who can connect to a way, before its guards. */
export type AccessClients =
  /** `node`: the programs of a node. `proxies`: the edge's trusted proxies. */
  | {
      readonly kind: 'anyone' | 'node' | 'proxies' | 'nobody'
      /**
       * For an internal entry point: the networks of the edge's aliases. It counts as open to anyone
       * all the same, because a tunnel on such a network usually brings the internet's requests.
       */
      readonly through?: readonly string[]
      /** For an entry point with an address: its addresses, subnets and interfaces. */
      readonly on?: readonly string[]
    }
  | {
      readonly kind: 'network'
      /** All that is known to be on the network, including the destination. */
      readonly members: readonly AccessDestination[]
      /** Whether containers that are not among `members` can be on it. */
      readonly isAttachable: boolean
      /** Whether only the services of one stack can use it. */
      readonly isPrivate: boolean
      /** Whether it is an overlay network that is not isolated yet. */
      readonly canIsolate: boolean
      /** The only callers beside its own tasks, if the destination is a restricted service. */
      readonly allowed?: readonly AllowedCaller[]
    }

/** A part of a way's requests that a route with a higher priority takes. */
export interface WayException {
  readonly linked: LinkedRouter
  readonly term: RuleTerm
  readonly address: string
  readonly guards: readonly AccessGuard[]
  /** Whether that route has a guard, or passes the requests to no task. */
  readonly isRestricted: boolean
}

/** What only a way through the edge has. */
export interface WayRoute {
  readonly linked: LinkedRouter
  /** The alternative of the router's rule that the way stands for. */
  readonly term: RuleTerm
  /** The edge's name of the entry point. */
  readonly entryPoint: string
  readonly exceptions: readonly WayException[]
  /** Too many routes overlap with it, so `exceptions` is empty although it may have some. */
  readonly isUncompared?: true
  /** For cleartext on the HTTPS port, and TLS on the HTTP port: the address with the usual port. */
  readonly usualAddress?: string
}

/** One way to a destination. */
export interface AccessWay {
  readonly destination: AccessDestination
  /** The destination's port, such as `80/tcp`, or `allPorts`. */
  readonly port: string
  readonly kind: 'route' | 'published-port' | 'host-port' | 'network'
  /** What `mesh.ignore-bypass` calls it: the name of a router or a network, a site, or a published port. */
  readonly name: string
  /** Where clients connect, such as `https://a.test/admin`, `port 8080` or `network back`. */
  readonly address: string
  readonly clients: AccessClients
  /** A client must pass all of them. */
  readonly guards: readonly AccessGuard[]
  readonly route?: WayRoute
}

/** The `port` of a way that leads to every port of its destination. */
export const allPorts = 'all'

const wayKeys = new WeakMap<AccessWay, string>()

/** Identifies a way among the ways of two states. The name of its router does not count. */
export const wayKeyOf = (way: AccessWay): string => wayKeys.getOrInsertComputed(way, buildWayKey)

const isOnPrivateEntryPoint = ({ guards }: AccessWay): boolean =>
  guards.some(({ check }) => check.kind === 'entry-point')

function buildWayKey(way: AccessWay): string {
  const { destination, port, address, route } = way
  // A private entry point can share its port, and so an address, with a public one.
  const place = isOnPrivateEntryPoint(way) ? `${address} on ${route?.entryPoint}` : address
  const fields = route?.term.conditions.filter(isFieldCondition) ?? []
  return `${destination.name} ${port} ${place} ${fields.map((it) => JSON.stringify(it)).join()}`
}

/** Whether any client outside the cluster can use a way. */
export const isOpenToAnyone = ({ clients, guards }: AccessWay): boolean =>
  clients.kind === 'anyone' && guards.length === 0

/** Lists guards for operators. The result is empty without guards. */
export const describeGuards = (guards: readonly AccessGuard[]): string =>
  guards.map(({ text }) => text).join(' + ')

const clientTexts = {
  anyone: 'anyone',
  node: 'programs on the node',
  proxies: 'trusted proxies',
  nobody: 'nobody',
}
const maxNamedMembers = 4

/** Says who can connect to a way. */
export function describeClients(way: AccessWay): string {
  const { clients, destination } = way
  if (clients.kind !== 'network') {
    const { kind, through, on } = clients
    if (on && kind === 'anyone' && isOnPrivateEntryPoint(way)) {
      return `${['private clients', ...publicSubnetsOf(on)].join(' and ')} on ${on.join(' or ')}`
    }
    if (on) return `${clientTexts[kind]} who can reach ${on.join(' or ')}`
    return clientTexts[kind] + (through ? ` through network ${through.join(' or ')}` : '')
  }
  const { members, isAttachable, allowed } = clients
  if (allowed) {
    return `only ${[...new Set(allowed.map(describeAllowed))].join(', ') || 'its own tasks'}`
  }

  const named = members.slice(0, maxNamedMembers).filter(({ name }) => name !== destination.name)
  const more = members.length - 1 - named.length
  const names = [
    ...named.map(({ name }) => name),
    ...(more > 0 ? [`${more} more`] : []),
    ...(isAttachable ? ['attached containers'] : []),
  ]
  return listOf(names) || 'its own tasks'
}

/** Names an allowed caller, such as `stack shop on port 80`. */
export function describeAllowed({ service, stack, port }: AllowedCaller): string {
  const who = service ?? (stack === undefined ? 'any container' : `stack ${stack}`)
  return port === undefined ? who : `${who} on port ${port}`
}

/** Lists the addresses within a way that another route guards or refuses. */
export const restrictedPartsOf = ({ route }: AccessWay): string[] => [
  ...new Set(route?.exceptions.flatMap((it) => (it.isRestricted ? it.address : []))),
]

const repeatKeyOf = (way: AccessWay): string =>
  [wayKeyOf(way), way.clients.kind, describeGuards(way.guards), way.route?.exceptions.length].join()

/**
 * Leaves out each item for an address such as `http://a.test:443` that only repeats the item for
 * the usual port. A router that names no entry point has both.
 */
export function withoutRepeats<Item>(
  items: readonly Item[],
  wayOf: (item: Item) => AccessWay,
): Item[] {
  const keys = new Set(items.map(wayOf).map(repeatKeyOf))
  return items.filter((item) => {
    const way = wayOf(item)
    const address = way.route?.usualAddress
    return address === undefined || !keys.has(repeatKeyOf({ ...way, address }))
  })
}
