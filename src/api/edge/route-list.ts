// The routers of the edge as operators see them: in `GET /mesh/routes`, and in warnings at deploy. The list
// omits the options of middlewares, which may be password hashes.
import { formatHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  declaredNameOf,
  leadsToTraefik,
  stateOf,
  type LinkedRouter,
} from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { fileOwner, type EdgeService, type RouteProtocol } from '#model/edge/declarations.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { describeOwner, isSameOwner } from '#model/edge/ownership.ts'
import { hideRuleValues } from '#model/edge/rule-values.ts'
import { findNameWarnings, isNamedByUrl } from '#model/edge/name-warnings.ts'
import { httpEntryPoint, trustedRangesOf } from '#model/edge/settings.ts'
import { isTraefikLabel } from '#model/edge/read/traefik/labels.ts'
import { refusedHostsOf } from '#model/certificates/strict-hosts.ts'
import { plannedEdgeOf, servedEdgeOf, type PlannedBeside } from '#model/cluster/edge-containers.ts'
import { selectedNodes } from '#model/cluster/edge-nodes.ts'
import { declaresRoutes, edgeServiceOf, edgeSettingsOf } from '#model/cluster/edge.ts'
import { findNetworkProblem } from '#model/cluster/edge-network.ts'
import { containerSourcesOf, trustWarnings } from '#model/cluster/proxy-trust.ts'
import type { RouteExamination, UnservedRoute } from '#model/diagnosis/observations.ts'
import type { ClusterView } from '#model/observed.ts'
import { activeServicesOf, servingById, type ServiceView } from '#model/service.ts'
import type { ApiRouter, RouterAccess } from '#model/responses/extensions.ts'
import { endpointsOf, serverId } from '#node/routing/derive-edge.ts'
import { observedHealth } from '#node/routing/node-health.ts'
import {
  routeOutagesOf,
  targetsOf,
  type RouteOutage,
  type RouteTargets,
} from '#node/routing/route-outages.ts'
import { routeKey } from '#wire/ingress-series.ts'
import type { ApiWarning, CodedWarning } from '#model/warnings.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import { releaserScopeOf, type ReleaserScope } from '../server/releaser-scope.ts'
import { hasRole } from '../auth/authorize.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import type { Caller } from '../server/deps.ts'
import { sendList } from '../server/streaming.ts'
import { aliasProblemsOf } from './alias-status.ts'
import { listingProblemsOf } from './container-nodes.ts'
import { accessOfRouter } from './router-access.ts'

/**
 * Length at which the text of a problem is cut. A label can be long, and a service can have
 * thousands of routers.
 */
const maxProblemLength = 400
const maxWarnings = 20

/**
 * `GET /mesh/routes`: one entry for each router, and one without a name for each service that has
 * other problems. The list is empty while the edge is disabled.
 */
export const listRoutes: ApiHandler<'GET /mesh/routes'> = async (context, request) => {
  const view = await context.requestedView(request)
  const scope = releaserScopeOf(view.catalog, request.caller)
  const showRule = ruleFilterFor(view.catalog, request.caller)
  const entries = routeEntries(view, context.deps.failingServers(), scope, showRule)
  const since = request.query.get('since')
  if (since === null) return sendList(request, entries, (render) => render())

  // The changes since another caller's token would tell where that caller's list has other routes.
  const token = scope === null ? since : ''
  context.polled.send(request, token, { Routes: await mapInSlices(entries, (render) => render()) })
}

type ServerFailures = ReadonlyMap<string, string>

/** Turns the text of a rule into the text that a caller may see. */
type RuleFilter = (rule: string) => string

/** Returns a caller's filter. Only a role that may read the dynamic file sees the values of header fields and queries. */
export const ruleFilterFor = (catalog: CatalogReader, caller: Caller): RuleFilter =>
  hasRole(catalog, caller, 'deployer') ? (rule) => rule : hideRuleValues

/**
 * Returns a render function for each entry of the route list. The entries are rendered on demand,
 * because there may be thousands.
 */
