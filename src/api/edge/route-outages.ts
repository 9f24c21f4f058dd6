// Words the outages of routes for the commands that wait. A deploy takes its exit code from this list.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { isHiddenByRedirect } from '#model/edge/link/guards.ts'
import { declaredNameOf, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiRouteOutage } from '#model/responses/extensions.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import {
  isSiteInUse,
  routeOutagesOf,
  type ClosedMembers,
  type RouteOutage,
} from '#node/routing/route-outages.ts'
import { visibleTo } from '../server/releaser-scope.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendList } from '../server/streaming.ts'
import { findOutranking } from './outranked-routes.ts'
import { shorten } from './route-list.ts'

/** `GET /mesh/routes/outages`. The list is empty while the edge is disabled. */
export const listRouteOutages: ApiHandler<'GET /mesh/routes/outages'> = async (
  context,
  request,
) => {
  const view = await context.requestedView(request)
  const isVisible = visibleTo(view.catalog, request.caller)
  const outages = describeOutages(view, context.deps.clock.nowMs()).filter(({ ServiceID }) =>
    isVisible({ kind: 'service', id: ServiceID }),
  )
  await sendList(request, outages, (outage) => outage)
}

/** Why a route is not served. */
type OutageCause = Omit<ApiRouteOutage, 'Name' | 'ServiceID' | 'ServiceName'>

/** Lists the routes of services that are not served, each with its first cause. */
function describeOutages(view: ClusterView, nowMs: number): ApiRouteOutage[] {
  const edge = servedEdgeOf(view)
  if (edge === null) return []

  const outages = routeOutagesOf(view, edge)
  const checked = edge.routers.filter(
    (it) => view.catalog.get('service', it.service.id) && !isHiddenByRedirect(it, edge.settings),
  )
  const partsByRouter = Map.groupBy(
    checked,
    (it) => `${it.service.id} ${it.router.protocol} ${declaredNameOf(it)}`,
  )
  return [...partsByRouter.values()].flatMap((parts) => {
    const [linked] = parts
    const cause = findCause(view, edge, parts, outages, nowMs)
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

/** Words the first cause among the parts into which the defaults of the entry points have split one router. */
function findCause(
  view: ClusterView,
  edge: CompiledEdge,
  parts: readonly LinkedRouter[],
  outages: ReadonlyMap<LinkedRouter, readonly RouteOutage[]>,
  nowMs: number,
): OutageCause | undefined {
  const [first] = parts
    .flatMap((linked) => (outages.get(linked) ?? []).map((outage) => ({ linked, outage })))
    .sort((left, right) => ranks[left.outage.kind] - ranks[right.outage.kind])
  const cause = first && describeOutage(view, first.linked, first.outage, nowMs)
  if (cause !== undefined) return cause

  // This comes last, so that accepting it hides no other cause.
  const inUse = parts.filter((it) => isSiteInUse(view.catalog, it, edge.settings))
  const outranking = findOutranking(edge, inUse)
  if (outranking === null) return undefined
  return { Cause: 'outranked', Problem: outranking.problem, RiskIDs: outranking.riskIds }
}

/** The order in which a request meets the causes. */
const ranks: Readonly<Record<RouteOutage['kind'], number>> = {
  broken: 0,
  'login-unknown': 1,
  'login-off': 1,
  'login-closed': 1,
  'no-listener': 2,
  'no-endpoint': 3,
}

/** Words an outage, or returns undefined if it fails no deploy. */
function describeOutage(
  view: ClusterView,
  { problems }: LinkedRouter,
  outage: RouteOutage,
  nowMs: number,
): OutageCause | undefined {
  const noListener = (members: ClosedMembers, prefix = ''): OutageCause => ({
    Cause: 'no-listener',
    Problem: `${prefix}no task of ${members[0].serviceName} accepts connections on port ${members[0].port}`,
    UptimeMs: shortestUptimeMs(view.catalog, members, nowMs),
  })

  switch (outage.kind) {
    case 'broken':
      return { Cause: 'broken', Problem: problems.join('; ') }
    case 'login-unknown':
      return { Cause: 'broken', Problem: outage.problem }
    case 'login-off':
      return { Cause: 'broken', Problem: `its login ${outage.name} is stopped or has no replicas` }
    case 'login-closed':
      return noListener(outage.members, 'its login cannot answer: ')
    case 'no-listener':
      return {
        ...noListener(outage.members),
        ...(outage.formerPort !== null && { FormerPort: outage.formerPort }),
      }
    case 'no-endpoint':
      // A site that should have a task also has `no-listener`. A deploy checks no other router's port.
      return undefined
  }
}

function shortestUptimeMs(catalog: CatalogReader, members: ClosedMembers, nowMs: number): number {
  const uptimes = members
    .flatMap(({ serviceId }) => tasksOfService(catalog, serviceId))
    .filter(({ isRunnable }) => isRunnable)
    .map((task) => nowMs - (runningAtMs(task) ?? nowMs))
  return uptimes.length === 0 ? 0 : Math.min(...uptimes)
}
