// Which routes of services are not served. A deploy that waits takes its exit code from this.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { declaredNameOf, stateOf, type LinkedRouter } from '#model/edge/link/linked-router.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { UpstreamMember } from '#model/edge/resolve/upstreams.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiRouteOutage } from '#model/responses/extensions.ts'
import { serviceById } from '#model/service.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import { replicasOf, trafficStateOf } from '#model/traffic/state.ts'
import { targetState } from '#node/routing/serving-tasks.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { sendList } from '../server/streaming.ts'
import { shorten, targetsOf } from './route-list.ts'

/** `GET /mesh/routes/outages`. The list is empty while the edge is disabled. */
export const listRouteOutages: ApiHandler<'GET /mesh/routes/outages'> = async (
  context,
  request,
) => {
  const outages = routeOutagesOf(await context.requestedView(request), context.deps.clock.nowMs())
  await sendList(request, outages, (outage) => outage)
}

/** Lists the routes of services that are broken, or on whose TCP port no task accepts. */
function routeOutagesOf(view: ClusterView, nowMs: number): ApiRouteOutage[] {
  const { catalog } = view
  const edge = servedEdgeOf(view)
  if (edge === null) return []

  const { serving } = targetsOf(view)
  const accepts = ({ serviceId, port }: UpstreamMember): boolean =>
    serving(serviceId).some((task) => targetState(task, 'tcp', port) === 'open')

  const outages = edge.routers.flatMap((linked): ApiRouteOutage | [] => {
    const { service, problems } = linked
    if (catalog.get('service', service.id) === undefined) return []
    const route = { Name: declaredNameOf(linked), ServiceID: service.id, ServiceName: service.name }
    if (stateOf(linked) !== 'active') {
      return { ...route, Cause: 'broken', Problem: shorten(problems.join('; ')) }
    }

    const members = checkedMembersOf(linked, edge.settings).filter((it) => wantsTasks(catalog, it))
    const [first] = members
    if (first === undefined || members.some(accepts)) return []
    return {
      ...route,
      Cause: 'no-listener',
      Problem: `no task of ${first.serviceName} accepts connections on port ${first.port}`,
      UptimeMs: shortestUptimeMs(catalog, members, nowMs),
    }
  })

  // The parts of one router have the same outage.
  return [...new Map(outages.map((it) => [JSON.stringify(it), it])).values()]
}

/** Returns the members of a router's upstream of which one must accept connections. */
function checkedMembersOf(
  { service, router, target, onlyRedirects }: LinkedRouter,
  { DefaultRule }: EdgeSettings,
): readonly UpstreamMember[] {
  if (target.kind !== 'forward' || router.protocol === 'udp' || onlyRedirects) return []
  // Traefik's built-in rule names no site. A service that only defines middlewares gets that rule,
  // and has a dummy port because Traefik demands a port.
  if (router.hasDefaultRule && !DefaultRule) return []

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
