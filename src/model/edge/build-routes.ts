// Turns linked routers into the ordered routes of the route model.
import { hasSameItems, type EdgeService, type RouterDeclaration } from './declarations.ts'
import { isHostName } from './mesh-route.ts'
import { redirectToHttps } from './middleware-registry.ts'
import type { Middleware } from './middleware.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  HttpRoute,
  Matcher,
  NamedTlsOptions,
  PingAction,
  RespondAction,
  TcpRoute,
  UdpRoute,
} from './route-model.ts'
import { redirectOf } from './router-defaults.ts'
import { httpEntryPoint, httpsEntryPoint, httpsPortOf, type EdgeSettings } from './settings.ts'
import type { ClientAuth } from './tls-requirement.ts'
import type { EdgeUpstream } from './upstreams.ts'

/** A router whose references are resolved. */
export interface LinkedRouter {
  readonly service: EdgeService
  readonly router: RouterDeclaration
  /** The router's name, made unique if an older service has it too. */
  readonly name: string
  readonly entryPoints: readonly string[]
  readonly middlewares: readonly Middleware[]
  /**
   * What the router does with a matching request. `none`: the router is not served. For TCP,
   * `respond` closes the connection.
   */
  readonly target:
    | { readonly kind: 'forward'; readonly upstream: EdgeUpstream }
    | RespondAction
    | PingAction
    | { readonly kind: 'none' }
  readonly problems: readonly string[]
  /** The TLS options that the router names, if they exist. */
  readonly tlsOptions?: NamedTlsOptions
  /** The client certificate that the router's TLS options require. */
  readonly requiredCertificate?: ClientAuth
  /**
   * The router declares no guard itself. Any guard among its middlewares comes from its entry
   * point.
   */
  readonly hasOnlyInheritedGuards?: true
  /** An older service declares the same router, and that one is served. */
  readonly isDuplicate?: true
  /** It is not served, so that another stack's route stays in effect. */
  readonly isInactive?: true
  /** It is closed only because its target or login is outside the edge's reach. */
  readonly isOutOfReach?: true
  /** It leads to a service, but is inactive because containers have one of its hosts. */
  readonly isWaiting?: true
  /** It belongs to a container, and is inactive because a stack has taken over all its hosts. */
  readonly isTakenOver?: true
  /**
   * The entry of `problems` that describes a conflict: the router is served, but has lost its
   * requests, or leads past another router's guard.
   */
  readonly conflict?: string
  /** The requests that its route leaves out although its rule matches them, because of a conflict. */
  readonly excluded?: readonly Matcher[]
  /** The requests of inactive guards. It refuses them, so they reach no lower route either. */
  readonly refused?: readonly Matcher[]
}

/** Returns the router without the requests that any of `matchers` matches. */
export const withoutRequests = (linked: LinkedRouter, matchers: readonly Matcher[]): LinkedRouter =>
  matchers.length === 0
    ? linked
    : { ...linked, excluded: [...new Set([...(linked.excluded ?? []), ...matchers])] }

/** Returns a router that refuses the requests which any of `matchers` matches. */
export const withRefused = (linked: LinkedRouter, matchers: readonly Matcher[]): LinkedRouter => ({
  ...linked,
  refused: [...new Set([...(linked.refused ?? []), ...matchers])],
})

const noneOf = (operands: readonly Matcher[]): Matcher => ({
  kind: 'not',
  operand: { kind: 'or', operands },
})

/** Returns the requests that a router answers: `matcher` without the excluded requests. */
export const servedMatcherOf = ({ excluded }: LinkedRouter, matcher: Matcher): Matcher =>
  excluded === undefined ? matcher : { kind: 'and', operands: [matcher, noneOf(excluded)] }

/** Divides a router's requests between a router that answers the refused requests with 404, and itself. */
function splitRefused(linked: LinkedRouter, matcher: Matcher): [LinkedRouter, Matcher][] {
  const served = servedMatcherOf(linked, matcher)
  if (linked.refused === undefined) return [[linked, served]]

  const target = { kind: 'respond', status: 404 } as const
  const refusal = { ...linked, name: `${linked.name}@refused`, middlewares: [], target }
  const admitted = noneOf(linked.refused)
  // A negated host has no say in handshakes, so the guards' hosts keep their TLS options.
  return [
    [refusal, { kind: 'and', operands: [served, { kind: 'not', operand: admitted }] }],
    [linked, { kind: 'and', operands: [served, admitted] }],
  ]
}

/** Whether a router gets a route, provided that its rule is valid. */
export const isServed = ({ target, entryPoints, isDuplicate }: LinkedRouter): boolean =>
  target.kind !== 'none' && entryPoints.length > 0 && !isDuplicate

/** Returns the state of a router, as `route ls` shows it. */
export function stateOf(linked: LinkedRouter): 'active' | 'closed' | 'off' | 'inactive' {
  const { router, target, entryPoints, isInactive } = linked
  if (isInactive) return 'inactive'
  if (router.matcher === null || target.kind === 'none' || entryPoints.length === 0) return 'off'
  return isClosedRouter(linked) ? 'closed' : 'active'
}

/** Whether a router answers 503 because it could not be built. Its guards are then not known. */
export const isClosedRouter = ({ target }: LinkedRouter): boolean =>
  target.kind === 'respond' && target.status === 503

/** Whether it is a TLS router with HostSNI(`*`), which is the last at any priority. */
export const isTlsCatchAll = ({ protocol, tls, matcher }: RouterDeclaration): boolean =>
  protocol === 'tcp' && tls !== 'none' && matcher?.kind === 'host' && matcher.name === '*'

