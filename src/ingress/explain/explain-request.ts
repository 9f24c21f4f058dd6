// Follows a request through the edge without sending it.
import { InvariantError } from '#mesh/base/assert.ts'
import { isAliasTarget } from '#model/edge/listen.ts'
import type {
  EdgeRoutes,
  EntryPoint,
  HandshakeOptions,
  HttpRoute,
} from '#model/edge/route-model.ts'
import type {
  ExplainedUpstream,
  RequestOutcome,
  RouteExplanation,
} from '#model/responses/route-explanation.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { ConnectionRoutes, type CompiledTcpRoute } from '../entry-point/connection-routes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { viaOf } from '../http/message/forwarding.ts'
import { localReplies, rejectionOf, type DirectResponse } from '../http/message/local-reply.ts'
import { BucketTable } from '../middleware/bucket-table.ts'
import { CompiledRoute, edgeReplies, EdgeRouter } from '../router/edge-router.ts'
import { asleepReplyOf } from '../router/ignored-requests.ts'
import { countHop } from '../router/server-loop.ts'
import { RouteIndex, type Listener, type Upstream } from '../upstream/route-index.ts'
import { loadRequest, peerOf, type DryRequest, type LoadedRequest } from './dry-request.ts'
import { runSteps, type BanLookup } from './dry-steps.ts'
import { losingRoutes, type AbsentRoute } from './losing-routes.ts'

/** The part of an explanation that follows from the route. */
type Handling = Pick<RouteExplanation, 'Path' | 'Middlewares' | 'Upstream' | 'Outcome'>

/**
 * Predicts what an ingress with this table does with a request. Tasks and nodes are named by their ids.
 * Of the entry points on the port that admit the client, it takes the first that has a route for the request.
 *
 * @param dry - The result of `parseQuestion`.
 * @param absent - The routers to list among the losers although the table lacks them.
 */
export function explainRequest(
  table: RouteTable,
  dry: DryRequest,
  absent: readonly AbsentRoute[] = [],
  lookUpBan: BanLookup = () => null,
): RouteExplanation {
  const { edge } = table
  const routes = new RouteIndex(systemClock)
  routes.replace(table)
  const listeners = listenersFor(routes, dry)
  const all = listeners.flatMap((it) => {
    if (edge === undefined || !it.entryPoint || it.config.error !== undefined) return []
    return explainAt({ ...it, entryPoint: it.entryPoint }, { routes, edge, absent }, dry, lookUpBan)
  })
  const found = all.find(({ Route }) => Route !== undefined) ?? all[0]
  if (found !== undefined) return found

  const Outcome = { Kind: 'no-entry-point', Reason: whyNoEntryPoint(routes, dry) } as const
  return { OtherRoutes: [], Middlewares: [], Conditions: [], Outcome }
}

/** Lists the listeners of a request's port that admit its client, with the private ones first. */
function listenersFor(routes: RouteIndex, { port, facts }: DryRequest): Listener[] {
  const all = [routes.listener(port) ?? [], routes.privateListeners(port)].flat()
  const admitting = all.filter(
    ({ entryPoint }) =>
      entryPoint?.privacy &&
      routes.privateAddresses.admitsClient(entryPoint.privacy.listen, facts.clientHost),
  )
  return [...admitting, ...all.filter(({ entryPoint }) => !entryPoint?.privacy)]
}

/** The routes of a table, and the routers that it lacks. */
interface ExplainedRoutes {
  readonly routes: RouteIndex
  readonly edge: EdgeRoutes
  readonly absent: readonly AbsentRoute[]
}

