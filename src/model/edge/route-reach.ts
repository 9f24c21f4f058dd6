// Which traffic a served router would get, and which part of that another one takes from it.
import { memoize } from '../catalog-object.ts'
import {
  byPrecedence,
  hostsOf,
  isClosedRouter,
  isServed,
  type LinkedRouter,
  type RankedRouter,
} from './build-routes.ts'
import type { RouterDeclaration } from './declarations.ts'
import { isGuard } from './middleware.ts'
import { staticSettingsOf } from './reuse.ts'
import type { Matcher } from './route-model.ts'
import { exactHostOf, overlapOf, termsOf, type Overlap, type RuleTerm } from './rule-overlap.ts'
import { httpEntryPoint, httpsEntryPoint, type EdgeSettings } from './settings.ts'

/** The hosts and paths that a router's rule covers. */
interface RuleShape {
  /** Its alternatives, grouped by their condition on the host. */
  readonly sites: readonly (readonly RuleTerm[])[]
  /** It asks only for exact names, without a wildcard or a pattern. */
  readonly hasExactHosts: boolean
  /** The prefix of all paths that the rule matches. It has at most `maxPathStart` characters. */
  readonly pathStart: string
  readonly hasWildcard: boolean
}

/**
 * The traffic that a served router would get, in a form that can be compared with other routers.
 */
export interface RouteReach extends RankedRouter, RuleShape {
  readonly matcher: Matcher
  /** The names of its entry points, with ` tls` appended for TLS. */
  readonly inputs: readonly string[]
  /** It answers 503 because it could not be built. */
  readonly isClosed: boolean
  /** It restricts access, or may be meant to. */
  readonly isGuarded: boolean
}

const shapes = new WeakMap<RouterDeclaration, RuleShape>()
const maxPathStart = 64
const secureInput = `${httpsEntryPoint} tls`

const reachesFor = memoize(
  (_settings: EdgeSettings) => new WeakMap<LinkedRouter, RouteReach | null>(),
)

/** Describes the traffic that a router would get, or returns null if the router is not served. */
export function reachOf(linked: LinkedRouter, settings: EdgeSettings): RouteReach | null {
  const staticSettings = staticSettingsOf(settings)
  return reachesFor(staticSettings).getOrInsertComputed(linked, () =>
    computeReach(linked, staticSettings),
  )
}

function computeReach(linked: LinkedRouter, settings: EdgeSettings): RouteReach | null {
  const { router, middlewares } = linked
  const { matcher, priority } = router
  if (matcher === null || !isServed(linked)) return null

  const { sites, hasExactHosts, pathStart, hasWildcard } = shapes.getOrInsertComputed(router, () =>
    shapeOf(matcher),
  )
  const isClosed = isClosedRouter(linked)
  const isGuarded =
    isClosed || linked.requiredCertificate !== undefined || middlewares.some(isGuard)
  const inputs = inputsOf(linked, settings)
  return {
    linked,
    matcher,
    priority,
    sites,
    hasExactHosts,
    pathStart,
    hasWildcard,
    inputs,
    isClosed,
    isGuarded,
  }
}

function shapeOf(matcher: Matcher): RuleShape {
  const terms = termsOf(matcher)
  const paths = new Set(terms.map(({ path }) => path?.path ?? ''))
  return {
    sites: [...Map.groupBy(terms, ({ host }) => JSON.stringify(host)).values()],
    hasExactHosts: terms.every((term) => exactHostOf(term) !== null),
    pathStart: paths.size === 1 ? ([...paths][0] ?? '').slice(0, maxPathStart) : '',
    hasWildcard: hostsOf(matcher).some((host) => host.startsWith('*')),
  }
}

function inputsOf({ router, entryPoints }: LinkedRouter, settings: EdgeSettings): string[] {
  if (router.tls === 'redirect') return [secureInput, httpEntryPoint]
  const hasDefault = settings.TlsDefault && router.protocol === 'http'
  return entryPoints.map((name) =>
    router.tls !== 'none' || (hasDefault && name === httpsEntryPoint) ? `${name} tls` : name,
  )
}

/**
 * Returns the part of the traffic of `route` that `rival` gets instead. `all` means all of it for
 * at least one of its hosts, at the entry point that its clients use.
 *
 * @param winsTies - With the same rule and priority, `rival` counts as the first.
 */
export function takenBy(rival: RouteReach, route: RouteReach, winsTies = false): Overlap {
  const isHttp = rival.linked.router.protocol === 'http'
  const isMixed = rival.linked.router.protocol !== route.linked.router.protocol
  if (!isMixed && !precedes(rival, route, winsTies)) return 'none'
  const shared = route.inputs.filter((input) => rival.inputs.includes(input))
  if (shared.length === 0) return 'none'

  const isTls = shared.some((input) => input.endsWith(' tls'))
  const overlapWith = (term: RuleTerm): Overlap => {
    if (!isMixed) return overlapOf(rival.matcher, term)
    if (isHttp) return isTls ? takenByHttps(rival, route, term) : 'none'
    const yields = isTls && (exactHostOf(term) !== null || isCatchAll(rival))
    return yields ? 'none' : overlapOf(rival.matcher, term)
  }
  const sites = route.sites.map((terms) => terms.map(overlapWith))

  const main = [secureInput, httpEntryPoint].find((input) => route.inputs.includes(input))
  const isWhole = sites.some((overlaps) => overlaps.every((overlap) => overlap === 'all'))
  if (isWhole && (main === undefined || shared.includes(main))) return 'all'
  return sites.some((overlaps) => overlaps.some((overlap) => overlap !== 'none')) ? 'some' : 'none'
}

const isCatchAll = ({ matcher, linked }: RouteReach): boolean =>
  linked.router.protocol === 'tcp' && matcher.kind === 'host' && matcher.name === '*'

function precedes(rival: RouteReach, route: RouteReach, winsTies: boolean): boolean {
  const left = rival.linked.router
  const right = route.linked.router
  // With TLS, HostSNI(`*`) is the last at any priority.
  if (left.tls !== 'none' && isCatchAll(rival) !== isCatchAll(route)) return isCatchAll(route)
  if (winsTies && left.priority === right.priority && left.rule === right.rule) return true
  return byPrecedence(rival, route) < 0
}

/**
 * Returns how much of one alternative of a TCP route an HTTPS route takes. An HTTPS route takes
 * whole connections from a TCP route, whatever its paths and its priority.
 */
function takenByHttps(https: RouteReach, tcp: RouteReach, term: RuleTerm): Overlap {
  const names = hostsOf(https.matcher)
  if (names.length === 0) return isCatchAll(tcp) ? 'all' : 'none'
  const ahead = isCatchAll(tcp) ? names : names.filter((name) => !name.startsWith('*'))
  return overlapOf({ kind: 'or', operands: ahead.map((name) => ({ kind: 'host', name })) }, term)
}

/** Whether a route sends every client to HTTPS, and so passes no request to a task. */
export const isRedirect = ({ linked: { middlewares }, inputs }: RouteReach): boolean =>
  middlewares[0]?.kind === 'redirect-scheme' &&
  middlewares[0].scheme === 'https' &&
  !inputs.some((input) => input.endsWith(' tls'))
