import { InvariantError } from '#mesh/base/assert.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { isGuard } from '#model/edge/middleware.ts'
import { sanitizePathLabel, separatorsLabel } from '#model/edge/ownership.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  HttpRoute,
  PingAction,
  RespondAction,
} from '#model/edge/route-model.ts'
import { hostsOf } from '#model/edge/rule-overlap.ts'
import { httpsEntryPoint } from '#model/edge/settings.ts'
import { unroutedId } from '#wire/ingress-series.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { DownstreamPeer } from '../http/message/forwarding.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { RequestHead } from '../http/message/message.ts'
import { unsanitisedPathOf } from '../http/message/request-path.ts'
import { MiddlewareCompiler, type MiddlewareDeps } from '../middleware/middleware-compiler.ts'
import type { MiddlewareStep, SubrequestSender } from '../middleware/middleware-step.ts'
import { redirectToScheme } from '../middleware/redirect.ts'
import { HttpCounters } from '../stats/counters.ts'
import { requiredCertificateOfHost, requiresCertificates } from '../tls/tls-requirements.ts'
import type { RouteIndex } from '../upstream/route-index.ts'
import { removeAmbiguousHeaders } from './ambiguous-headers.ts'
import { ConnectionCheck, misdirected } from './connection-check.ts'
import { isForAdmittedClient, isForwarded } from './forwarded-client.ts'
import { HostIndex, type IndexedRoute } from './host-index.ts'
import { compileMatcher, type RequestPredicate } from './matcher.ts'
import { PathGuards } from './path-guards.ts'
import { stickyCookieValue } from './sticky-cookie.ts'

/** What the edge's routes need from their worker. */
export interface EdgeRouterDeps extends MiddlewareDeps {
  readonly routes: RouteIndex
  /** Returns the body that answers a pending HTTP-01 challenge. */
  keyAuthorizationOf(token: string): string | undefined
  /** Called when a route cannot be built, or one of its middlewares fails. */
  onRouteError(route: string, error: string): void
}

/** The responses of the edge itself. */
export const edgeReplies = {
  malformedPath: { status: 400, reason: 'the path has a malformed escape' },
  ambiguousHeader: { status: 400, reason: 'a header name has punctuation other than a dash' },
  escapedSeparator: {
    status: 400,
    reason: `the path has an escaped separator, which needs the label ${separatorsLabel}=allow on this host`,
  },
  ambiguousPath: {
    status: 400,
    reason: `the path has empty or dot segments that could lead past a rule or a guard, so ${sanitizePathLabel}=false does not pass it`,
  },
  noRoute: {
    status: 404,
    reason: 'no route matches this request',
    code: 'no-route',
    // RFC 9209. It lets a probe tell this response from an application's 404.
    fields: [['Proxy-Status', 'meshd; error=destination_not_found']],
  },
  needsTls: { status: 403, reason: 'this host needs HTTPS with a client certificate' },
  pong: { status: 200, reason: '', body: 'OK' },
  draining: { status: 503, reason: 'this node is draining' },
  headTooLarge: { status: 431, reason: 'the request head is too large after the middlewares' },
  middlewareFailed: { status: 500, reason: 'a middleware of this route has failed' },
  invalidRoute: { status: 503, reason: 'this route is not available' },
} as const satisfies Record<string, DirectResponse>

/** Limit on the total size of one route's `headers` middlewares and its sticky cookie. */
const maxConfiguredBytes = 48 * 1024
const challengePrefix = ascii('/.well-known/acme-challenge/')
const pingPath = ascii('/ping')
const invalidRouteStep: MiddlewareStep = { onRequest: () => edgeReplies.invalidRoute }

/** Whether a route has a guard, or is closed. */
export const isGuardedRoute = ({ middlewares, action }: HttpRoute): boolean =>
  (action.kind === 'respond' && action.status === 503) || middlewares.some(isGuard)

/** An HTTP route in a worker. Its rule and its middlewares are compiled when they are first used. */
export class CompiledRoute implements IndexedRoute {
  readonly config: HttpRoute
  readonly rank: number
  readonly #router: EdgeRouter
  #predicate: RequestPredicate | null = null
  #steps: readonly MiddlewareStep[] | null = null
  #counters: HttpCounters | null = null

