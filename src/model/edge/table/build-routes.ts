// Turns ordered routers into the routes of the route model.
import { hasSameItems, type RouterDeclaration } from '../declarations.ts'
import { isHostName } from '../read/mesh-route.ts'
import { redirectToHttps } from '../middleware.ts'
import { isPrivateEntryPoint, publicEntryPointBeside } from '../private-entry-points.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  EntryPointPrivacy,
  HttpRoute,
  Matcher,
  RespondAction,
  TcpRoute,
  UdpRoute,
} from '../route-model.ts'
import { redirectOf } from '../read/router-defaults.ts'
import {
  defaultsOf,
  httpEntryPoint,
  httpsPortOf,
  type EdgeSettings,
  type EntryPointSettings,
} from '../settings.ts'
import {
  isServed,
  isTlsCatchAll,
  servedMatcherOf,
  type LinkedRouter,
} from '../link/linked-router.ts'
import { hostsOf } from '../rule-overlap.ts'

/** The routes and certificate names that a served router yields. */
interface BuiltRouter {
  readonly linked: LinkedRouter
  readonly settings: EdgeSettings
  readonly http: readonly HttpRoute[]
  readonly tcp: readonly TcpRoute[]
  readonly udp: readonly UdpRoute[]
  readonly certificateNames: readonly string[]
}

/**
 * Builds the routes, and lists the names that need certificates.
 *
 * @param routers - In order of precedence.
 */
export function buildRoutes(
  settings: EdgeSettings,
  routers: readonly LinkedRouter[],
): { readonly routes: EdgeRoutes; readonly certificateNames: readonly string[] } {
  const built = routers.map((linked) => buildRouter(linked, settings)).filter((one) => one !== null)
  const http: HttpRoute[] = []
  const tcp: TcpRoute[] = []
  const udp: UdpRoute[] = []
  const names = new Set<string>()
  for (const one of built) {
    http.push(...one.http)
    tcp.push(...one.tcp)
    udp.push(...one.udp)
    for (const name of one.certificateNames) names.add(name)
  }
  return {
    routes: { entryPoints: entryPointsOf(settings), http, tcp, udp },
    certificateNames: [...names].sort(),
  }
}

/**
 * Caches the routes that were last built for each router. An unchanged route keeps its identity, so
 * that two tables with thousands are compared quickly.
 */
const lastBuilt = new WeakMap<RouterDeclaration, BuiltRouter>()

/** Builds the routes of one router, or returns null if the router is not served. */
function buildRouter(linked: LinkedRouter, settings: EdgeSettings): BuiltRouter | null {
  const { router, name, entryPoints, target } = linked
  const { matcher, protocol, domains } = router
  if (matcher === null || !isServed(linked)) return null

  const last = lastBuilt.get(router)
  if (last?.settings === settings && (last.linked === linked || isSameLink(last.linked, linked))) {
    return last
  }

  const hosts = hostsOf(matcher)
  const served = servedMatcherOf(linked, matcher)
  const http = protocol === 'http' ? httpRoutes(linked, served, settings) : []
  const isUdp = protocol === 'udp' && target.kind === 'forward'
  const isTerminated = router.tls === 'terminate' || http.some(({ isTls }) => isTls)
  const isCovered = (host: string): boolean => domains.includes(host.replace(/^[^.]+/, '*'))
  const wantedNames = [...domains, ...hosts.filter((host) => !isCovered(host))]
  const built: BuiltRouter = {
    linked,
    settings,
    http,
    tcp: protocol === 'tcp' ? [tcpRoute(linked, served)] : [],
    udp: isUdp ? [{ name, entryPoints, upstream: target.upstream.key }] : [],
    certificateNames: isTerminated ? wantedNames.filter(isCertifiable) : [],
  }
  lastBuilt.set(router, built)
  return built
}

const isSameLink = (left: LinkedRouter, right: LinkedRouter): boolean =>
  left.name === right.name &&
  hasSameItems(left.excluded ?? [], right.excluded ?? []) &&
  hasSameItems(left.entryPoints, right.entryPoints) &&
  left.tlsOptions?.name === right.tlsOptions?.name &&
  (left.requiredCertificate === undefined) === (right.requiredCertificate === undefined) &&
  destinationOf(left) === destinationOf(right) &&
  upstreamKeyOf(left) === upstreamKeyOf(right) &&
  hasSameItems(left.middlewares, right.middlewares)

const destinationOf = ({ target }: LinkedRouter): unknown =>
  target.kind === 'forward' ? target.upstream.backend : target.kind === 'respond' && target.status

const upstreamKeyOf = ({ target }: LinkedRouter): string =>
  target.kind === 'forward' ? target.upstream.key : ''

/**
 * Whether a CA can issue a certificate for a host name. No CA certifies a single label or, by DNS
 * name, an IPv4 address.
 */
const isCertifiable = (name: string): boolean => isHostName(name) && /\.[a-z][^.]*$/.test(name)

