// Decides whether one way leads past the guards of another way to the same destination.
import { middlewareRows, type Middleware } from '../edge/middleware.ts'
import type { Matcher } from '../edge/route-model.ts'
import { overlapOf, type RuleTerm } from '../edge/rule-overlap.ts'
import { missingIn } from './guard-strength.ts'
import { isHostCondition } from './route-address.ts'
import { allPorts, type AccessWay, type WayRoute } from './way.ts'

/** The most guarded paths of one destination with which a way is compared. Bounded, because the comparisons block the manager. */
const maxGuardedPaths = 64

/** The guarded ways of one state. */
export class GuardedWays {
  readonly #byDestination: ReadonlyMap<string, readonly AccessWay[]>
  /** The results of `#stricterThan`. Hundreds of hosts of one service usually share one result. */
  readonly #stricter = new Map<string, readonly AccessWay[]>()

  constructor(ways: readonly AccessWay[]) {
    const guarded = ways.filter(({ guards }) => guards.length > 0)
    this.#byDestination = Map.groupBy(guarded, ({ destination }) => destination.name)
  }

  /** Whether any way to the destination of `way` has a guard. */
  guardsDestinationOf({ destination }: AccessWay): boolean {
    return this.#byDestination.has(destination.name)
  }

  /**
   * Finds a guarded way whose requests can also go through `way`, as the requests for `a.test/admin` can go
   * through a published port. A path that is not compared because of `maxGuardedPaths` counts as bypassed.
   */
  findBypassedBy(way: AccessWay): AccessWay | undefined {
    if (way.clients.kind !== 'anyone' || !this.guardsDestinationOf(way)) return undefined
    const key = `${way.destination.name} ${way.port} ${JSON.stringify(way.guards)}`
    const stricter = this.#stricter.getOrInsertComputed(key, () => this.#stricterThan(way))

    return stricter.find(
      ({ route }, at) =>
        at >= maxGuardedPaths || !way.route || !route || admitsRequestsOf(way.route, route),
    )
  }

  /** Lists the ways to the port of `way` that have its guards and more, with one way for each path. */
  #stricterThan(way: AccessWay): AccessWay[] {
    const stricter = (this.#byDestination.get(way.destination.name) ?? []).filter(
      (other) =>
        (way.port === other.port || way.port === allPorts) && hasOnlyPartOfGuards(way, other),
    )
    return [...Map.groupBy(stricter, pathKeyOf).values()].flatMap((same) => same.slice(0, 1))
  }
}

/**
 * Whether `way` has no guard, or only some of the guards of `other`. A ban service on every router is a
 * `forwardauth` too, so `b.test` with only that guard still leads past the password of `a.test/admin`.
 */
const hasOnlyPartOfGuards = ({ guards }: AccessWay, other: AccessWay): boolean =>
  guards.length < other.guards.length &&
  missingIn(other.guards, guards).length === 0 &&
  missingIn(guards, other.guards).length > 0

/** Identifies what `admitsRequestsOf` reads of a guarded way. */
const pathKeyOf = ({ route }: AccessWay): string =>
  route ? JSON.stringify(requestsOf(route).conditions) + pathChangesOf(route) : ''

/** Returns the requests that a route guards, on any host. A route with `ClientIP` leaves all other clients to the next route. */
const requestsOf = ({ term }: WayRoute): RuleTerm => ({
  ...term,
  host: null,
  conditions: term.conditions.filter((it) => it.kind !== 'client-ip' && !isHostCondition(it)),
})

/**
 * Whether `open` passes a task the paths that `guarded` protects. The host does not count, because
 * most programs answer for any host. A public `a.test` with a guarded `a.test/admin` is no such case.
 */
function admitsRequestsOf(open: WayRoute, guarded: WayRoute): boolean {
  if (pathChangesOf(open) !== pathChangesOf(guarded)) return true

  const requests = requestsOf(guarded)
  if (overlapOf(withoutHost(open.term), requests) === 'none') return false
  if (requests.path && overlapOf(requests.path, open.term) === 'none') return false

  const conditions = [...requests.conditions, ...open.term.conditions]
  const throughOpen = { ...requests, host: open.term.host, conditions }
  return !open.exceptions.some(
    ({ term }) =>
      term.host === open.term.host && overlapOf(withoutHost(term), throughOpen) === 'all',
  )
}

/** Whether a route is known to pass every path of its host to its destination unchanged. */
export function passesEveryPath({ route, clients }: AccessWay): boolean {
  if (route === undefined || route.isUncompared || clients.kind !== 'anyone') return false
  const keepsPath = !route.linked.middlewares.some(changesPath)
  return keepsPath && route.exceptions.length === 0 && route.term.conditions.every(isHostCondition)
}

const withoutHost = ({ conditions }: RuleTerm): Matcher => ({
  kind: 'and',
  operands: conditions.filter((it) => !isHostCondition(it)),
})

const changesPath = ({ kind }: Middleware): boolean => middlewareRows[kind].changesPath

const pathChangesOf = ({ linked }: WayRoute): string =>
  JSON.stringify(linked.middlewares.filter(changesPath))