function routeEntries(
  view: ClusterView,
  failures: ServerFailures,
  scope: ReleaserScope | null,
  showRule: RuleFilter,
): (() => ApiRouter)[] {
  const compiled = servedEdgeOf(view)
  if (compiled === null) return []
  const targets = targetsOf(view)
  const isVisible = ({ id }: EdgeService): boolean => scope?.sees({ kind: 'service', id }) ?? true
  const routers = compiled.routers.filter(({ service }) => isVisible(service))
  const owners = withOwners(compiled, serviceProblems(view.catalog, compiled)).filter(([owner]) =>
    isVisible(owner),
  )
  const listings = scope === null ? listingProblemsOf(view) : []

  return [
    ...routers.map((linked) => (): ApiRouter => {
      const router = renderRouter(linked, targets, failures, showRule)
      const refusals = refusedHostsOf(view.catalog, compiled, linked).map(
        (host) => `sniStrict refuses every client of ${host}, which has no certificate`,
      )
      return {
        ...router,
        Problems: [...refusals, ...router.Problems],
        ...accessOfRouter(compiled, linked),
      }
    }),
    ...owners.map(([owner, problems]) => (): ApiRouter => ({
      ...serviceFields(owner),
      Problems: problems.map(shorten),
    })),
    ...listings.map(({ subject, problem, hint }) => (): ApiRouter => ({
      ServiceID: '',
      ServiceName: subject,
      Problems: [`${problem}; ${hint}`],
    })),
  ]
}

/**
 * Returns the id and name of a route's owner. For a container the id is empty, because a client
 * could not look it up as a service.
 */
const serviceFields = (owner: EdgeService): Pick<ApiRouter, 'ServiceID' | 'ServiceName'> =>
  owner.container
    ? { ServiceID: '', ServiceName: describeOwner(owner) }
    : { ServiceID: owner.id, ServiceName: owner.name }

const withOwners = ({ services }: CompiledEdge, problems: CompiledEdge['problems']) =>
  services.flatMap((one) =>
    problems.has(one.id) ? [[one, problems.get(one.id) ?? []] as const] : [],
  )

/** For `doctor`: what keeps requests from their targets. Null while the edge is disabled. */
export function examineRoutes(
  view: ClusterView,
  failures: ServerFailures,
  self: NodeId,
): RouteExamination | null {
  const compiled = servedEdgeOf(view)
  if (compiled === null) return null

  const outages = [...routeOutagesOf(view, compiled)].flatMap(([linked, own]) =>
    own.map((outage) => ({ linked, outage })),
  )
  const broken = outages.filter(({ outage }) => outage.kind === 'broken')
  const { Constraints: constraints = [] } = compiled.settings
  const nodes = selectedNodes(view.catalog, compiled.settings).map(({ id, name }) => {
    return { name, isDown: observedHealth(view.observed, id) === 'silent' }
  })

  return {
    count: compiled.routers.length,
    ...(constraints.length > 0 && { selection: { constraints, nodes } }),
    broken: [
      ...new Set(broken.flatMap(({ linked }) => problemsWithOwner(linked).at(-1)?.Text ?? [])),
      ...compiled.services.flatMap((one) =>
        one.container ? one.mesh.problems.map((text) => `${describeOwner(one)}: ${text}`) : [],
      ),
    ],
    conflicts: [
      ...findNameWarnings(compiled).map(shorten),
      ...activeServicesOf(view.catalog).flatMap((service) =>
        findContainerLabels(service).map((text) => `service ${service.name}: ${shorten(text)}`),
      ),
      ...new Set(
        compiled.routers.flatMap((linked) =>
          linked.conflict === undefined || stateOf(linked) !== 'active'
            ? []
            : `${ownerOf(linked)}: route ${declaredNameOf(linked)}: ${shorten(linked.conflict)}`,
        ),
      ),
    ],
    trust: trustWarnings(trustedRangesOf(compiled.settings), containerSourcesOf(view, self)),
    failingServers: [...failures].map(([server, reason]) => `${server} (${reason})`),
    listings: [...aliasProblemsOf(view), ...listingProblemsOf(view)],
    unserved: outages.flatMap(({ linked, outage }) => unservedRoutesOf(linked, outage)),
    atFormerPort: outages.flatMap(({ linked, outage }) => {
      if (outage.kind !== 'no-listener' || outage.formerPort === null) return []
      const [{ serviceName: service, port }] = outage.members
      return { route: declaredNameOf(linked), service, port, formerPort: outage.formerPort }
    }),
  }
}

/** Lists the services and containers of a router for which the ingress has no target. */
function unservedRoutesOf(linked: LinkedRouter, outage: RouteOutage): UnservedRoute[] {
  if (outage.kind !== 'no-endpoint') return []
  return outage.members.map(({ serviceName, container }) => ({
    route: declaredNameOf(linked),
    closedTarget: outage.closedPort,
    service: serviceName,
    isContainer: container !== undefined,
  }))
}

function ownerOf(linked: LinkedRouter): string {
  if (linked.service !== fileOwner) return describeOwner(linked.service)
  return declaredNameOf(linked).endsWith('@file') ? fileOwner.name : 'the imported Traefik'
}

