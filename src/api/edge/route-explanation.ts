// `route explain`: adds routers, names and the certificate to the prediction of the ingress's code.
import * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { parseQuestion, type DryRequest } from '#ingress/explain/dry-request.ts'
import { explainRequest } from '#ingress/explain/explain-request.ts'
import type { AbsentRoute } from '#ingress/explain/losing-routes.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { selectedNodes } from '#model/cluster/edge-nodes.ts'
import { buildRoutes } from '#model/edge/table/build-routes.ts'
import { isServed, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { nameOfStep } from '#model/edge/resolve/middlewares.ts'
import { hideRuleValues } from '#model/edge/rule-values.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type {
  ApiRouteExplanation,
  ExplainedUpstream,
  RouteExplanation,
  RouteName,
} from '#model/responses/route-explanation.ts'
import { serviceById } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { isDown, observedHealth } from '#node/routing/node-health.ts'
import { targetsOf } from '#node/routing/route-outages.ts'
import type { BanQuery } from '#wire/crowdsec.ts'
import { routeKey } from '#wire/ingress-series.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { refusedHostsOf } from '#model/certificates/strict-hosts.ts'
import { hasRole } from '../auth/authorize.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { sendJson } from '../server/request-context.ts'
import { certificateLookup } from './route-details.ts'
import { renderRouter, ruleFilterFor } from './route-list.ts'

/** Most losing routes in a response. A host may have thousands. */
const maxOtherRoutes = 50
/** Stands for a value that the caller's role may not see. */
const withheld = '(hidden from readers)'

const refusedHandshake = {
  Kind: 'close',
  Reason: 'no certificate has this name, and sniStrict is set',
} as const

const questionSchema = z.strictObject({
  URL: z.string().max(8192),
  Method: z.string().max(64).exactOptional(),
  Headers: z
    .array(z.tuple([z.string(), z.string().max(8192)]))
    .max(100)
    .exactOptional(),
  Client: z.string().max(64).exactOptional(),
})

/**
 * `GET /mesh/routes/explain`: what the edge does with a request. Like the edge, it needs no quorum.
 *
 * @throws ApiError 400 for a request that no client could send, or 409 if no node serves the edge.
 */
export const explainRoute: ApiHandler<'GET /mesh/routes/explain'> = async (context, request) => {
  context.requireManager()
  const question = parseJsonObject(request.query.get('request') ?? '')
  const dry = parseQuestion(decode(questionSchema, question, 'request'))
  if (typeof dry === 'string') {
    throw badRequest('the request cannot be explained', dry, 'see `meshctl route explain --help`')
  }

  const view = context.localView()
  const { catalog } = view
  const edge = servedEdgeOf(view)
  if (edge === null) {
    throw conflict('the edge is disabled', 'no route is served', 'run `meshctl edge enable`')
  }

  const failures = context.deps.failingServers()
  const table = withoutFailingServers(edgeTableOf(context, view, edge), failures)
  const whole = await explainWithBans(context, table, dry, absentRoutes(edge, dry.hostname))
  const hasFile =
    Object.keys({ ...edge.settings.Dynamic, ...edge.settings.TraefikLabels }).length > 0
  const maySeeOptions = !hasFile || hasRole(catalog, request.caller, 'deployer')
  const explanation = maySeeOptions ? whole : withoutOptions(whole, dry.hostname)

  const showRule = ruleFilterFor(catalog, request.caller)
  const withRouter = <Route extends RouteName>(route: Route) => {
    const linked = routerOf(edge, route)
    const Router = linked && renderRouter(linked, targetsOf(view), failures, showRule)
    return { ...route, ...(Router && { Router }) }
  }
  const { Route, OtherRoutes, Upstream, TLS } = explanation
  const Certificate = TLS && certificateLookup(view, context.deps.clock.nowMs())(TLS.ServerName)
  const winner = Route && routerOf(edge, Route)
  const isRefused = TLS && winner && refusedHostsOf(catalog, edge, winner).includes(TLS.ServerName)
  sendJson(request, 200, {
    ...explanation,
    ...(isRefused && { Outcome: refusedHandshake }),
    Node: nodeName(catalog, table.self),
    ...(Route && { Route: withRouter(Route) }),
    OtherRoutes: OtherRoutes.slice(0, maxOtherRoutes).map(withRouter),
    OmittedRoutes: Math.max(0, OtherRoutes.length - maxOtherRoutes),
    Middlewares: withStepNames(edge, explanation),
    ...(Upstream && { Upstream: withTaskNames(catalog, edge, Upstream) }),
    ...(Certificate && { Certificate }),
  })
}

/** Explains a request. Only the ingress has the ban lists, so a first pass finds what to ask it. */
async function explainWithBans(
  { deps }: ApiContext,
  table: RouteTable,
  dry: DryRequest,
  absent: readonly AbsentRoute[],
): Promise<RouteExplanation> {
  const queries: BanQuery[] = []
  const withoutBans = explainRequest(table, dry, absent, (query) => {
    queries.push(query)
    return null
  })
  if (queries.length === 0) return withoutBans

  const verdicts = await Promise.all(queries.map(deps.queryBan))
  return explainRequest(
    table,
    dry,
    absent,
    (query) => verdicts[queries.findIndex((it) => jsonEqual(it, query))] ?? null,
  )
}