function explainAt(
  { entryPoint, options, listen }: Listener & { readonly entryPoint: EntryPoint },
  { routes, edge, absent }: ExplainedRoutes,
  dry: DryRequest,
  lookUpBan: BanLookup,
): RouteExplanation {
  // The connection.
  const { facts } = dry
  const connections = new ConnectionRoutes(edge, entryPoint.name)
  const { requirements } = connections
  const tcp = matchConnection(connections, dry)
  const requirement = tcp ? requirements.ofRoute(tcp.route) : requirements.ofHost(facts.serverName)
  const TLS = isTerminated(dry, tcp) ? describeHandshake(dry, requirement) : undefined

  // The request.
  const peer = peerOf(dry, options, requirement.id)
  const { winner, ...handling } = tcp
    ? { winner: tcp.route, ...explainRelay(routes, tcp, dry) }
    : explainHttp(routes, entryPoint, loadRequest(dry, options, peer), lookUpBan)

  // The middlewares have changed the first copy of the request.
  const copy = loadRequest(dry, options, peer)
  const serving =
    entryPoint.privacy &&
    'request' in copy &&
    !tcp &&
    createRouter(routes).entryPointFor(copy.request, entryPoint, copy.head, peer)
  const { name, port } = serving || entryPoint
  const routing = { entryPoint: name, facts, winner }
  const IsFallback = winner === entryPoint.fallback?.[tcp ? 'tls' : 'cleartext']
  return {
    EntryPoint: {
      Name: name,
      Port: port,
      TrustsClient: peer.isTrusted,
      ...(listen &&
        name === entryPoint.name && { Listen: listen.filter((it) => !isAliasTarget(it)) }),
    },
    ...(TLS && { TLS }),
    ...(winner && { Route: { Name: winner.name, Protocol: tcp ? 'tcp' : 'http', IsFallback } }),
    OtherRoutes: 'request' in copy ? losingRoutes(edge, absent, { ...routing, ...copy }) : [],
    Conditions: conditionsOf(TLS, handling),
    ...handling,
  }
}

function whyNoEntryPoint(routes: RouteIndex, { port, facts }: DryRequest): string {
  const config = routes.listener(port)?.config
  if (config?.error !== undefined) return `port ${port} is closed: ${config.error}`
  if (config?.privateEntryPoints !== undefined) {
    return `port ${port} is private, and does not admit the client ${facts.clientHost}`
  }
  if (config !== undefined) {
    return `service ${config.serviceName} publishes port ${port}, so no route or middleware applies`
  }
  const open = (routes.table?.listeners ?? [])
    .filter(({ entryPoint, protocol }) => entryPoint !== undefined && protocol === 'tcp')
    .map((listener) => `${listener.port} (${listener.entryPoint || 'private'})`)
  return `no entry point has port ${port}; the edge listens on ${open.join(', ') || 'no TCP port'}`
}

/** Returns the TCP route that `EntryConnection` gives a connection, or undefined for the HTTP routes. */
function matchConnection(
  routes: ConnectionRoutes,
  { scheme, facts }: DryRequest,
): CompiledTcpRoute | undefined {
  const plain = routes.matchPlain(facts.clientHost)
  if (scheme === 'http' || (plain !== undefined && !routes.hasTlsRoutes)) return plain
  return routes.matchFallback(facts.serverName, false) ?? routes.matchTls(facts)
}

/** Whether the edge makes a TLS handshake with the client. */
function isTerminated({ scheme, facts }: DryRequest, tcp: CompiledTcpRoute | undefined): boolean {
  if (tcp === undefined) return scheme === 'https'
  return tcp.route.tls === 'terminate' && tcp.admits(facts.clientHost)
}

function describeHandshake(
  { facts }: DryRequest,
  { isTls13Only, clientAuth }: HandshakeOptions,
): RouteExplanation['TLS'] {
  const demand = clientAuth?.isRequired ? 'required' : 'optional'
  return {
    ServerName: facts.serverName,
    MinVersion: isTls13Only ? '1.3' : '1.2',
    ClientCertificate: clientAuth === undefined ? 'none' : demand,
    VerifiesClient: clientAuth?.isVerified === true,
  }
}

function conditionsOf(
  tls: RouteExplanation['TLS'],
  { Middlewares }: Handling,
): RouteExplanation['Conditions'] {
  const logins = (['crowdsec', 'appsec', 'basic-auth', 'forward-auth'] as const).filter((kind) =>
    Middlewares.some(({ Kind, Effect }) => Kind === kind && Effect === 'undecided'),
  )
  return tls?.ClientCertificate === 'required' ? ['client-certificate', ...logins] : logins
}

