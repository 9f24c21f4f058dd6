// Finds the route that gets the same requests before and after a change of the edge.
import {
  isTlsCatchAll,
  isTlsInput,
  secureInput,
  type LinkedRouter,
} from '../../edge/link/linked-router.ts'
import { byPrecedence } from '../../edge/order/precedence.ts'
import type { CompiledEdge } from '../../edge/compile.ts'
import { RivalIndex } from '../rival-index.ts'
import type { Matcher } from '../../edge/route-model.ts'
import { coverageOf, type RouteCoverage } from '../route-coverage.ts'
import { allOf, exactHostOf, overlapOf, termsOf, type RuleTerm } from '../../edge/rule-overlap.ts'
import { httpEntryPoint, httpsEntryPoint } from '../../edge/settings.ts'
import { jsonEqual } from '../../json-equal.ts'
import type { MatchingRoute, RequestSet, RouteChoice } from './route-choice.ts'

/** Some requests that had a route before a change. Their route may be the same afterwards. */
export interface RouteDiff extends RequestSet {
  readonly from: RouteChoice
  readonly to: RouteChoice | undefined
  /** If an open route for all hosts gets the requests, as a maintenance page does: their diff without that route. */
  readonly behindPage?: RouteDiff | undefined
}

/** A diff whose requests still have a route. */
export interface ServedDiff extends RouteDiff {
  readonly to: RouteChoice
}

/** Whether the requests of a diff still have a route. */
export const hasRoute = (diff: RouteDiff): diff is ServedDiff => diff.to !== undefined

/** The most comparisons of two rules for one change. Bounded, because they block the manager. */
const maxComparisons = 500_000

/**
 * Lists the diffs of the requests that a changed router matches. Those requests are divided by
 * the alternatives of its rule, and by their intersections with other rules.
 *
 * @returns Null if there are too many overlapping rules to compare.
 */
export const diffRoutes = (before: CompiledEdge, after: CompiledEdge): RouteDiff[] | null =>
  new RouteDiffSearch(before, after).run()

interface ServedRoutes {
  readonly edge: CompiledEdge
  readonly routes: ReadonlySet<RouteCoverage>
  /** By the JSON of a condition on the host: a router that requires a certificate for it. */
  readonly certifiers: ReadonlyMap<string, LinkedRouter>
}

function servedRoutesOf(edge: CompiledEdge): ServedRoutes {
  const routes = edge.routers.flatMap((linked) => coverageOf(linked) ?? [])
  const certifiers = new Map<string, LinkedRouter>()
  for (const { linked, sites } of routes) {
    if (!linked.requiredCertificate || linked.router.protocol !== 'http') continue
    for (const [term] of sites) {
      const key = JSON.stringify(term?.host)
      const isVerified = certifiers.get(key)?.requiredCertificate?.isVerified
      if (term?.host && !isVerified) certifiers.set(key, linked)
    }
  }
  return { edge, routes: new Set(routes), certifiers }
}

class RouteDiffSearch {
  readonly #before: ServedRoutes
  readonly #after: ServedRoutes
  readonly #index: RivalIndex
  #comparisons = 0

  constructor(before: CompiledEdge, after: CompiledEdge) {
    this.#before = servedRoutesOf(before)
    this.#after = servedRoutesOf(after)
    this.#index = new RivalIndex([...this.#before.routes.union(this.#after.routes)])
  }