  constructor(config: HttpRoute, rank: number, router: EdgeRouter) {
    this.config = config
    this.rank = rank
    this.#router = router
  }

  matches(request: EdgeRequest): boolean {
    this.#predicate ??= this.#compilePredicate()
    return this.#predicate(request)
  }

  /**
   * The route's compiled middlewares. If any cannot be built, the route answers 503, so that it
   * never runs without that middleware.
   */
  get steps(): readonly MiddlewareStep[] {
    this.#steps ??= this.#compileSteps()
    return this.#steps
  }

  /** Whether one of its middlewares cannot be built. */
  get isInvalid(): boolean {
    return this.steps[0] === invalidRouteStep
  }

  get counters(): HttpCounters {
    this.#counters ??= this.#router.countersOf(this.config.name)
    return this.#counters
  }

  #compilePredicate(): RequestPredicate {
    try {
      return compileMatcher(this.config.matcher, isGuardedRoute(this.config))
    } catch (cause) {
      this.#router.reportFailure(this, cause)
      return () => false
    }
  }

  #compileSteps(): readonly MiddlewareStep[] {
    const { middlewares, name } = this.config
    try {
      checkResponseFields(this.config)
      return middlewares.map((middleware) => this.#router.middlewares.compile(middleware, name))
    } catch (cause) {
      this.#router.reportFailure(this, cause)
      return [invalidRouteStep]
    }
  }
}

/**
 * Checks the size of the header fields that a route is configured to add.
 *
 * @throws Error if a response head could outgrow the codecs' buffers with the route's fields.
 */
function checkResponseFields({ middlewares, action }: HttpRoute): void {
  const cookie = action.kind === 'forward' ? action.stickyCookie : undefined
  const headers = middlewares.filter(({ kind }) => kind === 'headers')
  const cookieBytes = cookie === undefined ? 0 : stickyCookieValue(cookie, '').length
  if (Buffer.byteLength(JSON.stringify(headers)) + cookieBytes <= maxConfiguredBytes) return
  throw new Error(`its configured header fields exceed ${maxConfiguredBytes} bytes`)
}

/** The routes of one entry point, either with or without TLS. */
class RouteSet {
  readonly index = new HostIndex<CompiledRoute>()
  readonly #guards: PathGuards<CompiledRoute>

  constructor(routes: RouteIndex) {
    this.#guards = new PathGuards((key) => routes.routeTo(key)?.upstream.serviceId)
  }

  /** Adds a route. Routes must be added in the order of their rank. */
  add(route: CompiledRoute): void {
    this.index.add(route, route.config.matcher)
    this.#guards.add(route)
  }

  /**
   * Returns the route of a request, a 400 if its path could evade a guard, or null if no route
   * matches. If the route keeps paths, `request` gets back the path of `head`, from which it was
   * loaded.
   */
  find(request: EdgeRequest, head: RequestHead): CompiledRoute | DirectResponse | null {
    const matched = this.index.find(request)
    const route = this.#guards.review(request, matched)
    if (route === 'refused') return edgeReplies.escapedSeparator
    if (route?.config.keepsPath !== true) return route
    const path = unsanitisedPathOf(head)
    if (path === request.path) return route
    request.setPath(path)
    const isSafe =
      this.index.find(request) === matched && this.#guards.admitsUnsanitised(request, route)
    return isSafe ? route : edgeReplies.ambiguousPath
  }
}

type RouteIndexes = Readonly<Record<'cleartext' | 'tls', RouteSet>>

/** One worker's HTTP routes of the edge, with their counters. */
export class EdgeRouter {
  readonly middlewares: MiddlewareCompiler
  /**
   * The request counters, by route name. A route gets counters with its first request, and keeps
   * them across tables.
   */
  readonly counters = new Map<string, HttpCounters>()
  /** Whether any route is left out of the access log. */
  hasUnloggedRoutes = false
  readonly #deps: EdgeRouterDeps
  #edge: EdgeRoutes | undefined
  #unroutedCounters: HttpCounters | null = null
  #requiresCertificates = false
  /** The routes of each entry point, by its name. */
  #indexes = new Map<string, RouteIndexes>()
  /** By port: the route of the hosts that a Swarm's Traefik still serves. */
  readonly #fallbacks = new Map<number, CompiledRoute>()
  #ownHosts: ReadonlySet<string> = new Set()
  readonly #checks = new Map<string, ConnectionCheck | null>()
  readonly #createCheck = (name: string) => ConnectionCheck.of(this.#edge, name)