/**
 * Returns the routing problems that concern a whole service and no single router, by service id.
 */
function serviceProblems(
  catalog: CatalogReader,
  { problems, routers }: CompiledEdge,
): ReadonlyMap<string, readonly string[]> {
  const all = new Map(problems)
  for (const service of activeServicesOf(catalog)) {
    const found = findContainerLabels(service)
    if (found.length > 0) all.set(service.id, [...(all.get(service.id) ?? []), ...found])
  }
  for (const id of new Set(routers.map(({ service }) => service.id))) {
    const service = servingById(catalog, id)
    const found = service === undefined ? [] : findNetworkProblem(catalog, service)
    if (found.length > 0) all.set(id, [...(all.get(id) ?? []), ...found])
  }
  return all
}

/**
 * Returns a warning if a service has route labels only on its containers. `docker stack deploy`
 * puts the key `labels` on the containers, where the edge does not read it.
 */
function findContainerLabels({ labels, template: { containerLabels } }: ServiceView): string[] {
  const routeLabels = Object.keys(containerLabels).filter(
    (it) => it === routeLabel || isTraefikLabel(it),
  )
  if (routeLabels.length === 0 || !declaresRoutes({ ...containerLabels, ...labels })) return []
  const own = new Set(Object.keys(labels).map((label) => label.toLowerCase()))
  const unread = routeLabels.filter((label) => !own.has(label.toLowerCase()))
  if (unread.length === 0) return []
  const more = unread.length > 1 ? ` and ${unread.length - 1} more` : ''
  const remedy = unread.includes(routeLabel) ? '' : ', or deploy with `meshctl stack deploy`'
  return [
    `the edge does not read the labels of its containers (${unread[0]?.slice(0, 100)}${more}); move them under deploy.labels${remedy}`,
  ]
}

/** Describes a router as `route ls` shows it. */
export function renderRouter(
  linked: LinkedRouter,
  { serving, containers }: RouteTargets,
  failures: ServerFailures,
  showRule: RuleFilter,
): ApiRouter & Required<Omit<ApiRouter, 'Cause' | 'PartOf' | keyof RouterAccess>> {
  const { service, router, name, entryPoints, target } = linked
  const upstream = target.kind === 'forward' ? target.upstream : null
  const { open = [], closed = [] } =
    upstream === null ? {} : endpointsOf(upstream, serving, containers)

  const problems = linked.problems.map(shorten)
  if (closed[0] !== undefined) {
    problems.push(
      `nothing listens on port ${closed[0].targetPort} in ${closed.length} of its tasks`,
    )
  }
  const servers = upstream?.servers ?? []
  const failing = servers.flatMap((server) => {
    const reason = upstream && failures.get(routeKey(serverId(upstream, server)))
    return reason ? `the server ${formatHostPort(server)} fails its health check: ${reason}` : []
  })

  const members =
    upstream?.members.map((one) => `${one.container?.name ?? one.serviceName}:${one.port}`) ?? []
  // Where several owners have a router of one name, `name` ends with the owner.
  const PartOf = declaredNameOf(linked) + name.slice(router.name.length)
  return {
    Name: name,
    ...(PartOf !== name && { PartOf }),
    ...serviceFields(service),
    Protocol: router.protocol,
    Rule: showRule(router.rule),
    Priority: router.priority,
    EntryPoints: entryPoints,
    TLS: tlsModeOf(linked),
    Middlewares: router.middlewares,
    Targets: [...members, ...servers.map(formatHostPort)],
    Tasks: open.length + servers.length - failing.length,
    State: stateOf(linked),
    ...(router.isInvalidInTraefik && { Cause: 'invalid-in-traefik' }),
    ...(leadsToTraefik(linked) && { Cause: 'page-of-traefik' }),
    Problems: [...problems, ...failing],
  }
}

/** Cuts the text of a problem to a length that a response can hold many times. */
export const shorten = (text: string): string =>
  text.length <= maxProblemLength ? text : `${text.slice(0, maxProblemLength)}…`

