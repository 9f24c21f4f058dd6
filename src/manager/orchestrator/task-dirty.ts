import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import type { PortConfig, RoutePort, ServiceSpec } from '#model/docker.ts'
import { routePortsOf, usedRoutePorts } from '#model/cluster/edge.ts'
import { internalRoutePortsOf } from '#model/cluster/internal-ports.ts'
import { hasSameContainerLabels } from '#model/labels/container-options.ts'
import type { NodeView } from '#model/node.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ServiceView } from '#model/service.ts'
import { isPortOpen, mappingsOf, portRangesOf, portsOfTask } from '#model/task-ports.ts'
import { compareTaskStates, type TaskView } from '#model/task.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Whether a task must be replaced to match its service, like SwarmKit's `IsTaskDirty`. These
 * changes need no new container: replicas, most service labels, update settings, restart policy,
 * constraints that the node satisfies, and published ports whose target port the task already has.
 *
 * @param node - The task's node. If undefined, constraints are not checked.
 */
export function isTaskDirty(
  task: TaskView,
  service: ServiceView,
  node: NodeView | undefined,
): boolean {
  if (task.specVersion === service.specVersion) return false
  if (!hasCurrentContainer(task, service)) return true
  if (lacksPorts(task, service)) return true
  return node !== undefined && findUnsatisfied(node, service.template.constraints) !== undefined
}

/**
 * Whether a task must be replaced: it is dirty, it lacks a port of `mesh.http`, or the edge routes to
 * it and cannot reach it. The last needs no change of its spec, because another service's middleware
 * can name it.
 */
export function needsNewTask(
  catalog: CatalogReader,
  task: TaskView,
  service: ServiceView,
  node: NodeView | undefined,
): boolean {
  if (isTaskDirty(task, service, node)) return true
  if (!hasTargets(task, internalRoutePortsOf(service))) return true
  return !isReachable(catalog, task) && usedRoutePorts(catalog, service).length > 0
}

/**
 * Whether the ingress can dial a task, at any port. A task with only internal or node-local networks
 * is reachable only if it was created with a port; see `needsTaskBridge`.
 */
function isReachable(catalog: CatalogReader, { body, spec }: TaskView): boolean {
  if (body.RoutePorts !== undefined || portsOfTask(body).targetPorts.size > 0) return true
  const isOnHostNetwork = spec.networks.some(({ Target }) => Target === 'host')
  if (spec.networks.length === 0 || isOnHostNetwork) return true
  return spec.overlayIds.some((id) => getBody(catalog, 'network', id)?.Spec.Internal !== true)
}

const hasTargets = ({ body }: TaskView, ports: readonly RoutePort[]): boolean =>
  ports.every(({ TargetPort }) => portsOfTask(body).targetPorts.has(TargetPort))

/** Whether a new task of the service would get the same container as `task`, apart from ports. */
export const hasCurrentContainer = (task: TaskView, service: ServiceView): boolean =>
  hasContainerOf(task, service.body.Spec)

/** Whether a task has the container that `spec` describes, apart from ports. */
export const hasContainerOf = ({ body }: TaskView, spec: ServiceSpec): boolean =>
  isSameContainer(body.Spec, spec.TaskTemplate) &&
  hasSameContainerLabels(body.Labels, spec.Labels ?? {})

/** Whether any of `tasks` has the container of an earlier spec. */
export const hasOldTasks = (service: ServiceView, tasks: readonly TaskView[]): boolean =>
  tasks.some((task) => !hasCurrentContainer(task, service))

/**
 * Whether the service's ports have changed so that the task must be replaced. Host-mode ports are
 * part of a container. An ingress port needs a new task if its target port changes, or if it is new
 * and leads to a target port that the task does not have.
 */
function lacksPorts({ body }: TaskView, service: ServiceView): boolean {
  if (!jsonEqual(body.HostPorts ?? [], hostPortsOf(service))) return true
  const ranges = portRangesOf(service)
  if (body.IngressPorts === undefined || jsonEqual(body.IngressPorts, ranges)) return false
  const { mappings, targetPorts } = portsOfTask(body)
  return [...mappingsOf(ranges)].some(([key, { targetPort }]) => {
    const current = mappings.get(key)
    return current === undefined ? !targetPorts.has(targetPort) : current.targetPort !== targetPort
  })
}

/**
 * Copies port changes that need no new container to the runnable tasks. A dirty task keeps its
 * ports, so it is dialled as before until it is replaced.
 */
export function syncIngressPorts(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const IngressPorts = portRangesOf(service)
    const routes = routePortsOf(changeSet.catalog, service)
    for (const task of changeSet.tasksOf(service.id)) {
      if (!task.isRunnable) continue
      const RoutePorts = nextRoutePorts(changeSet, task, routes)
      const hasNewRoutes = !jsonEqual(task.body.RoutePorts ?? [], RoutePorts)
      if (!hasNewRoutes && jsonEqual(task.body.IngressPorts, IngressPorts)) continue
      if (needsNewTask(changeSet.catalog, task, service, undefined)) continue
      changeSet.patchTask(task, { IngressPorts, ...(hasNewRoutes && { RoutePorts }) })
    }
  }
}

/** Returns the `RoutePorts` with which a task follows the routes of its service. */
function nextRoutePorts(
  changeSet: ChangeSet,
  task: TaskView,
  routes: readonly RoutePort[],
): readonly RoutePort[] {
  if (!isReachable(changeSet.catalog, task)) return []
  // A task keeps its last routes until its container exists, because `isReachable` relies on them.
  const hasContainer = compareTaskStates(task.state, 'ready') >= 0
  if (routes.length === 0 && !hasContainer) return task.body.RoutePorts ?? []

  return routes.map((route) => {
    const current = portsOfTask(task.body).routes.get(route.Name) ?? route
    if (current.TargetPort === route.TargetPort) return current

    // A second mistyped port must not push out the port that still serves.
    const record = changeSet.recordOf(task)
    const hasOpened = record === undefined || isPortOpen(record, current.TargetPort)
    const FormerPort = hasOpened ? current.TargetPort : (current.FormerPort ?? current.TargetPort)
    return FormerPort === route.TargetPort ? route : { ...route, FormerPort }
  })
}

/** The ports that a service publishes in host mode. */
export const hostPortsOf = ({ body }: ServiceView): readonly PortConfig[] =>
  (body.Endpoint.Ports ?? []).filter(({ PublishMode }) => PublishMode === 'host')