  run(): RouteDiff[] | null {
    const diffs = new Map<string, RouteDiff[]>()
    // The compiler keeps the identity of a router that has not changed.
    for (const route of this.#before.routes.symmetricDifference(this.#after.routes)) {
      for (const requests of this.#partsOf(route)) {
        if (this.#comparisons > maxComparisons) return null
        const key = JSON.stringify(requests.conditions)
        diffs.getOrInsertComputed(key, () => this.#diffsOf(requests, route))
      }
    }
    return [...diffs.values()].flat()
  }

  /** Yields the sets of requests on which a route may have an effect. */
  *#partsOf(route: RouteCoverage): Generator<RuleTerm> {
    const affectsHost = route.linked.requiredCertificate !== undefined
    const pathStart = affectsHost ? '' : route.pathStart
    for (const own of route.sites.flat()) {
      yield own
      const query = { ...route, sites: [[own]], pathStart, isGuarded: true }
      for (const { term } of this.#rivalsOf(query)) {
        const overlap = overlapOf(allOf(own.conditions), term)
        if (overlap === 'all' || (affectsHost && jsonEqual(own.host, term.host))) yield term
        if (overlap !== 'some') continue

        // A term has the first of its hosts, which must be the narrower host.
        const pair = exactHostOf(own) === null ? [term, own] : [own, term]
        yield* termsOf(allOf(pair.flatMap(({ conditions }) => conditions)))
      }
    }
  }

  #rivalsOf(query: RouteCoverage): MatchingRoute[] {
    // A rule may list hundreds of hosts, of which only the wanted host counts.
    const [wanted] = query.sites.flat().map(exactHostOf)
    const mayOverlap = (term: RuleTerm): boolean =>
      !wanted || (exactHostOf(term) ?? wanted) === wanted
    const rivals = [...new Set(this.#index.rivalsOf(query))].flatMap((route) =>
      route.sites
        .flat()
        .filter(mayOverlap)
        .map((term) => ({ route, term })),
    )
    this.#comparisons += rivals.length
    return rivals
  }

  #diffsOf(requests: RuleTerm, changed: RouteCoverage): RouteDiff[] {
    const pathStart = requests.path?.path ?? ''
    const query = { ...changed, sites: [[requests]], pathStart, isGuarded: false }
    const coversRequests = (matcher: Matcher): boolean => overlapOf(matcher, requests) === 'all'
    const matches = this.#rivalsOf(query).filter(
      ({ route, term }) =>
        coversRequests(allOf(term.conditions)) && !route.linked.excluded?.some(coversRequests),
    )

    return [...new Set(matches.flatMap(({ route }) => route.inputs))].flatMap((input) => {
      const diff = this.#diffAmong(matches, { requests, input })
      if (diff === undefined) return []

      const pages = [diff.from, diff.to].flatMap((it) =>
        it && isPageForAllHosts(it) ? it.linked : [],
      )
      if (pages.length === 0) return diff
      const others = matches.filter(({ route }) => !pages.includes(route.linked))
      return { ...diff, behindPage: this.#diffAmong(others, diff) }
    })
  }

  #diffAmong(
    matches: readonly MatchingRoute[],
    { requests, input }: RequestSet,
  ): RouteDiff | undefined {
    const [from, to] = [this.#before, this.#after].map((it) => choose(it, matches, input))
    return from && !repeatsUsualInput(input, from.linked)
      ? { requests, input, from, to }
      : undefined
  }
}

const isPageForAllHosts = ({ linked, term }: RouteChoice): boolean =>
  term.host === null && !linked.isGuarded && !linked.onlyRedirects

/** A router without entry points also gets TLS on the HTTP port, or the reverse. No client relies on that. */
const repeatsUsualInput = (input: string, { inputs }: LinkedRouter): boolean =>
  (input === httpsEntryPoint && inputs.includes(httpEntryPoint)) ||
  (input === `${httpEntryPoint} tls` && inputs.includes(secureInput))

function choose(
  { edge, routes, certifiers }: ServedRoutes,
  candidates: readonly MatchingRoute[],
  input: string,
): RouteChoice | undefined {
  const matches = candidates.filter(({ route }) => routes.has(route))
  const first = matches
    .filter(({ route }) => route.inputs.includes(input))
    .sort((left, right) => byPrecedence(left.route.linked, right.route.linked))
    .find((match, _, all) => !yieldsConnection(match, all, isTlsInput(input)))
  if (first === undefined) return undefined

  const { route, term } = first
  const { linked } = route
  const ofHost = isHttp(first) ? certifiers.get(JSON.stringify(term.host)) : undefined
  const certifier = linked.requiredCertificate ? linked : ofHost
  return { edge, linked, term, matches, certifier }
}

const isLast = ({ route }: MatchingRoute): boolean => isTlsCatchAll(route.linked.router)

const isHttp = ({ route }: MatchingRoute): boolean => route.linked.router.protocol === 'http'

/**
 * Whether the connection goes to another route, whatever the priorities. TCP comes before HTTP. With
 * TLS, an HTTPS route that names the host comes first, and HostSNI(`*`) comes last.
 */
function yieldsConnection(
  match: MatchingRoute,
  all: readonly MatchingRoute[],
  isTls: boolean,
): boolean {
  if (isLast(match)) return !all.every(isLast)

  const isNamedByHttps = isTls && all.some((it) => isHttp(it) && exactHostOf(it.term) !== null)
  if (isNamedByHttps) return !isHttp(match)
  return isHttp(match) && all.some((it) => !isHttp(it) && !isLast(it))
}
