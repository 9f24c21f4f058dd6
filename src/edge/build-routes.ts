// Turns linked routers into the ordered routes of the route model.
import type { EdgeService, RouterDeclaration } from './declarations.ts'
import { isHostName } from './mesh-route.ts'
import { redirectToHttps } from './middleware-registry.ts'
import type { Middleware } from './middleware.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  HttpRoute,
  Matcher,
  RespondAction,
  TcpRoute,
  UdpRoute,
} from './route-model.ts'
import { httpEntryPoint, httpsEntryPoint, httpsPortOf, type EdgeSettings } from './settings.ts'
import type { EdgeUpstream } from './upstreams.ts'

/** A router whose references are resolved. */
export interface LinkedRouter {
  readonly service: EdgeService
  readonly router: RouterDeclaration
  /** The router's name, made unique if an older service has it too. */
  readonly name: string
  readonly entryPoints: readonly string[]
  readonly middlewares: readonly Middleware[]
  /** `none`: the router is not served. For TCP, `respond` closes the connection. */
  readonly target:
    | { readonly kind: 'forward'; readonly upstream: EdgeUpstream }
    | RespondAction
    | { readonly kind: 'none' }
  readonly problems: readonly string[]
  /** An older service declares the same router, and that one is served. */
  readonly isDuplicate?: true
}

interface ServedRouter extends LinkedRouter {
  readonly matcher: Matcher
  readonly hosts: readonly string[]
  readonly hasWildcard: boolean
}

/** Orders the routers by precedence, and lists the names that need certificates. */
export function buildRoutes(
  settings: EdgeSettings,
  routers: readonly LinkedRouter[],
): { readonly routes: EdgeRoutes; readonly certificateNames: readonly string[] } {
  const served = routers.flatMap(toServed).sort(byPrecedence)
  const http: HttpRoute[] = []
  const tcp: TcpRoute[] = []
  const udp: UdpRoute[] = []
  const names = new Set<string>()
  for (const linked of served) {
    const { router, name, entryPoints, target } = linked
    let isTerminated = router.tls === 'terminate'
    if (router.protocol === 'http') {
      const routes = httpRoutes(linked, settings)
      isTerminated = routes.some(({ isTls }) => isTls)
      http.push(...routes)
    } else if (router.protocol === 'tcp') tcp.push(tcpRoute(linked))
    else if (target.kind === 'forward')
      udp.push({ name, entryPoints, upstream: target.upstream.key })
    if (!isTerminated) continue
    for (const host of router.domains.length > 0 ? router.domains : linked.hosts) names.add(host)
  }
  return {
    routes: { entryPoints: entryPointsOf(settings), http, tcp, udp },
    certificateNames: [...names].filter(isCertifiable).sort(),
  }
}

function toServed(linked: LinkedRouter): ServedRouter[] {
  const { router, target, entryPoints, isDuplicate } = linked
  const { matcher } = router
  if (matcher === null || target.kind === 'none' || entryPoints.length === 0 || isDuplicate)
    return []
  const hosts = hostsOf(matcher)
  return [{ ...linked, matcher, hosts, hasWildcard: hosts.some((host) => host.startsWith('*')) }]
}

/** Traefik leaves the order of equal priorities to chance. */
const byPrecedence = (left: ServedRouter, right: ServedRouter): number =>
  right.router.priority - left.router.priority ||
  Number(left.hasWildcard) - Number(right.hasWildcard) ||
  (left.name < right.name ? -1 : 1)

/** The host names that a matcher asks for, without negated ones. */
function hostsOf(matcher: Matcher): string[] {
  if (matcher.kind === 'host') return [matcher.name]
  return matcher.kind === 'and' || matcher.kind === 'or' ? matcher.operands.flatMap(hostsOf) : []
}

/** No CA certifies a single label or, by DNS name, an IPv4 address. */
const isCertifiable = (name: string): boolean => isHostName(name) && /\.[a-z][^.]*$/.test(name)

function entryPointsOf(settings: EdgeSettings): EntryPoint[] {
  return settings.EntryPoints.map(({ Name, Protocol, Port }) => ({
    name: Name,
    protocol: Protocol,
    port: Port,
    ...(settings.RedirectHttps &&
      Name === httpEntryPoint && { redirectToHttpsPort: httpsPortOf(settings) }),
  }))
}

function httpRoutes(linked: ServedRouter, settings: EdgeSettings): HttpRoute[] {
  const { router, name, entryPoints, matcher, middlewares } = linked
  const route = { name, entryPoints, matcher, middlewares, action: actionOf(linked), isTls: true }
  const secure = { ...route, entryPoints: [httpsEntryPoint] }
  if (router.tls === 'redirect') {
    const redirect = {
      ...route,
      name: `${name}-redirect`,
      entryPoints: [httpEntryPoint],
      middlewares: [redirectToHttps(httpsPortOf(settings))],
      isTls: false,
    }
    return [secure, redirect]
  }
  if (router.tls !== 'none') return [route]
  if (!settings.TlsDefault || !entryPoints.includes(httpsEntryPoint)) {
    return [{ ...route, isTls: false }]
  }
  const others = entryPoints.filter((entryPoint) => entryPoint !== httpsEntryPoint)
  if (others.length === 0) return [secure]
  return [
    { ...secure, name: `${name}@${httpsEntryPoint}` },
    { ...route, entryPoints: others, isTls: false },
  ]
}

function actionOf({ target }: ServedRouter): HttpRoute['action'] {
  if (target.kind === 'respond') return target
  if (target.kind === 'none') return { kind: 'respond', status: 404 }
  const { passesHostHeader, stickyCookie } = target.upstream.backend
  return {
    kind: 'forward',
    upstream: target.upstream.key,
    passesHostHeader,
    ...(stickyCookie && { stickyCookie }),
  }
}

function tcpRoute(linked: ServedRouter): TcpRoute {
  const { router, name, entryPoints, matcher, middlewares, target } = linked
  const tls: TcpRoute['tls'] = router.tls === 'redirect' ? 'none' : router.tls
  const route = { name, entryPoints, matcher, tls }
  // No client is in an empty list.
  if (target.kind !== 'forward') return { ...route, allowLists: [[]], upstream: '' }
  const allowLists = middlewares.flatMap((one) =>
    one.kind === 'ip-allow-list' ? [one.ranges] : [],
  )
  return { ...route, allowLists, upstream: target.upstream.key }
}
