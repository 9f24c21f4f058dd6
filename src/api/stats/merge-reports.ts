// Sums the reports of all nodes into the responses of `/mesh/stats`. A request counts on the node that
// accepted it. Connections and bytes count on the task's node.
import { formatHostPort } from '#mesh/base/host-port.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { backendIdOf, type EdgeUpstream } from '#model/edge/resolve/upstreams.ts'
import { visibleSlot } from '#model/jobs/job.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { addLoad, loadField, ratesOf, sumLoads, sumTrends, type Load } from '#model/stats/load.ts'
import { findOutliers } from '#model/stats/outliers.ts'
import { describeBackend, httpRoutersOf } from '#model/stats/route-owners.ts'
import type {
  BackendStats,
  ClusterStats,
  NodeStats,
  ReplicaOutlier,
  RouteStats,
  ServiceHistory,
  ServiceStats,
  TaskStats,
  TrafficRates,
} from '#model/stats/stats-api.ts'
import { sumUsage } from '#model/stats/usage-history.ts'
import { tasksOfService, type TaskView } from '#model/task.ts'
import { serverId } from '#node/routing/derive-edge.ts'
import { stepMs } from '#node/usage/load-windows.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { latencyBoundsMs } from '#wire/ingress-series.ts'
import { isNodeUp, isTaskRunning } from '../server/render.ts'
import type { NodeReports } from '../server/fan-out.ts'
import {
  groupById,
  judgeServices,
  mergePorts,
  mergeRoutes,
  mergeTotals,
  sumSteps,
} from './merge-requests.ts'
import type { StatsReport } from './node-report.ts'

/** What the ingress carries for a service. With any HTTP port or route it is `http`. */
type TrafficKind = 'http' | 'connections'

/** Merges the current figures, for all services and their running tasks. */
export function mergeStats(
  { reports, missing }: NodeReports<StatsReport>,
  view: ClusterView,
  table: RouteTable | null,
): ClusterStats {
  const all = [...reports.values()]
  const kinds = trafficKinds(table, view)
  const serviceLoads = sumById(all.flatMap(({ Services }) => Services))
  const taskLoads = sumById(all.flatMap(({ Tasks }) => Tasks))
  const recentLoads = sumById(all.flatMap(({ RecentTasks }) => RecentTasks))
  const trends = groupById(all.flatMap(({ Trends }) => Trends))
  const usages = new Map([...reports].map(([node, { TaskUsage }]) => [node, new Map(TaskUsage)]))
  const overlay = new Map([...reports].map(([node, it]) => [node, new Map(it.OverlayConnections)]))
  const hasAllServices = all.every(({ Overflow }) => !Overflow.Services)
  const hasAllTasks = all.every(({ Overflow }) => !Overflow.Tasks)

  const edge = servedEdgeOf(view)
  const Routes = mergeRoutes(all, edge)
  const verdicts = judgeServices(all, Routes, edge)

  const toTaskStats = (task: TaskView, serviceName: string): TaskStats => ({
    TaskID: task.id,
    ServiceID: task.serviceId,
    NodeID: task.node ?? '',
    Name: `${serviceName}.${visibleSlot(task.body) ?? nodeById(view.catalog, task.node ?? '')?.name}`,
    Traffic: trafficOf(taskLoads.get(task.id), kinds.get(task.serviceId), hasAllTasks),
    ...sumConnections([task.node && overlay.get(task.node)?.get(task.id)]),
    Usage: (task.node && usages.get(task.node)?.get(task.id)) ?? null,
  })

  const services = servicesOf(view.catalog).map(({ id, name }) => {
    const running = tasksOfService(view.catalog, id).filter((task) => isTaskRunning(task, view))
    const isSeen = ({ node }: TaskView): boolean => node !== null && isNodeUp(node, view)
    const tasks = running.filter(isSeen).map((task) => toTaskStats(task, name))
    // The tasks of a node that only stalls go on running.
    const unknown = running.filter((task) => !isSeen(task) && task.isRunnable)
    const unit = kinds.get(id) === 'http' ? 'Requests' : 'Bytes'
    const replicas = tasks.map(({ Name, TaskID }) => ({ Name, task: TaskID }))
    const Outliers = outliersAmong(replicas, recentLoads)
    const service: ServiceStats = {
      ServiceID: id,
      Name: name,
      RunningTasks: tasks.length,
      ...(unknown.length > 0 && { UnknownTasks: unknown.length }),
      Traffic: trafficOf(serviceLoads.get(id), kinds.get(id), hasAllServices),
      ...sumConnections(tasks.map((task) => task.OverlayConnections)),
      Trend: sumTrends(trends.get(id)?.map((trend) => trend[unit]) ?? []),
      ...verdicts.get(id),
      ...(Outliers.length > 0 && { Outliers }),
      Usage: sumUsage(tasks.flatMap(({ Usage }) => Usage ?? [])),
    }
    return { service, tasks: [...tasks, ...unknown.map((task) => toTaskStats(task, name))] }
  })

  const Services = services.map(({ service }) => service)
  return {
    Services,
    Tasks: services.flatMap(({ tasks }) => tasks),
    Others: [...reports].flatMap(([NodeID, { OtherUsage }]) =>
      OtherUsage.map((other) => ({ ...other, NodeID })),
    ),
    Nodes: nodesOf(view.catalog).map(({ id, name }): NodeStats => {
      const { Usage = null, Capacity = null } = reports.get(id)?.Machine ?? {}
      return { NodeID: id, Name: name, Usage, Capacity }
    }),
    Totals: mergeTotals(all),
    Routes: withOutliers(Routes, edge, Services, recentLoads),
    Ports: mergePorts(all, (id) => view.catalog.get('service', id) !== undefined),
    Backends: mergeBackends(edge, { serviceLoads, taskLoads, hasAllServices, hasAllTasks }),
    Missing: missing,
  }
}

