// What `mesh.http` adds to the route table and to the network table.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { internalPortsOf, isInternalRoute } from '#model/cluster/internal-ports.ts'
import { servesEdge } from '#model/cluster/edge-nodes.ts'
import { limitedOptions } from '#model/labels/limits.ts'
import { nodesOf } from '#model/node.ts'
import { servingById, type ServiceView } from '#model/service.ts'
import { portsOfTask } from '#model/task-ports.ts'
import { taskById, type TaskView } from '#model/task.ts'
import { internalUpstreamKey } from '#wire/tables/route-table.ts'
import type { EdgeUpstreamConfig, LocalTask, RouteTable } from '#wire/tables/route-table.ts'
import { compareText } from '#wire/tables/sorted-list.ts'
import { reuse, type RouteInput } from './change-tracker.ts'
import { controlOf, targetState, type ServingTasks } from './serving-tasks.ts'
import { readinessOf } from './upstream-readiness.ts'

type Upstreams = readonly EdgeUpstreamConfig[]

/** The edge's own limits are meant for visitors, so internal requests have the defaults. */
const options = limitedOptions({ protocol: 'http' })

/** Keeps the upstreams of internal ports current. Whatever did not change keeps its identity. */
export class InternalUpstreams {
  readonly #byService = new Map<string, Upstreams>()
  /** The last result of `addTo`, with its input. Null after a change. */
  #joined: { readonly ofEdge: Upstreams | undefined; readonly all: Upstreams } | null = null

  /** The ids of the services that have an upstream. */
  get services(): Iterable<string> {
    return this.#byService.keys()
  }

  /** Recomputes the upstreams of these services. */
  update(input: RouteInput, services: Iterable<string>, serving: ServingTasks): void {
    for (const id of services) {
      const before = this.#byService.get(id) ?? []
      const service = servingById(input.view.catalog, id)
      const after = reuse(before, service ? upstreamsOf(input, service, serving) : [])
      if (after === before) continue
      this.#joined = null
      if (after.length === 0) this.#byService.delete(id)
      else this.#byService.set(id, after)
    }
  }

  /** Returns the edge's upstreams followed by the internal upstreams, or nothing if there are none to add. */
  addTo(ofEdge: Upstreams | undefined): Pick<RouteTable, 'edgeUpstreams'> {
    if (this.#byService.size === 0) return {}
    if (this.#joined === null || this.#joined.ofEdge !== ofEdge) {
      const own = [...this.#byService.values()].flat().sort((a, b) => compareText(a.key, b.key))
      this.#joined = { ofEdge, all: [...(ofEdge ?? []), ...own] }
    }
    return { edgeUpstreams: this.#joined.all }
  }
}

function upstreamsOf(input: RouteInput, service: ServiceView, serving: ServingTasks): Upstreams {
  const { id: serviceId, name: serviceName, mesh } = service
  return internalPortsOf(service).map((port) => {
    const byState = Map.groupBy(serving(serviceId), (task) => targetState(task, 'tcp', port))
    const tasks = byState.get('open') ?? byState.get('closed') ?? []
    const { readiness } = readinessOf(input, [serviceId], {
      protocol: 'tcp',
      isOpen: byState.has('open'),
    })
    const isRefused = readiness?.state === 'starting' && !mesh.callersWait
    return {
      key: internalUpstreamKey({ serviceId, port }),
      isInternal: true,
      protocol: 'tcp',
      serviceId,
      serviceName,
      port,
      scheme: 'http',
      options: mesh.prefersLocal ? { ...options, prefer: 'local' } : options,
      endpoints: tasks.map(({ endpoint }) => ({ ...endpoint, targetPort: port })),
      ...(readiness && { readiness: isRefused ? { state: 'failed' } : readiness }),
      ...controlOf(input.view.catalog, serviceId),
    }
  })
}

/**
 * Returns `NetworkService.httpPorts`. A port stays with the kernel until the tasks from before the
 * label are replaced, because the ingress cannot dial them.
 *
 * @param tasks - All tasks on the network.
 */
export function redirectedPortsOf(service: ServiceView, tasks: readonly TaskView[]): number[] {
  const isMissing = (port: number): boolean =>
    tasks.some(
      ({ serviceId, isRunnable, body }) =>
        serviceId === service.id && isRunnable && !portsOfTask(body).targetPorts.has(port),
    )
  return internalPortsOf(service).flatMap((port) => (isMissing(port) ? [] : port))
}

/** Returns `LocalTask.internalPorts`. A published port is left out, because every node may dial it. */
export function restrictedPortsOf(
  catalog: CatalogReader,
  taskId: string,
): Pick<LocalTask, 'internalPorts'> {
  const task = taskById(catalog, taskId)?.body
  const routes = task?.RoutePorts ?? []
  if (task === undefined || !routes.some(isInternalRoute)) return {}

  const published = new Set([...portsOfTask(task).mappings.values()].map((it) => it.targetPort))
  const routed = new Set(routes.flatMap((it) => (isInternalRoute(it) ? [] : it.TargetPort)))
  const edgeNodes = nodesOf(catalog).flatMap(({ id }) => (servesEdge(catalog, id) ? id : []))
  const internalPorts = routes
    .filter((route) => isInternalRoute(route) && !published.has(route.TargetPort))
    .map(({ TargetPort: port }) => ({ port, edgeNodes: routed.has(port) ? edgeNodes : [] }))
  return { internalPorts }
}