  constructor(deps: EdgeRouterDeps, sendSubrequest: SubrequestSender) {
    this.#deps = deps
    this.middlewares = new MiddlewareCompiler(deps, sendSubrequest)
  }

  /**
   * Rebuilds the indexes of the routes. Call this when the route table changes; it does nothing
   * unless the edge's routes have.
   */
  onRoutesChanged(): void {
    const edge = this.#deps.routes.table?.edge
    if (edge === this.#edge) return
    this.#edge = edge
    this.#requiresCertificates = requiresCertificates(edge)
    this.#indexes = new Map()
    this.#checks.clear()

    const routes = edge?.http ?? []
    this.middlewares.bouncers.setRoutes(routes)
    this.hasUnloggedRoutes = routes.some(({ isUnlogged }) => isUnlogged)
    for (const [rank, config] of routes.entries()) {
      const route = new CompiledRoute(config, rank, this)
      for (const name of config.entryPoints) {
        const indexes = this.#indexes.getOrInsertComputed(name, () =>
          createIndexes(this.#deps.routes),
        )
        indexes[config.isTls ? 'tls' : 'cleartext'].add(route)
      }
    }

    const names = new Set([unroutedId, ...routes.map(({ name }) => name)])
    this.#ownHosts = new Set(edge?.ownHosts)
    this.#fallbacks.clear()
    for (const { port, fallback } of edge?.entryPoints ?? []) {
      if (fallback === undefined) continue
      this.#fallbacks.set(port, new CompiledRoute(fallback.cleartext, routes.length, this))
      names.add(fallback.cleartext.name)
    }
    for (const name of this.counters.keys()) if (!names.has(name)) this.counters.delete(name)
  }

  /** Whether the entry point on this port passes a host to its fallback. */
  isPassed(port: number, host: string): boolean {
    return this.#fallbacks.has(port) && !this.#ownHosts.has(host)
  }

  /**
   * Returns the route of a request, or the response that the entry point itself gives.
   *
   * @param arrival - The entry point of the connection.
   * @param head - The head from which `request` was loaded.
   */
  resolve(
    request: EdgeRequest,
    arrival: EntryPoint,
    head: RequestHead,
    peer: DownstreamPeer,
  ): CompiledRoute | DirectResponse {
    const entryPoint = this.entryPointFor(request, arrival, head, peer)
    if (entryPoint === undefined) return edgeReplies.noRoute

    const { ambiguousHeaders } = entryPoint
    const wasAmbiguous = ambiguousHeaders !== undefined && removeAmbiguousHeaders(request.fields)
    if (wasAmbiguous && ambiguousHeaders === 'reject') return edgeReplies.ambiguousHeader

    if (request.isAsteriskForm) return { status: 200, reason: '', body: '' }
    const isChallenge = request.fields.startsWith(
      request.targetFrom,
      request.pathTo,
      challengePrefix,
    )
    const proof = isChallenge ? this.#respondToChallenge(request) : null
    if (proof !== null) return proof
    if (entryPoint.ownsPing === true && isPing(request)) return this.pingReply

    const passed = entryPoint.fallback && this.#resolveFallback(request, entryPoint, isChallenge)
    if (passed !== undefined) return passed

    const port = entryPoint.redirectToHttpsPort
    if (port === undefined || request.isTls || request.isForwardedHttps) {
      return this.#resolveRoute(request, entryPoint, head, arrival)
    }

    // A task that orders its own certificate may have none yet with which to answer over HTTPS.
    const challenged = isChallenge ? this.#findRoute(request, entryPoint, head) : null
    return challenged ?? this.#redirectToHttps(request, head, port)
  }

  /**
   * Returns the entry point whose routes and settings a request gets. On a private one, that is the public
   * entry point of the port, if any, for a public site and for a request that a proxy makes for a stranger.
   */
  entryPointFor(
    request: EdgeRequest,
    arrival: EntryPoint,
    { fields }: RequestHead,
    peer: DownstreamPeer,
  ): EntryPoint | undefined {
    const { privacy } = arrival
    if (privacy === undefined) return arrival
    const open = this.#edge?.entryPoints.find(({ name }) => name === privacy.publicEntryPoint)

    if (isForwarded(fields)) {
      const { privateAddresses } = this.#deps.routes
      const isAdmitted = (client: string): boolean =>
        privateAddresses.admitsClient(privacy.listen, client)
      if (!isForAdmittedClient(fields, peer, isAdmitted)) return open
    }
    return open !== undefined && this.#isPublicSite(request, arrival, open) ? open : arrival
  }

  /** Whether a route of `open` takes a request of `own`. A private route that names its host gives way to none. */
  #isPublicSite(request: EdgeRequest, own: EntryPoint, open: EntryPoint): boolean {
    const redirects = own.redirectToHttpsPort !== undefined && !request.isTls
    if (redirects || (own.ownsPing === true && isPing(request))) return false

    const scheme = request.isTls ? 'tls' : 'cleartext'
    const ownRoute = this.#indexes.get(own.name)?.[scheme].index.find(request)
    if (!ownRoute) return true
    const { entryPoints, matcher } = ownRoute.config
    if (!entryPoints.includes(open.name) && hostsOf(matcher).length > 0) return false

    const publicRoute = this.#indexes.get(open.name)?.[scheme].index.find(request)
    return (publicRoute?.rank ?? Infinity) < ownRoute.rank
  }