/** What decides the precedence of a router. */
export interface RankedRouter {
  readonly linked: LinkedRouter
  readonly priority: number
  readonly hasWildcard: boolean
}

/** A served router with the routes and certificate names that it yields. */
interface BuiltRouter extends RankedRouter {
  readonly settings: EdgeSettings
  readonly http: readonly HttpRoute[]
  readonly tcp: readonly TcpRoute[]
  readonly udp: readonly UdpRoute[]
  readonly certificateNames: readonly string[]
}

/** Orders the routers by precedence, and lists the names that need certificates. */
export function buildRoutes(
  settings: EdgeSettings,
  routers: readonly LinkedRouter[],
): { readonly routes: EdgeRoutes; readonly certificateNames: readonly string[] } {
  const built = routers
    .map((linked) => buildRouter(linked, settings))
    .filter((one) => one !== null)
    .sort(byPrecedence)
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
  const { matcher, protocol, priority, domains } = router
  if (matcher === null || !isServed(linked)) return null

  const last = lastBuilt.get(router)
  if (last?.settings === settings && (last.linked === linked || isSameLink(last.linked, linked))) {
    return last
  }

  const hosts = hostsOf(matcher)
  const parts = splitRefused(linked, matcher)
  const http = protocol === 'http' ? parts.flatMap((part) => httpRoutes(...part, settings)) : []
  const isUdp = protocol === 'udp' && target.kind === 'forward'
  const isTerminated = router.tls === 'terminate' || http.some(({ isTls }) => isTls)
  const wantedNames = domains.length > 0 ? domains : hosts
  const built: BuiltRouter = {
    linked,
    settings,
    priority,
    hasWildcard: hosts.some((host) => host.startsWith('*')),
    http,
    tcp: protocol === 'tcp' ? parts.map((part) => tcpRoute(...part)) : [],
    udp: isUdp ? [{ name, entryPoints, upstream: target.upstream.key }] : [],
    certificateNames: isTerminated ? wantedNames.filter(isCertifiable) : [],
  }
  lastBuilt.set(router, built)
  return built
}

const isSameLink = (left: LinkedRouter, right: LinkedRouter): boolean =>
  left.name === right.name &&
  hasSameItems(left.excluded ?? [], right.excluded ?? []) &&
  hasSameItems(left.refused ?? [], right.refused ?? []) &&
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
 * Sorts routers: higher priority first, then exact hosts before wildcards, then by name. Traefik
 * leaves the order of equal priorities to chance.
 */
export const byPrecedence = (left: RankedRouter, right: RankedRouter): number =>
  right.priority - left.priority ||
  Number(left.hasWildcard) - Number(right.hasWildcard) ||
  (left.linked.name < right.linked.name ? -1 : 1)

/** The host names that a matcher asks for, without negated ones. */
export function hostsOf(matcher: Matcher): string[] {
  if (matcher.kind === 'host') return [matcher.name]
  return matcher.kind === 'and' || matcher.kind === 'or' ? matcher.operands.flatMap(hostsOf) : []
}

/**
 * Whether a CA can issue a certificate for a host name. No CA certifies a single label or, by DNS
 * name, an IPv4 address.
 */
const isCertifiable = (name: string): boolean => isHostName(name) && /\.[a-z][^.]*$/.test(name)

function entryPointsOf(settings: EdgeSettings): EntryPoint[] {
  return settings.EntryPoints.map(({ Name, Protocol, Port }) => {
    const to = redirectOf(settings, Name)
    const port = settings.EntryPoints.find((one) => one.Name === to)?.Port ?? Number(to?.slice(1))
    return {
      name: Name,
      protocol: Protocol,
      port: Port,
      ...(port > 0 && { redirectToHttpsPort: port }),
      ...(Name === settings.PingEntryPoint && { ownsPing: true }),
    }
  })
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

  const secure = { ...route, entryPoints: [httpsEntryPoint] }
  // A request passes the redirect if a trusted proxy has received it over HTTPS.
  const isRefused = linked.requiredCertificate !== undefined && route.action.kind === 'forward'
  const cleartext = { ...route, ...(isRefused && { action: forbidden }), isTls: false }

  if (router.tls === 'redirect') {
    const redirect = {
      ...cleartext,
      name: `${name}-redirect`,
      entryPoints: [httpEntryPoint],
      middlewares: [redirectToHttps(httpsPortOf(settings)), ...route.middlewares],
    }
    return [secure, redirect]
  }
  if (router.tls !== 'none') return [route]

  // The router has no TLS of its own. With `TlsDefault`, it gets TLS on the HTTPS entry point.
  if (!settings.TlsDefault || !entryPoints.includes(httpsEntryPoint)) {
    return [cleartext]
  }
  const others = entryPoints.filter((entryPoint) => entryPoint !== httpsEntryPoint)
  if (others.length === 0) return [secure]
  return [
    { ...secure, name: `${name}@${httpsEntryPoint}` },
    { ...cleartext, entryPoints: others },
  ]
}

/** Returns the names of the routes that an HTTP router yields, such as its redirect to HTTPS. */
export function httpRouteNamesOf(linked: LinkedRouter, settings: EdgeSettings): string[] {
  const { matcher } = linked.router
  if (matcher === null) return []
  return splitRefused(linked, matcher)
    .flatMap((part) => httpRoutes(...part, settings))
    .map(({ name }) => name)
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