const outliersAmong = (
  replicas: readonly { Name: string; task: string }[],
  recentLoads: ReadonlyMap<string, Load>,
): ReplicaOutlier[] =>
  replicas.length < 2
    ? []
    : findOutliers(
        replicas.map(({ Name, task }) => ({ Name, load: recentLoads.get(task) ?? [] })),
        latencyBoundsMs,
      )

/** Adds to each route the outliers among the tasks, containers and servers to which it leads. */
function withOutliers(
  routes: readonly RouteStats[],
  edge: CompiledEdge | null,
  services: readonly ServiceStats[],
  recentLoads: ReadonlyMap<string, Load>,
): RouteStats[] {
  const targets = new Map(httpRoutersOf(edge).map(({ name, target }) => [name, target]))
  const byService = new Map(services.map(({ ServiceID, Outliers }) => [ServiceID, Outliers]))
  return routes.map((route) => {
    const target = targets.get(route.Name)
    if (target?.kind !== 'forward') return route
    const Outliers = [
      ...target.upstream.members.flatMap(({ serviceId }) => byService.get(serviceId) ?? []),
      ...outliersAmong(targetsOf(target.upstream), recentLoads),
    ]
    return Outliers.length === 0 ? route : { ...route, Outliers }
  })
}

/** The current loads of all nodes. To the ingress, a backend is a service and its targets are tasks. */
interface MergedLoads {
  readonly serviceLoads: ReadonlyMap<string, Load>
  readonly taskLoads: ReadonlyMap<string, Load>
  readonly hasAllServices: boolean
  readonly hasAllTasks: boolean
}

function mergeBackends(edge: CompiledEdge | null, loads: MergedLoads): BackendStats[] {
  const { serviceLoads, taskLoads, hasAllServices, hasAllTasks } = loads
  // A container has an upstream for each of its routed ports.
  const outside = edge?.upstreams.filter((upstream) => describeBackend(upstream) !== null) ?? []
  return [...Map.groupBy(outside, backendIdOf)].flatMap(([id, upstreams]) => {
    const described = upstreams[0] && describeBackend(upstreams[0])
    if (!described) return []
    const isHttp = upstreams.some(({ backend }) => backend.protocol === 'http')
    const kind = isHttp ? 'http' : 'connections'

    const targets = upstreams.flatMap(targetsOf)
    const tasks = new Set(targets.map(({ task }) => task))
    const connections = ratesOf(sumLoads([...tasks].map((task) => taskLoads.get(task) ?? [])), null)
    const Http = trafficOf(serviceLoads.get(id), kind, hasAllServices)?.Http ?? null
    return {
      ...described,
      Traffic: { ...connections, Http },
      Targets: targets.map(({ Name, task }) => ({
        Name,
        Traffic: trafficOf(taskLoads.get(task), kind, hasAllTasks),
      })),
    }
  })
}

