// Which routes of services are not served. A deploy that waits takes its exit code from this.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { isHiddenByRedirect } from '#model/edge/link/guards.ts'
import { findUnknownAuthService } from '#model/edge/link/link-routers.ts'
import { declaredNameOf, stateOf, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { subrequestOf } from '#model/edge/resolve/middlewares.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { UpstreamMember } from '#model/edge/resolve/upstreams.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiRouteOutage } from '#model/responses/extensions.ts'
import { serviceById } from '#model/service.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import { replicasOf, trafficStateOf } from '#model/traffic/state.ts'
import { targetState } from '#node/routing/serving-tasks.ts'
import { visibleTo } from '../server/releaser-scope.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendList } from '../server/streaming.ts'
import { findOutranking } from './outranked-routes.ts'
import { shorten, targetsOf } from './route-list.ts'

/** `GET /mesh/routes/outages`. The list is empty while the edge is disabled. */
export const listRouteOutages: ApiHandler<'GET /mesh/routes/outages'> = async (
  context,
  request,
) => {
  const view = await context.requestedView(request)
  const isVisible = visibleTo(view.catalog, request.caller)
  const outages = routeOutagesOf(view, context.deps.clock.nowMs()).filter(({ ServiceID }) =>
    isVisible({ kind: 'service', id: ServiceID }),
  )
  await sendList(request, outages, (outage) => outage)
}

/** Why a route is not served. */
type OutageCause = Omit<ApiRouteOutage, 'Name' | 'ServiceID' | 'ServiceName'>

/** Lists the routes of services that are not served, each with its first cause. */
function routeOutagesOf(view: ClusterView, nowMs: number): ApiRouteOutage[] {
  const edge = servedEdgeOf(view)
  if (edge === null) return []

  const checked = edge.routers.filter(
    (it) => view.catalog.get('service', it.service.id) && !isHiddenByRedirect(it, edge.settings),
  )
  const partsByRouter = Map.groupBy(
    checked,
    (it) => `${it.service.id} ${it.router.protocol} ${declaredNameOf(it)}`,
  )
  return [...partsByRouter.values()].flatMap((parts) => {
    const [linked] = parts
    const cause = findCause(view, edge, parts, nowMs)
    if (linked === undefined || cause === undefined) return []
    const { id, name } = linked.service
    return {
      Name: declaredNameOf(linked),
      ServiceID: id,
      ServiceName: name,
      ...cause,
      Problem: shorten(cause.Problem),
    }
  })
}

/** Checks the parts into which the defaults of the entry points have split one router. */
function findCause(
  view: ClusterView,
  edge: CompiledEdge,
  parts: readonly LinkedRouter[],
  nowMs: number,
): OutageCause | undefined {
  const broken = parts.find((it) => stateOf(it) !== 'active')
  if (broken !== undefined) return { Cause: 'broken', Problem: broken.problems.join('; ') }

  const sites = parts.filter((it) => isSite(it, edge.settings))
  const inUse = sites.filter(({ service }) => !isSwitchedOff(view.catalog, service.id))
  const [unserved] = [
    ...inUse.flatMap(({ middlewares }) => middlewares.flatMap((it) => checkLogin(view, it, nowMs))),
    ...sites.flatMap((it) => checkListeners(view, checkedMembersOf(it), nowMs)),
  ]
  if (unserved !== undefined) return unserved

  // This comes last, so that accepting it hides no other cause.
  const outranking = findOutranking(edge, inUse)
  if (outranking === null) return undefined
  return { Cause: 'outranked', Problem: outranking.problem, RiskIDs: outranking.riskIds }
}

/** Whether a router is meant to pass visitors to a TCP port. */
function isSite(
  { router, target, onlyRedirects }: LinkedRouter,
  { DefaultRule }: EdgeSettings,
): boolean {
  if (target.kind !== 'forward' || router.protocol === 'udp' || onlyRedirects) return false
  // Traefik's built-in rule names no site. A service that only defines middlewares gets that rule,
  // and has a dummy port because Traefik demands a port.
  return !router.hasDefaultRule || Boolean(DefaultRule)
}

/** Checks the server of a step that is a login, unless that server is outside the cluster. */
function checkLogin(view: ClusterView, step: Middleware, nowMs: number): OutageCause[] {
  if (step.kind !== 'forward-auth') return []
  const [unknown] = findUnknownAuthService(step)
  if (unknown !== undefined) return [{ Cause: 'broken', Problem: unknown }]

  const { upstream, server } = subrequestOf(step) ?? {}
  if (server !== undefined && isSwitchedOff(view.catalog, server.id)) {
    return [{ Cause: 'broken', Problem: `its login ${server.name} is stopped or has no replicas` }]
  }
  return checkListeners(view, upstream?.members ?? [], nowMs).map((cause) => ({
    ...cause,
    Problem: `its login cannot answer: ${cause.Problem}`,
  }))
}

/** Checks that a task of the members accepts connections, if any member should have a task. */
function checkListeners(
  view: ClusterView,
  all: readonly UpstreamMember[],
  nowMs: number,
): OutageCause[] {
  const { serving } = targetsOf(view)
  const accepts = ({ serviceId, port }: UpstreamMember): boolean =>
    serving(serviceId).some((task) => targetState(task, 'tcp', port) === 'open')

  const members = all.filter((it) => wantsTasks(view.catalog, it))
  const [first] = members
  if (first === undefined || members.some(accepts)) return []
  const Problem = `no task of ${first.serviceName} accepts connections on port ${first.port}`
  return [
    { Cause: 'no-listener', Problem, UptimeMs: shortestUptimeMs(view.catalog, members, nowMs) },
  ]
}

/** Whether a service is stopped or scaled to zero. A sleeping service is not, because a request wakes it. */
function isSwitchedOff(catalog: CatalogReader, serviceId: string): boolean {
  const mode = serviceById(catalog, serviceId)?.mode
  return mode?.kind === 'replicated' && mode.replicas === 0
}

/** Returns the members of a router's upstream of which one must accept connections. */
function checkedMembersOf({ service, target }: LinkedRouter): readonly UpstreamMember[] {
  if (target.kind !== 'forward') return []

  // A replica in another stack must not hide that the service's own port is wrong.
  const { members, servers = [] } = target.upstream
  const own = members.filter(({ serviceId }) => serviceId === service.id)
  if (own.length > 0) return own
  return servers.length > 0 ? [] : members
}

/** Whether a member should have a task that takes requests now. */
function wantsTasks(catalog: CatalogReader, { serviceId, isIdle }: UpstreamMember): boolean {
  const service = serviceById(catalog, serviceId)
  if (service === undefined || isIdle || service.mesh.isStopped) return false
  return (
    service.mode.kind === 'global' || replicasOf(trafficStateOf(catalog, serviceId), service) > 0
  )
}

function shortestUptimeMs(
  catalog: CatalogReader,
  members: readonly UpstreamMember[],
  nowMs: number,
): number {
  const uptimes = members
    .flatMap(({ serviceId }) => tasksOfService(catalog, serviceId))
    .filter(({ isRunnable }) => isRunnable)
    .map((task) => nowMs - (runningAtMs(task) ?? nowMs))
  return uptimes.length === 0 ? 0 : Math.min(...uptimes)
}