  /**
   * Returns the route to a Swarm's Traefik if that still serves the request, or a 421 if the request
   * needs a TLS connection to that Traefik. Undefined if the edge serves the request itself.
   */
  #resolveFallback(
    request: EdgeRequest,
    { port }: EntryPoint,
    isChallenge: boolean,
  ): CompiledRoute | DirectResponse | undefined {
    const fallback = this.#fallbacks.get(port)
    if (fallback === undefined) return undefined

    const host = request.fields.text(request.hostFrom, request.domainTo).toLowerCase()
    const isPassed = this.isPassed(port, host)
    if (!request.isTls && (isPassed || isChallenge)) return fallback
    // A connection for this very host is older than the host's return, and is being drained.
    return isPassed && host !== request.tls?.serverName ? misdirected : undefined
  }

  /** Resolves a request by the entry point's routes. Over HTTPS, it must also fit its handshake. */
  #resolveRoute(
    request: EdgeRequest,
    entryPoint: EntryPoint,
    head: RequestHead,
    arrival: EntryPoint,
  ): CompiledRoute | DirectResponse {
    const found =
      this.#findRoute(request, entryPoint, head) ??
      (isPing(request) ? this.pingReply : edgeReplies.noRoute)
    if (!request.isTls) return found

    const check = this.#checks.getOrInsertComputed(arrival.name, this.#createCheck)
    return check?.review(request, found instanceof CompiledRoute ? found.config : null) ?? found
  }

  /** Looks a request up among the entry point's routes for its scheme; see `RouteSet.find`. */
  #findRoute(
    request: EdgeRequest,
    { name }: EntryPoint,
    head: RequestHead,
  ): CompiledRoute | DirectResponse | null {
    const indexes = this.#indexes.get(name)
    if (indexes === undefined) return null
    return (request.isTls ? indexes.tls : indexes.cleartext).find(request, head)
  }

  /** Returns the redirect to HTTPS on `port`. It answers a `/ping` that no HTTPS route would take. */
  #redirectToHttps(request: EdgeRequest, head: RequestHead, port: number): DirectResponse {
    // This also gives the redirect the path that its target is going to keep.
    const secure = this.#indexes.get(httpsEntryPoint)?.tls.find(request, head)
    if (isPing(request) && !secure) return this.pingReply
    return redirectToScheme(request, { scheme: 'https', port, isPermanent: true })
  }

  /**
   * Whether a tap must hide a request's path, because it is meant for a route that is left out of the
   * access log. It may have missed that route by its scheme or its port.
   *
   * @param request - Null if its path is malformed, so that it could be meant for any route.
   */
  hidesPath(request: EdgeRequest | null, route: CompiledRoute | null): boolean {
    if (!this.hasUnloggedRoutes) return false
    if (request === null || route?.config.isUnlogged) return true
    if (route !== null && request.isTls) return false

    // A cleartext route may only be the redirect to HTTPS.
    for (const { tls, cleartext } of this.#indexes.values()) {
      if (tls.index.find(request)?.config.isUnlogged) return true
      if (route === null && cleartext.index.find(request)?.config.isUnlogged) return true
    }
    return false
  }

  /** Names a route that would take an unrouted request on another entry point or scheme. Empty if none would. */
  explainMiss(request: EdgeRequest): string {
    for (const isTls of [request.isTls, !request.isTls]) {
      for (const [name, { tls, cleartext }] of this.#indexes) {
        const route = (isTls ? tls : cleartext).index.find(request)?.config
        if (!route) continue

        const isPrivate = this.#edge?.entryPoints.some((it) => it.name === name && it.privacy)
        const limit = isPrivate
          ? ", which is private: it checks the client's address and forwarding headers"
          : ''
        return `route ${route.name} serves ${isTls ? 'HTTPS' : 'HTTP'} on ${name}${limit}`
      }
    }
    return ''
  }

  /**
   * Whether a request has no TLS although its host requires a client certificate. A trusted proxy's
   * claim of HTTPS does not count.
   */
  lacksCertificate({ isTls, fields, hostFrom, domainTo }: EdgeRequest): boolean {
    if (isTls || !this.#requiresCertificates || this.#edge === undefined) return false
    const name = fields.text(hostFrom, domainTo).toLowerCase()
    return requiredCertificateOfHost(this.#edge, name) !== undefined
  }

  /**
   * The response to `/ping`, which tells a load balancer in front of the cluster whether to use
   * this node.
   */
  get pingReply(): DirectResponse {
    return this.#deps.routes.table?.isDraining === true ? edgeReplies.draining : edgeReplies.pong
  }

  /** Returns the response of a route that has no upstream. */
  replyOf(action: RespondAction | PingAction): DirectResponse {
    if (action.kind === 'ping') return this.pingReply
    const { status } = action
    if (status === edgeReplies.needsTls.status) return edgeReplies.needsTls
    const reason = status >= 500 ? edgeReplies.invalidRoute.reason : 'this route has no service'
    return { status, reason }
  }

  /** The counters of the requests that an entry point answers without a route. */
  get unroutedCounters(): HttpCounters {
    this.#unroutedCounters ??= this.countersOf(unroutedId)
    return this.#unroutedCounters
  }

  countersOf(name: string): HttpCounters {
    return this.counters.getOrInsertComputed(name, createCounters)
  }

  /** Logs an exception of one route, and returns its message. Other routes are not affected. */
  reportFailure({ config }: CompiledRoute, cause: unknown): string {
    if (cause instanceof InvariantError) throw cause
    this.#deps.onRouteError(config.name, errorMessage(cause))
    return errorMessage(cause)
  }

  /**
   * Answers a pending HTTP-01 challenge (RFC 8555 §8.3). Returns null for a token that the cluster
   * has not ordered, which is left to the routes.
   */
  #respondToChallenge(request: EdgeRequest): DirectResponse | null {
    const { fields, targetFrom, pathTo } = request
    const token = fields.text(targetFrom + challengePrefix.length, pathTo)
    const body = this.#deps.keyAuthorizationOf(token)
    if (body === undefined) return null
    return { status: 200, reason: '', fields: [['Content-Type', 'text/plain']], body }
  }
}

const isPing = ({ fields, targetFrom, pathTo }: EdgeRequest): boolean =>
  pathTo - targetFrom === pingPath.length && fields.startsWith(targetFrom, pathTo, pingPath)

const createIndexes = (routes: RouteIndex): RouteIndexes => ({
  cleartext: new RouteSet(routes),
  tls: new RouteSet(routes),
})
const createCounters = (): HttpCounters => new HttpCounters()