/** Returns the containers and servers of an upstream, with the ids that they have in place of a task's. */
function targetsOf(upstream: EdgeUpstream): { Name: string; task: string }[] {
  const { members, servers = [] } = upstream
  return [
    ...members.flatMap(({ container, port, serviceId }) =>
      container ? { Name: `${container.name}:${port}`, task: serviceId } : [],
    ),
    ...servers.map((server) => ({
      Name: formatHostPort(server),
      task: serverId(upstream, server),
    })),
  ]
}

/** Merges the history of one service. */
export function mergeHistory(
  { reports, missing }: NodeReports<readonly Load[]>,
  serviceId: string,
  view: ClusterView,
  table: RouteTable | null,
): ServiceHistory {
  const steps = sumSteps({ reports, missing }).map((load) => ratesOf(load, latencyBoundsMs))
  const http = {
    RequestsPerSecond: steps.map(({ Http }) => Http?.RequestsPerSecond ?? 0),
    ErrorRate: steps.map(({ Http }) => Http?.ErrorRate ?? null),
    P95Ms: steps.map(({ Http }) => Http?.P95Ms ?? null),
  }
  return {
    ServiceID: serviceId,
    StepSeconds: stepMs / 1000,
    Http: trafficKinds(table, view).get(serviceId) === 'http' ? http : null,
    Connections: steps.map((step) => step.Connections),
    ConnectionsPerSecond: steps.map((step) => step.ConnectionsPerSecond),
    ReceivedBytesPerSecond: steps.map((step) => step.ReceivedBytesPerSecond),
    SentBytesPerSecond: steps.map((step) => step.SentBytesPerSecond),
    Missing: missing,
  }
}

function sumById(loads: readonly (readonly [string, Load])[]): Map<string, Load> {
  const sums = new Map<string, Load>()
  for (const [id, load] of loads) addLoad(sums, id, load)
  return sums
}

/** Most services are idle, and share these figures. */
const idleTraffic = ratesOf([], null)
const idleHttpTraffic = ratesOf([], latencyBoundsMs)

/**
 * Converts a load to traffic rates. Returns null if the ingress carries nothing for the service.
 *
 * @param isComplete - If false, the absence of requests may only mean that they were not counted.
 */
function trafficOf(
  load: Load = [],
  kind: TrafficKind | undefined,
  isComplete: boolean,
): TrafficRates | null {
  if (kind === undefined) return null
  const isKnown = isComplete || (load[loadField.requests] ?? 0) > 0
  const hasHttpRates = kind === 'http' && isKnown
  if (load.length === 0) return hasHttpRates ? idleHttpTraffic : idleTraffic
  return ratesOf(load, hasHttpRates ? latencyBoundsMs : null)
}

function sumConnections(
  counts: readonly (number | null | undefined)[],
): Pick<TaskStats, 'OverlayConnections'> {
  const known = counts.flatMap((count) => count ?? [])
  return known.length === 0 ? {} : { OverlayConnections: known.reduce((sum, each) => sum + each) }
}

function trafficKinds(table: RouteTable | null, view: ClusterView): Map<string, TrafficKind> {
  const kinds = new Map<string, TrafficKind>()
  const note = (serviceId: string, isHttp: boolean): void => {
    if (kinds.get(serviceId) === 'http') return
    kinds.set(serviceId, isHttp ? 'http' : 'connections')
  }
  for (const { serviceId, protocol, options } of table?.listeners ?? []) {
    note(serviceId, protocol === 'tcp' && options.protocol === 'http')
  }
  for (const { serviceId, isInternal } of table?.edgeUpstreams ?? []) {
    if (isInternal) note(serviceId, true)
  }

  // The table has no routes unless this node serves the edge.
  const edge = servedEdgeOf(view)
  for (const { members, backend } of edge?.upstreams ?? []) {
    for (const { serviceId } of members) note(serviceId, backend.protocol === 'http')
  }
  for (const { service, target } of httpRoutersOf(edge)) {
    if (target.kind !== 'forward') note(service.id, true)
  }
  return kinds
}
