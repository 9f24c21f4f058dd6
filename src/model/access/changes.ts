// The difference between two lists of ways: what opens, and what closes.
import type { EdgeService } from '../edge/declarations.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import { describeOwner } from '../edge/ownership.ts'
import { allOf, overlapOf } from '../edge/rule-overlap.ts'
import { coversChecks, hasMovedToStack } from './guard-strength.ts'
import { GuardedWays } from './guarded-ways.ts'
import { allPorts, describeClients, describeGuards, isOpenToAnyone, wayKeyOf } from './way.ts'
import {
  describeAllowed,
  withoutRepeats,
  type AccessDestination,
  type AccessWay,
  type AllowedCaller,
} from './way.ts'

/** A change of one way. */
export interface WayChange {
  /** `opens`: a client gets through that did not before. `restricts`: the way stays, for fewer clients. */
  readonly effect: 'opens' | 'restricts' | 'closes'
  /** The way after the change, or the way that closes. */
  readonly way: AccessWay
  /** The guarded or refusing way that has kept those clients out until now. */
  readonly lifted?: AccessWay
  /** Names the allowed callers that a network no longer admits. A way that opens can lose callers too. */
  readonly lost?: readonly string[]
}

/**
 * Leaves out the open routes that are the same object in both lists. `listWays` reuses only the ways of a
 * router that has its hosts to itself, so no comparison depends on them.
 */
export function withoutUnchangedRoutes(
  before: readonly AccessWay[],
  after: readonly AccessWay[],
): [AccessWay[], AccessWay[]] {
  const unchanged = new Set(before).intersection(new Set(after))
  const matters = (way: AccessWay): boolean =>
    !unchanged.has(way) || way.kind !== 'route' || way.guards.length > 0
  return [before.filter(matters), after.filter(matters)]
}

/** Compares the ways before and after a change. The result is empty if no client would notice it. */
export function diffWays(before: readonly AccessWay[], after: readonly AccessWay[]): WayChange[] {
  const old = usableWays(before)
  const next = usableWays(after)
  addLostExceptions(old, next)
  addLostExceptions(next, old)
  const guarded = new GuardedWays(before)

  const changes: WayChange[] = []
  for (const [key, way] of next) {
    const former = old.get(key)
    if (former === way) continue
    if (former === undefined) {
      const lifted = isOpenToAnyone(way) && guarded.findBypassedBy(way)
      changes.push({ effect: 'opens', way, ...(lifted && { lifted }) })
    } else if (admitsMore(way, former)) {
      const wasGuarded = former.guards.length > 0 || former.clients.kind === 'nobody'
      changes.push({
        effect: 'opens',
        way,
        ...(wasGuarded && { lifted: former }),
        ...lossOf(former, way),
      })
    } else if (admitsMore(former, way)) {
      const effect = way.clients.kind === 'nobody' ? 'closes' : 'restricts'
      changes.push({ effect, way, ...lossOf(former, way) })
    }
  }

  const uncompared = [...next.values()].filter(({ route }) => route?.isUncompared)
  for (const [key, way] of old) {
    if (next.has(key)) continue
    changes.push({ effect: 'closes', way })
    const heir = way.guards.length > 0 && uncompared.find((it) => mayInherit(it, way))
    if (heir) changes.push({ effect: 'opens', way: heir, lifted: way })
  }

  // That a service comes and goes with its stack's own network is no news.
  const staying = destinationNamesOf(before).intersection(destinationNamesOf(after))
  const news = changes.filter(
    ({ way }) => !isPrivateNetwork(way) || staying.has(way.destination.name),
  )
  const byEffect = Map.groupBy(news, ({ effect }) => effect)
  return [...byEffect.values()].flatMap((group) => withoutRepeats(group, ({ way }) => way))
}

/** Whether a route whose exceptions are not known may get the requests of a closed way, without its guards. */
function mayInherit(way: AccessWay, closed: AccessWay): boolean {
  if (!way.route || way.route.entryPoint !== closed.route?.entryPoint) return false
  return (
    overlapOf(allOf(way.route.term.conditions), closed.route.term) !== 'none' &&
    admitsMore(way, closed)
  )
}

const destinationNamesOf = (ways: readonly AccessWay[]) =>
  new Set(ways.map(({ destination }) => destination.name))

const isPrivateNetwork = ({ clients }: AccessWay): boolean =>
  clients.kind === 'network' && clients.isPrivate

const usableWays = (ways: readonly AccessWay[]): Map<string, AccessWay> =>
  new Map(ways.filter((it) => it.clients.kind !== 'nobody').map((way) => [wayKeyOf(way), way]))

/** Orders the clients that one address can have, from none to the most. */
function breadthOf(way: AccessWay): number {
  if (way.clients.kind === 'nobody') return 0
  return way.clients.kind === 'proxies' || isPrivateNetwork(way) ? 1 : 2
}

const allowedOf = ({ clients }: AccessWay) =>
  clients.kind === 'network' ? clients.allowed : undefined