/** Returns the table of this node's ingress. If that lacks the edge, it derives the table of an edge node. */
function edgeTableOf(
  context: ApiContext,
  view: ClusterView,
  { settings }: CompiledEdge,
): RouteTable {
  const own = context.deps.routeTable()
  if (own?.edge !== undefined) return own

  const node = selectedNodes(view.catalog, settings).find(
    ({ id }) => !isDown(observedHealth(view.observed, id)),
  )
  if (node !== undefined) return new RouteDeriver().derive({ view, self: node.id, version: 0 })
  throw conflict(
    'no node serves the edge',
    'no node that is up meets its constraints',
    'compare `meshctl edge inspect` with `meshctl node ls`',
  )
}

/** Takes the outside servers that fail their health check out of a table, as the ingress does. */
function withoutFailingServers(
  table: RouteTable,
  failures: ReadonlyMap<string, string>,
): RouteTable {
  if (failures.size === 0) return table
  const edgeUpstreams = (table.edgeUpstreams ?? []).map((upstream) => ({
    ...upstream,
    endpoints: upstream.endpoints.filter(
      ({ task, server }) => !(server && failures.has(routeKey(task))),
    ),
  }))
  return { ...table, edgeUpstreams }
}

/**
 * Lists the routers that are not served. A rule that cannot be parsed counts if its text has the host. Its
 * values do not count, or a reader could guess a key letter by letter.
 */
const absentRoutes = ({ routers }: CompiledEdge, host: string): AbsentRoute[] =>
  routers.flatMap((linked): AbsentRoute[] => {
    const { protocol: Protocol, matcher, rule } = linked.router
    if (Protocol === 'udp' || linked.isDuplicate) return []
    const isAbsent =
      matcher === null ? hideRuleValues(rule).toLowerCase().includes(host) : !isServed(linked)
    return isAbsent
      ? [{ Name: linked.name, Protocol, matcher: matcher ?? { kind: 'host', name: '*' } }]
      : []
  })

/** Finds the router of a route. A router may have further routes, whose names begin with its own. */
export function routerOf(
  { routers, settings }: CompiledEdge,
  { Name, Protocol }: RouteName,
): LinkedRouter | undefined {
  const candidates = routers.filter(
    ({ name, router }) => router.protocol === Protocol && Name.startsWith(name),
  )
  const hasRoute = (linked: LinkedRouter): boolean =>
    buildRoutes(settings, [linked]).routes[Protocol].some(({ name }) => name === Name)
  return candidates.find(hasRoute) ?? candidates.find(({ name }) => name === Name)
}

/** Names the steps of an HTTP route. They are counted from the end, because a redirect may precede the router's own. */
function withStepNames(
  edge: CompiledEdge,
  { Route, Middlewares }: RouteExplanation,
): ApiRouteExplanation['Middlewares'] {
  const linked = Route?.Protocol === 'http' ? routerOf(edge, Route) : undefined
  const configs = linked?.middlewares.filter(({ kind }) => kind !== 'retry') ?? []
  return Middlewares.map((step, at) => {
    const config = configs.at(at - Middlewares.length)
    const Name = config?.kind === step.Kind ? nameOfStep(config) : undefined
    return { ...(Name && { Name }), ...step }
  })
}

/**
 * Hides the paths and locations that middlewares have built from their options. Those may come from the
 * dynamic file, which holds tokens, and which a reader does not get.
 */
function withoutOptions(explanation: RouteExplanation, hostname: string): RouteExplanation {
  const Middlewares = explanation.Middlewares.map((step) =>
    step.Path === undefined ? step : { ...step, Path: withheld },
  )
  let { Outcome } = explanation
  if (Outcome.Kind === 'forward' && Middlewares.some(({ Path }) => Path !== undefined)) {
    Outcome = { ...Outcome, Target: withheld }
  }

  // A change of scheme alone only repeats the URL, unless `sslHost` names another host.
  const hasOtherSteps = Middlewares.some(
    ({ Kind, Effect }) => Kind !== 'redirect-scheme' && Effect !== 'not-reached',
  )
  if (Outcome.Kind === 'respond' && Outcome.Location !== undefined) {
    const isOtherHost = URL.parse(Outcome.Location)?.hostname !== hostname
    if (hasOtherSteps || isOtherHost) Outcome = { ...Outcome, Location: withheld }
  }
  return { ...explanation, Middlewares, Outcome }
}

const nodeName = (catalog: CatalogReader, id: string): string => nodeById(catalog, id)?.name ?? id

function withTaskNames(
  catalog: CatalogReader,
  edge: CompiledEdge,
  upstream: ExplainedUpstream,
): ExplainedUpstream {
  const members = edge.upstreams.find(({ key }) => key === upstream.Key)?.members ?? []
  const nameOf = (id: string, node: string): string | undefined => {
    const task = taskById(catalog, id)
    if (task === undefined) {
      return members.find(({ serviceId }) => serviceId === id)?.container?.name
    }
    const service = serviceById(catalog, task.serviceId)
    return service && `${service.name}.${task.slot || node}`
  }

  const Tasks = upstream.Tasks.map((task) => {
    const Node = nodeName(catalog, task.Node)
    return { ...task, Node, Name: nameOf(task.ID, Node) ?? task.Name }
  })
  return { ...upstream, Tasks: Tasks.sort((left, right) => left.Name.localeCompare(right.Name)) }
}
