// The route that gets some requests, and the facts about it that the rules of the check share.
import { memoize } from '../../catalog-object.ts'
import type { CompiledEdge } from '../../edge/compile.ts'
import type { EdgeService } from '../../edge/declarations.ts'
import { redirectedRequestsOf } from '../../edge/link/guards.ts'
import { isTlsInput, type LinkedRouter } from '../../edge/link/linked-router.ts'
import type { EdgeUpstream } from '../../edge/resolve/upstreams.ts'
import { allOf, overlapOf, termsOf, type RuleTerm } from '../../edge/rule-overlap.ts'
import { missingIn } from '../guard-strength.ts'
import { guardsOf } from '../guards.ts'
import { isHostCondition } from '../route-address.ts'
import type { RouteCoverage } from '../route-coverage.ts'
import type { AccessGuard } from '../way.ts'

/** The requests that meet some conditions, and arrive in the same way. */
export interface RequestSet {
  readonly requests: RuleTerm
  /** An entry of `LinkedRouter.inputs`, such as `websecure tls`. */
  readonly input: string
}

/** A route, with the alternative of its rule that matches some requests. */
export interface MatchingRoute {
  readonly route: RouteCoverage
  readonly term: RuleTerm
}

/** One alternative of a router's rule, which usually stands for a host and a path. */
export interface RoutedSite {
  readonly linked: LinkedRouter
  readonly term: RuleTerm
  /** The router that requires a client certificate for the host. A handshake precedes all paths. */
  readonly certifier?: LinkedRouter | undefined
}

/** The route that gets some requests in one edge. */
export interface RouteChoice extends RoutedSite {
  readonly edge: CompiledEdge
  /** All routes that match the requests, on any entry point. */
  readonly matches: readonly MatchingRoute[]
}

/** Lists the sites of a router. A router with an invalid rule has none. */
export const sitesOf = (linked: LinkedRouter): RoutedSite[] =>
  linked.router.matcher ? termsOf(linked.router.matcher).map((term) => ({ linked, term })) : []

/** Whether a route is for hosts that `other` does not match, as `*.test` is beside `a.test`. */
export const isForMoreHosts = ({ term }: RoutedSite, other: RoutedSite): boolean =>
  other.term.host !== null && overlapOf(other.term.host, term) !== 'all'

/** Whether a route matches all hosts and paths of `site`. `*.test` covers `a.test`, but `a.test/api` does not. */
export const coversSite = (route: RoutedSite, site: RoutedSite): boolean =>
  overlapOf(allOf(route.term.conditions.filter(isHostCondition)), site.term) === 'all' &&
  coversPaths(route, site)

/** Whether a route matches all paths of `site`, whatever the hosts. A TCP or UDP site has no paths. */
export function coversPaths({ term }: RoutedSite, site: RoutedSite): boolean {
  if (site.linked.router.protocol !== 'http') return true
  const paths = term.conditions.filter((it) => 'path' in it || it.kind === 'path-regexp')
  return overlapOf(allOf(paths), site.term) === 'all'
}

/** Says which of some requests a route redirects. The cleartext half of `mesh.route` is a redirect. */
export function redirectedBy(
  { linked, edge }: RouteChoice,
  { requests, input }: RequestSet,
): 'all' | 'cleartext' | 'none' {
  if (linked.router.tls === 'redirect' && !isTlsInput(input)) return 'cleartext'
  return redirectedRequestsOf(linked, requests, input, edge.settings)
}

/** Whether a route forwards some requests, and does not answer them itself. */
export const reachesTask = (route: RouteChoice, requests: RequestSet): boolean =>
  route.linked.target.kind === 'forward' && redirectedBy(route, requests) === 'none'

/** Lists the guards of a site, with the client certificate of its host. */
export function guardsOfSite({ linked, term, certifier }: RoutedSite): AccessGuard[] {
  const requiredCertificate = certifier?.requiredCertificate
  return guardsOf(requiredCertificate ? { ...linked, requiredCertificate } : linked, term)
}

/** Whether a route has a guard that `site` lacks, so that its owner has decided who may use it. */
export const hasOwnGuard = (route: RoutedSite, site: RoutedSite): boolean =>
  missingIn(guardsOfSite(site), guardsOfSite(route)).length > 0

/** Returns the upstream of a router, or undefined if the edge answers its requests itself. */
export const upstreamOf = ({ target }: LinkedRouter): EdgeUpstream | undefined =>
  target.kind === 'forward' ? target.upstream : undefined

const servicesByIdOf = memoize(
  ({ services }: CompiledEdge) => new Map(services.map((it) => [it.id, it])),
)

/** Lists the services whose tasks get the requests of a route. */
export const membersOf = ({ edge, linked }: RouteChoice): EdgeService[] =>
  (upstreamOf(linked)?.members ?? []).flatMap((it) => servicesByIdOf(edge).get(it.serviceId) ?? [])

/** Identifies the ports of the services and servers to which a router forwards. */
export function endpointsOf(linked: LinkedRouter): Set<string> {
  const { members = [], servers = [] } = upstreamOf(linked) ?? {}
  return new Set([
    ...members.map(({ serviceId, port }) => `${serviceId} ${port}`),
    ...servers.map(({ host, port }) => `${host} ${port}`),
  ])
}

/** Whether two routes lead to the same port of at least one service or server. */
export const shareTasks = (left: RoutedSite, right: RoutedSite): boolean =>
  !endpointsOf(left.linked).isDisjointFrom(endpointsOf(right.linked))