/** Returns the warnings about the routes of a service that is about to be stored. */
export function routeWarnings(
  view: ClusterView,
  service: ServiceView,
  beside: PlannedBeside = { written: [], pruned: [] },
): ApiWarning[] {
  const { catalog } = view
  const settings = edgeSettingsOf(catalog)
  if (settings === null) {
    // Labels for Traefik get no warning, because the stack may bring its own Traefik.
    if (service.labels[routeLabel] === undefined) return []
    return [`${routeLabel} has no effect until you run \`meshctl edge enable\``]
  }

  const hasRoutes = Object.keys(service.labels).some(
    (key) => key === routeLabel || isTraefikLabel(key),
  )
  // The dynamic file or a login may name a service that has no routes of its own.
  const before = servedEdgeOf(view)
  const isNamed = before !== null && isNamedByUrl(before, edgeServiceOf(service))
  if (!hasRoutes && !isNamed && !settings.ExposedByDefault) return findContainerLabels(service)

  // Another service of its release may end a problem, as by defining a middleware.
  const compiled = plannedEdgeOf(view, settings, service, { pruned: beside.pruned })
  const whole =
    beside.written.length > 1 ? plannedEdgeOf(view, settings, service, beside) : compiled
  return boundWarnings([
    ...problemsOf(whole, service.id),
    ...findNetworkProblem(catalog, service),
    ...findContainerLabels(service),
    ...(before === null ? [] : effectsOnOtherStacks(before, compiled, edgeServiceOf(service))),
  ])
}

/** Lists the problems that the change of a service causes outside its stack, and conflicts within it. */
function effectsOnOtherStacks(
  before: CompiledEdge,
  after: CompiledEdge,
  changed: EdgeService,
): string[] {
  const problemsIn = ({ routers }: CompiledEdge): string[] =>
    routers
      .filter(({ service, problems }) => problems.length > 0 && service.id !== changed.id)
      .filter(({ service, conflict }) => conflict !== undefined || !isSameOwner(service, changed))
      .flatMap(problemsWithOwner)
      .map(({ Text }) => Text)
  const known = new Set(problemsIn(before))
  return problemsIn(after).filter((text) => !known.has(text))
}

/**
 * Returns warnings about the containers that are not trusted although they lie in the ranges of
 * trusted proxies, as this node sees them.
 */
export const trustWarningsOf = (context: ApiContext, trust: readonly string[] = []): string[] =>
  trust.length === 0
    ? []
    : trustWarnings(trust, containerSourcesOf(context.localView(), context.deps.node.self))

/** Returns the problems of all services, each with the name of its service. */
export function allRouteWarnings(view: ClusterView): ApiWarning[] {
  const compiled = servedEdgeOf(view)
  if (compiled === null) return []
  return boundWarnings([
    ...withOwners(compiled, compiled.problems).flatMap(([owner, texts]) =>
      texts.map((text) => `${describeOwner(owner)}: ${shorten(text)}`),
    ),
    ...compiled.routers.filter((it) => !leadsToTraefik(it)).flatMap(problemsWithOwner),
    ...listingProblemsOf(view).map(
      ({ subject, problem, hint }) => `${subject}: ${problem}; ${hint}`,
    ),
  ])
}

const problemsOf = ({ routers, problems }: CompiledEdge, serviceId: string): ApiWarning[] => [
  ...(problems.get(serviceId) ?? []).map(shorten),
  ...routers.filter(({ service }) => service.id === serviceId).flatMap(describeProblems),
]

const closedBehaviour: Readonly<Record<RouteProtocol, string>> = {
  http: ' answers 503',
  tcp: ' closes connections',
  udp: ' is not served',
}

function describeProblems(linked: LinkedRouter): CodedWarning[] {
  const { router, problems } = linked
  const state = stateOf(linked)
  const closed = closedBehaviour[router.protocol]
  const effect = { active: '', off: ' is not served', inactive: ' is inactive', closed }[state]
  return problems.map((Problem) => ({
    Code: 'route-problem',
    Text: `route ${declaredNameOf(linked)}${effect}: ${shorten(Problem)}`,
    Problem,
  }))
}

const problemsWithOwner = (linked: LinkedRouter): CodedWarning[] =>
  describeProblems(linked).map((it) => ({ ...it, Text: `${ownerOf(linked)}: ${it.Text}` }))

/** Cuts a list of warnings, and drops the repeats that the parts of one router cause. */
function boundWarnings(all: readonly ApiWarning[]): ApiWarning[] {
  const warnings = [
    ...new Map(all.map((it) => [typeof it === 'string' ? it : it.Text, it])).values(),
  ]
  const more = warnings.length - maxWarnings
  const shown = warnings.slice(0, maxWarnings)
  return more > 0 ? [...shown, `${more} more problems; \`meshctl route ls\` lists them`] : shown
}

/** Returns how a router handles TLS. A `mesh.route` redirects from HTTP only if it is on `web`. */
function tlsModeOf({
  router,
  entryPoints,
  requiredCertificate,
}: LinkedRouter): NonNullable<ApiRouter['TLS']> {
  if (requiredCertificate) return 'mutual'
  return router.tls === 'redirect' && !entryPoints.includes(httpEntryPoint)
    ? 'terminate'
    : router.tls
}