/** Names the allowed callers of `former` that `way` refuses, wholly or in part. */
function lossOf(former: AccessWay, way: AccessWay): Pick<WayChange, 'lost'> {
  const [before, after] = [former, way].map(allowedOf)
  if (before === undefined || after === undefined) return {}

  const lost = before
    .filter((caller) => !isAmong(caller, after))
    .map((caller) => {
      const isPartlyAllowed = after.some((it) => isAmong(it, [caller]))
      return `${isPartlyAllowed ? 'other calls of ' : ''}${describeAllowed(caller)}`
    })
  return lost.length > 0 ? { lost: [...new Set(lost)] } : {}
}

function admitsMore(way: AccessWay, other: AccessWay): boolean {
  const [callers, otherCallers] = [way, other].map(allowedOf)
  if (otherCallers) return callers?.some((it) => !isAmong(it, otherCallers)) ?? true
  if (callers) return false

  return (
    breadthOf(way) > breadthOf(other) ||
    (breadthOf(way) > 0 && !coversChecks(checksOf(way), checksOf(other), isSameServer))
  )
}

const isAmong = (caller: AllowedCaller, others: readonly AllowedCaller[]): boolean =>
  others.some((other) =>
    (['service', 'stack', 'port'] as const).every(
      (key) => other[key] === undefined || other[key] === caller[key],
    ),
  )

const checksOf = ({ guards }: AccessWay) => guards.map(({ check }) => check)

/** Whether a login keeps its server. A state may lack the server, as one side of an import does. */
const isSameServer = (left?: EdgeService, right?: EdgeService): boolean =>
  !left || !right || hasMovedToStack(left, right) || hasMovedToStack(right, left)

/** The most routes that are tried as the successor of a route that has restricted a path. */
const maxWiderRoutes = 16

/**
 * Adds a way to both maps for each path that another route restricts only in `from`. When the router
 * of a guarded `/admin` is removed, that path does not close: the site's route gets its requests.
 */
function addLostExceptions(from: Map<string, AccessWay>, to: Map<string, AccessWay>): void {
  for (const [key, way] of from) {
    const counterpart = to.get(key)
    if (!way.route?.exceptions.length || counterpart?.route === undefined) continue
    const { entryPoint, exceptions: remaining } = counterpart.route
    const addresses = new Set(remaining.map(({ address }) => address))
    const wider = remaining.slice(0, maxWiderRoutes).flatMap((it) => it.linked.router.matcher ?? [])

    for (const { linked, term, address, guards, isRestricted } of way.route.exceptions) {
      if (!isRestricted || addresses.has(address)) continue
      if (wider.some((matcher) => overlapOf(matcher, term) === 'all')) continue

      const usualAddress = way.route.usualAddress && withOriginOf(way.route.usualAddress, address)
      const route = {
        linked,
        term,
        entryPoint,
        exceptions: [],
        ...(usualAddress && { usualAddress }),
      }
      const clients =
        guards.length > 0 && leadsTo(linked, way.destination)
          ? way.clients
          : ({ kind: 'nobody' } as const)
      const part = { ...way, address, guards, clients, route }
      from.getOrInsert(wayKeyOf(part), part)
      const open = {
        ...counterpart,
        address,
        route: { ...route, linked: counterpart.route.linked },
      }
      to.getOrInsert(wayKeyOf(part), open)
    }
  }
}

function leadsTo({ backend }: LinkedRouter, { name }: AccessDestination): boolean {
  const { members = [], servers = [] } = backend ?? {}
  return (
    members.some(({ serviceName }) => serviceName === name) ||
    servers.some(({ host }) => host === name)
  )
}

const originPattern = /^\w+:\/\/[^/ ]*/

const withOriginOf = (source: string, address: string): string =>
  address.replace(originPattern, () => originPattern.exec(source)?.[0] ?? '')

const kindsOf = (way: AccessWay): string =>
  checksOf(way)
    .map(({ kind }) => kind)
    .join()

/** Describes a change in one line, such as `opens port 8080 to web:80, for anyone`. */
export function describeWayChange({ effect, way, lifted, lost }: WayChange): string {
  const port = way.port === allPorts ? '' : `:${way.port.replace('/tcp', '')}`
  const subject = `${effect} ${way.address} to ${way.destination.name}${port}`
  if (effect === 'closes') return subject

  const guards = describeGuards(way.guards)
  const text = `${subject}, ${guards ? `guarded by ${guards}` : `for ${describeClients(way)}`}`
  if (lost) return `${text}; now refuses ${lost.join(', ')}`
  if (lifted?.route === undefined) return text
  const former = describeGuards(lifted.guards)
  if (former !== '' && former === guards) return `${text}, which now admits other clients`
  if (guards !== '' && kindsOf(way) === kindsOf(lifted)) return `${text}, in place of ${former}`
  const { router, service } = lifted.route.linked
  const route = `route ${router.name} of ${describeOwner(service)}`
  if (former === '') return `${text}; until now, ${route} has answered these requests itself`
  return `${text}, without the ${former} of ${route}`
}
