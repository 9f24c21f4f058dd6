// The ways through the edge: one for each alternative of a router's rule, on each of its entry points.
import { byPrecedence } from '../edge/order/precedence.ts'
import {
  declaredNameOf,
  isClosedRouter,
  isTlsCatchAll,
  servedMatcherOf,
  type LinkedRouter,
} from '../edge/link/linked-router.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { RivalIndex } from './rival-index.ts'
import { coverageOf, type RouteCoverage } from './route-coverage.ts'
import { redirectedRequestsOf } from '../edge/link/guards.ts'
import { overlapOf, termsOf, type RuleTerm } from '../edge/rule-overlap.ts'
import {
  findEntryPoint,
  httpEntryPoint,
  httpsEntryPoint,
  isBuiltInEntryPoint,
  publicEntryPointsOf,
} from '../edge/settings.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import { guardOfEntryPoint, guardsOf } from './guards.ts'
import { routeAddressOf } from './route-address.ts'
import type { AccessClients, AccessWay, WayException } from './way.ts'

/** A way through the edge, which all destinations of its router share. */
type RouterWay = Omit<AccessWay, 'destination' | 'port'>

/** The traffic of one entry point, with or without TLS. */
interface WayInput {
  /** The entry of `LinkedRouter.inputs`. */
  readonly name: string
  readonly entryPoint: string
  readonly scheme: string
  readonly port: number
  /** The routes with a higher priority that may take some of it. Undefined if they are too many to compare. */
  readonly ahead: readonly RouteCoverage[] | undefined
}

/**
 * The budget for comparisons between the alternatives of rules: each alternative gets this many, and
 * all share a reserve. Beyond it, a way is listed as if no other route took its requests.
 */
const comparisonsPerTerm = 8
const maxFurtherComparisons = 50_000
const maxRivals = 256

/** Finds the ways of the routers of a compiled edge. */
export class RouteWays {
  readonly #settings: EdgeSettings
  readonly #index: RivalIndex
  #reserve = maxFurtherComparisons

  constructor(edge: CompiledEdge) {
    const { settings, routers } = edge
    this.#settings = settings
    this.#index = new RivalIndex(routers.flatMap((linked) => coverageOf(linked) ?? []))
  }