function entryPointsOf(settings: EdgeSettings): EntryPoint[] {
  return settings.EntryPoints.map((entryPoint) => {
    const { Name, Protocol, Port } = entryPoint
    const to = redirectOf(settings, Name)
    const port = settings.EntryPoints.find((one) => one.Name === to)?.Port ?? Number(to?.slice(1))
    const ambiguousHeaders = defaultsOf(settings, Name).AmbiguousHeaders
    return {
      name: Name,
      protocol: Protocol,
      port: Port,
      ...(port > 0 && { redirectToHttpsPort: port }),
      ...(Name === settings.PingEntryPoint && { ownsPing: true }),
      ...(ambiguousHeaders && { ambiguousHeaders }),
      ...(isPrivateEntryPoint(entryPoint, settings) && {
        privacy: privacyOf(entryPoint, settings),
      }),
    }
  })
}

function privacyOf(entryPoint: EntryPointSettings, settings: EdgeSettings): EntryPointPrivacy {
  const publicEntryPoint = publicEntryPointBeside(entryPoint, settings)?.Name
  return { listen: entryPoint.Listen ?? [], ...(publicEntryPoint && { publicEntryPoint }) }
}

const forbidden: RespondAction = { kind: 'respond', status: 403 }

function httpRoutes(linked: LinkedRouter, matcher: Matcher, settings: EdgeSettings): HttpRoute[] {
  const { router, name, entryPoints, middlewares } = linked
  const route = {
    name,
    entryPoints,
    matcher,
    middlewares: middlewares.filter(({ kind }) => kind !== 'retry'),
    action: actionOf(linked),
    ...(router.isUnlogged && { isUnlogged: router.isUnlogged }),
    isTls: true,
    ...tlsOptionsOf(linked),
    ...(allowsSeparators(linked) && { allowsSeparators: true }),
    ...(linked.service.keepsPath && { keepsPath: true }),
  }

  // A request passes the redirect if a trusted proxy has received it over HTTPS.
  const isRefused = linked.requiredCertificate !== undefined && route.action.kind === 'forward'
  const cleartext = { ...route, ...(isRefused && { action: forbidden }), isTls: false }

  if (router.tls === 'redirect' && entryPoints.includes(httpEntryPoint)) {
    const secure = { ...route, entryPoints: entryPoints.filter((it) => it !== httpEntryPoint) }
    const redirect = {
      ...cleartext,
      name: `${name}-redirect`,
      entryPoints: [httpEntryPoint],
      middlewares: [redirectToHttps(httpsPortOf(settings)), ...route.middlewares],
    }
    return [secure, redirect]
  }
  return [router.tls === 'none' ? cleartext : route]
}

/** Returns the names of the routes that an HTTP router yields, such as its redirect to HTTPS. */
export function httpRouteNamesOf(linked: LinkedRouter, settings: EdgeSettings): string[] {
  const { matcher } = linked.router
  if (matcher === null) return []
  return httpRoutes(linked, matcher, settings).map(({ name }) => name)
}

const tlsOptionsOf = ({ tlsOptions }: LinkedRouter): { tlsOptions?: string } =>
  tlsOptions === undefined ? {} : { tlsOptions: tlsOptions.name }

const allowsSeparators = ({ service, middlewares }: LinkedRouter): boolean =>
  service.allowsSeparators ||
  middlewares.some(
    (step) =>
      step.kind === 'encoded-characters' &&
      !(step.refused.includes('%2F') && step.refused.includes('%5C')),
  )

function actionOf({ target, middlewares }: LinkedRouter): HttpRoute['action'] {
  if (target.kind === 'respond' || target.kind === 'ping') return target
  if (target.kind === 'none') return { kind: 'respond', status: 404 }
  const { passesHostHeader, stickyCookie } = target.upstream.backend
  const waitMs = Math.max(0, ...middlewares.map((one) => (one.kind === 'retry' ? one.waitMs : 0)))
  return {
    kind: 'forward',
    upstream: target.upstream.key,
    passesHostHeader,
    ...(stickyCookie && { stickyCookie }),
    ...(waitMs > 0 && { waitMs }),
  }
}

function tcpRoute(linked: LinkedRouter, matcher: Matcher): TcpRoute {
  const { router, name, entryPoints, middlewares, target } = linked
  const tls: TcpRoute['tls'] = router.tls === 'redirect' ? 'none' : router.tls
  const isNarrowed = matcher !== router.matcher
  const precedence = isNarrowed && isTlsCatchAll(router) && ({ isCatchAll: true } as const)
  const route = { name, entryPoints, matcher, tls, ...tlsOptionsOf(linked), ...precedence }
  // No client is in an empty list.
  if (target.kind !== 'forward') return { ...route, allowLists: [[]], upstream: '' }
  const allowLists = middlewares.flatMap((one) =>
    one.kind === 'ip-allow-list' ? [one.ranges] : [],
  )
  const amounts = middlewares.flatMap((one) => (one.kind === 'in-flight' ? one.amount : []))
  const limit = amounts.length > 0 && { maxConnectionsPerSource: Math.min(...amounts) }
  return { ...route, allowLists, ...limit, upstream: target.upstream.key }
}