function explainRelay(
  routes: RouteIndex,
  { route, admits }: CompiledTcpRoute,
  { facts }: DryRequest,
): Handling {
  const upstream = routes.routeTo(route.upstream)?.upstream
  if (upstream === undefined) {
    return { Middlewares: [], Outcome: { Kind: 'close', Reason: edgeReplies.invalidRoute.reason } }
  }

  const Upstream = describeUpstream(upstream)
  if (!admits(facts.clientHost)) {
    const Outcome = { Kind: 'close', Reason: 'this address is not allowed' } as const
    return { Middlewares: [{ Kind: 'ip-allow-list', Effect: 'answers' }], Upstream, Outcome }
  }

  const limit = { Kind: 'in-flight', Effect: 'limits' } as const
  return {
    Middlewares: [
      ...route.allowLists.map(() => ({ Kind: 'ip-allow-list', Effect: 'passes' }) as const),
      ...(route.maxConnectionsPerSource === undefined ? [] : [limit]),
    ],
    Upstream,
    Outcome: canServe(upstream)
      ? { Kind: 'relay' }
      : { Kind: 'close', Reason: localReplies.noTask.reason },
  }
}

function explainHttp(
  routes: RouteIndex,
  entryPoint: EntryPoint,
  loaded: LoadedRequest | DirectResponse,
  lookUpBan: BanLookup,
): Handling & { readonly winner?: HttpRoute } {
  if ('status' in loaded) return { Middlewares: [], Outcome: outcomeOf(loaded) }
  const { request, head, peer } = loaded
  const Path = request.path
  const router = createRouter(routes)
  const route = router.resolve(request, entryPoint, head, peer)
  if (!(route instanceof CompiledRoute)) return { Path, Middlewares: [], Outcome: outcomeOf(route) }

  const { action } = route.config
  const lacksCertificate = router.lacksCertificate(request)
  const { steps, reply } = runSteps(route, request, lookUpBan, () => {
    if (action.kind !== 'forward') return router.replyOf(action)
    return lacksCertificate ? edgeReplies.needsTls : findRejection(routes, action.upstream, request)
  })

  const upstream = action.kind === 'forward' && routes.routeTo(action.upstream)?.upstream
  return {
    winner: route.config,
    Path,
    Middlewares: steps,
    ...(upstream && { Upstream: describeUpstream(upstream) }),
    Outcome: reply === null ? { Kind: 'forward', Target: request.target } : outcomeOf(reply),
  }
}

function refuseToSend(): never {
  throw new InvariantError('an explanation sends no request')
}

/** Creates a router that shares no state with an ingress, and has no way to send. */
function createRouter(routes: RouteIndex): EdgeRouter {
  const deps = {
    routes,
    clock: systemClock,
    buckets: new BucketTable(BucketTable.allocateMemory(1)),
    keyAuthorizationOf: () => undefined,
    onRouteError: () => {},
  }
  const router = new EdgeRouter(deps, refuseToSend)
  router.onRoutesChanged()
  return router
}

/** Returns the answer that the exchange gives instead of dialling the upstream with this key, or null. */
function findRejection(
  routes: RouteIndex,
  key: string,
  request: EdgeRequest,
): DirectResponse | null {
  const route = routes.routeTo(key)
  if (route === undefined) return localReplies.noTask
  const { upstream, options } = route
  if (upstream.hasServers && !countHop(request.fields)) return localReplies.loopDetected

  const maxBodyBytes = Math.min(options.maxBodyBytes ?? Infinity, request.maxBodyBytes ?? Infinity)
  const rejection = rejectionOf(request, viaOf(upstream), maxBodyBytes)
  if (rejection !== null) return rejection

  const sleep = upstream.control?.sleep
  if (sleep?.isAsleep) return asleepReplyOf(request, sleep)
  return canServe(upstream) ? null : localReplies.noTask
}

/** Whether an upstream has a task, or holds its clients until its service has woken. */
const canServe = ({ endpoints, control }: Upstream): boolean =>
  endpoints.length > 0 || control?.sleep !== undefined

function outcomeOf({ status, reason, fields = [] }: DirectResponse): RequestOutcome {
  const Location = fields.find(([name]) => name === 'Location')?.[1]
  return { Kind: 'respond', Status: status, Reason: reason, ...(Location && { Location }) }
}

const describeUpstream = (upstream: Upstream): ExplainedUpstream => ({
  Key: upstream.key,
  ServiceName: upstream.serviceName,
  IsAsleep: upstream.control?.sleep?.isAsleep === true,
  Tasks: upstream.endpoints.map(({ task, node, server, targetPort, isCanary = false }) => ({
    ID: task,
    Name: server?.host ?? task,
    Node: server ? '' : node,
    Port: targetPort,
    IsCanary: isCanary,
  })),
})