  /**
   * Lists the ways of a router. A way that nobody can use is listed only if it has a guard, and the
   * router has no usual way in use: the operator may rely on that guard.
   */
  of(linked: LinkedRouter): RouterWay[] {
    const route = coverageOf(linked)
    if (route === null) return []

    const rivals = this.#routesAheadOf(route)
    const ways = route.inputs.flatMap((input) => {
      const [entryPoint = '', tls] = input.split(' ')
      // The cleartext half of `mesh.route` is a redirect with the same guards.
      if (linked.router.tls === 'redirect' && tls === undefined) return []
      const { protocol } = linked.router
      const scheme = tls === undefined ? protocol : protocol === 'http' ? 'https' : 'tls'
      const ahead = rivals?.filter(({ inputs }) => inputs.includes(input))
      const from = { name: input, entryPoint, scheme, port: this.#portOf(entryPoint), ahead }
      return route.sites.flat().map((term) => this.#wayOf(linked, term, from))
    })

    const isUsable = ({ clients }: RouterWay): boolean => clients.kind !== 'nobody'
    const isInUse = ways.some((way) => isUsable(way) && way.route?.usualAddress === undefined)
    return ways.filter((way) => isUsable(way) || (!isInUse && way.guards.length > 0))
  }

  /** Returns a router's coverage if its ways depend on no other router. */
  independentCoverageOf(linked: LinkedRouter): RouteCoverage | null {
    const route = coverageOf(linked)
    return route !== null && this.#index.isAlone(route) ? route : null
  }

  #portOf(entryPoint: string): number {
    return findEntryPoint(this.#settings, entryPoint)?.Port ?? 0
  }

  /** Lists the routes that may take requests from a route, or returns null beyond the budget. */
  #routesAheadOf(route: RouteCoverage): RouteCoverage[] | null {
    const found = this.#index.rivalsOf({ ...route, isGuarded: false })
    if (found.length > maxRivals) return null
    const rivals = [...new Set(found)].filter(
      ({ linked }) =>
        linked !== route.linked && linked.router.protocol === route.linked.router.protocol,
    )
    const rivalTerms = rivals.reduce((sum, rival) => sum + termCountOf(rival), 0)
    const cost = termCountOf(route) * Math.max(0, rivalTerms - comparisonsPerTerm)
    if (cost > this.#reserve) return null
    this.#reserve -= cost
    return rivals.filter(
      (rival) =>
        !isTlsCatchAll(rival.linked.router) && byPrecedence(rival.linked, route.linked) < 0,
    )
  }

  #wayOf(linked: LinkedRouter, term: RuleTerm, input: WayInput): RouterWay {
    const { entryPoint, scheme, port } = input
    const settings = findEntryPoint(this.#settings, entryPoint)
    const guards = [
      ...(settings ? guardOfEntryPoint(settings, this.#settings) : []),
      ...guardsOf(linked, term),
    ]
    const lacksTls = scheme === 'http' && guards.some(({ check }) => check.kind === 'certificate')

    const usual = scheme === 'http' ? httpEntryPoint : httpsEntryPoint
    const isUnusual = isBuiltInEntryPoint(entryPoint) && entryPoint !== usual
    return {
      kind: 'route',
      name: declaredNameOf(linked).replace(/@(?:mesh|docker)$/, ''),
      address: routeAddressOf(scheme, port, term),
      clients: this.#within(entryPoint, lacksTls ? 'nobody' : this.#clientsOf(linked, term, input)),
      guards,
      route: {
        linked,
        term,
        entryPoint,
        exceptions: exceptionsOf(term, input),
        ...(!input.ahead && { isUncompared: true }),
        ...(isUnusual && { usualAddress: routeAddressOf(scheme, this.#portOf(usual), term) }),
      },
    }
  }

  /** Limits the clients of an entry point that is internal, or has an address, to those that reach it. */
  #within(entryPoint: string, kind: 'anyone' | 'proxies' | 'nobody'): AccessClients {
    const on = findEntryPoint(this.#settings, entryPoint)?.Listen
    if (on !== undefined && kind !== 'nobody') return { kind, on }
    const isPublic = publicEntryPointsOf(this.#settings).some(({ Name }) => Name === entryPoint)
    if (isPublic || kind === 'nobody') return { kind }
    const through = [...new Set(this.#settings.Aliases?.map(({ Network }) => Network))]
    return through.length > 0 ? { kind, through } : { kind: 'node' }
  }

  #clientsOf(linked: LinkedRouter, term: RuleTerm, { name, ahead = [] }: WayInput) {
    const isTaken = ahead.some(
      (it) => overlapOf(servedMatcherOf(it.linked, it.matcher), term) === 'all',
    )
    const redirected = redirectedRequestsOf(linked, term, name, this.#settings)
    if (isTaken || redirected === 'all') return 'nobody'
    if (redirected === 'none') return 'anyone'

    // A request passes the redirect if a trusted proxy has received it over HTTPS.
    return this.#settings.Trust.length > 0 ? 'proxies' : 'nobody'
  }
}

const termCountOf = ({ sites }: RouteCoverage): number =>
  sites.reduce((sum, terms) => sum + terms.length, 0)

/** Whether a router has yielded all the requests that two alternatives share. */
function leavesOut({ excluded }: LinkedRouter, left: RuleTerm, right: RuleTerm): boolean {
  if (excluded === undefined) return false
  const shared = termsOf({ kind: 'and', operands: [...right.conditions, ...left.conditions] })
  return shared.every((term) => overlapOf({ kind: 'or', operands: excluded }, term) === 'all')
}

function exceptionsOf(own: RuleTerm, { scheme, port, ahead = [] }: WayInput): WayException[] {
  return ahead.flatMap(({ linked, sites }) =>
    sites.flat().flatMap((theirs) => {
      if (overlapOf({ kind: 'and', operands: theirs.conditions }, own) === 'none') return []
      if (leavesOut(linked, theirs, own)) return []
      const isForAllHosts = theirs.host === null || overlapOf(theirs.host, own) === 'all'
      const term = isForAllHosts ? { ...theirs, host: own.host } : theirs
      // A client that fails a condition of the rule goes on to the next route, so that is no guard.
      const guards = isClosedRouter(linked) ? [] : guardsOf(linked, { ...term, conditions: [] })
      const isRestricted = guards.length > 0 || linked.target.kind !== 'forward'
      return { linked, term, address: routeAddressOf(scheme, port, term), guards, isRestricted }
    }),
  )
}
