// Says why the other routes for a request's host do not get the request.
import { orNull } from '#mesh/base/mesh-error.ts'
import type { EdgeRoutes, HttpRoute, Matcher, TcpRoute } from '#model/edge/route-model.ts'
import { hostMatchersOf } from '#model/edge/tls-requirement.ts'
import type { LosingRoute, RequestPart, RouteName } from '#model/responses/route-explanation.ts'
import { compileTcpMatcher, type ConnectionFacts } from '../entry-point/connection-routes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { isGuardedRoute } from '../router/edge-router.ts'
import { compileMatcher } from '../router/matcher.ts'

/** A router that has no route in the table, because it has a problem. */
export interface AbsentRoute extends RouteName {
  readonly matcher: Matcher
}

/** A request that no middleware has changed, and the route that has got it. */
interface Routing {
  readonly entryPoint: string
  readonly facts: ConnectionFacts
  readonly request: EdgeRequest
  readonly winner: HttpRoute | TcpRoute | undefined
}

type Verdict = Pick<LosingRoute, 'Reason' | 'Unmet'>

const testedParts: Readonly<Record<Exclude<Matcher['kind'], 'and' | 'or' | 'not'>, RequestPart>> = {
  host: 'host',
  'host-regexp': 'host',
  path: 'path',
  'path-prefix': 'path',
  'path-segments': 'path',
  'path-regexp': 'path',
  method: 'method',
  header: 'header',
  'header-regexp': 'header',
  query: 'query',
  'query-regexp': 'query',
  'client-ip': 'client',
  alpn: 'alpn',
}

/** Lists the routes for the request's host that lose. The routes whose rule fails come last. */
export function losingRoutes(
  edge: EdgeRoutes,
  absent: readonly AbsentRoute[],
  routing: Routing,
): LosingRoute[] {
  const { request, winner } = routing
  const isForHost = ({ matcher }: { readonly matcher: Matcher }): boolean =>
    hostMatchersOf(matcher).some((host) => matchesRequest(host, request, true))

  const losersOf = (Protocol: RouteName['Protocol']): LosingRoute[] => {
    const all: readonly (HttpRoute | TcpRoute)[] = edge[Protocol]
    const routes = all.filter(isForHost)
    const hasWinner = winner !== undefined && all.includes(winner)
    // Only `PathGuards` gives a request to another route than the first that matches.
    const firstMatch = routes.find((route) => findMismatch(route, routing) === null)

    return routes.flatMap((route): LosingRoute[] => {
      if (route === winner) return []
      const verdict = findMismatch(route, routing)
      // A route for all hosts on another port has nothing to do with this request.
      if (verdict?.Reason === 'entry-point' && isForAnyHost(route.matcher)) return []

      const order = Protocol === 'http' && route === firstMatch ? 'path-guard' : 'precedence'
      const Reason = hasWinner ? order : 'preempted'
      return [{ Name: route.name, Protocol, Reason, ...verdict }]
    })
  }

  const unserved = absent
    .filter(isForHost)
    .map(({ Name, Protocol }): LosingRoute => ({ Name, Protocol, Reason: 'not-served' }))
  return [...unserved, ...losersOf('tcp'), ...losersOf('http')].sort(
    (left, right) => Number(left.Reason === 'rule') - Number(right.Reason === 'rule'),
  )
}

const isForAnyHost = (matcher: Matcher): boolean =>
  hostMatchersOf(matcher).every((host) => host.kind === 'host' && host.name === '*')

/** Tests a rule on a request. As in the router, a rule that cannot be compiled matches nothing. */
const matchesRequest = (matcher: Matcher, request: EdgeRequest, isGuarded: boolean): boolean =>
  orNull(() => compileMatcher(matcher, isGuarded))?.(request) === true

/** Returns why a route cannot get the request even if it is the only route, or null. */
function findMismatch(
  route: HttpRoute | TcpRoute,
  { entryPoint, facts, request }: Routing,
): Verdict | null {
  const isHttp = 'action' in route
  const isTls = isHttp ? route.isTls : route.tls !== 'none'
  if (!route.entryPoints.includes(entryPoint)) return { Reason: 'entry-point' }
  if (isTls !== request.isTls) return { Reason: isTls ? 'needs-tls' : 'needs-cleartext' }

  const holds = (matcher: Matcher): boolean =>
    isHttp
      ? matchesRequest(matcher, request, isGuardedRoute(route))
      : compileTcpMatcher(matcher)(facts)
  if (holds(route.matcher)) return null

  // Of several alternatives, those for other hosts explain nothing.
  const parts = new Set(decisiveParts(route.matcher, false, holds))
  if (parts.size > 1) parts.delete('host')
  return { Reason: 'rule', Unmet: [...parts] }
}

/** Returns the parts of a request because of which a rule has this result. */
function decisiveParts(
  matcher: Matcher,
  result: boolean,
  holds: (matcher: Matcher) => boolean,
): RequestPart[] {
  if (matcher.kind === 'not') return decisiveParts(matcher.operand, !result, holds)
  if (!('operands' in matcher)) return [testedParts[matcher.kind]]
  return matcher.operands
    .filter((operand) => holds(operand) === result)
    .flatMap((operand) => decisiveParts(operand, result, holds))
}
