// The part of a node that carries traffic and reports it, as the ingress and `src/node/usage` do, without sockets.
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { ClusterView } from '#model/observed.ts'
import { addCounts } from '#model/stats/sum-counts.ts'
import { tasksOfNode } from '#model/task.ts'
import {
  noLoad,
  versionSeriesId,
  type ServiceLoad,
  type TrafficReport,
} from '#model/traffic/figures.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import { clientGroups, clientRowOf } from '#model/traffic/client-groups.ts'
import { VersionCounter } from '#model/traffic/version-counter.ts'
import type { TrafficChecker } from './traffic-checker.ts'

interface SimulatedIngressDeps {
  readonly id: NodeId
  readonly view: () => ClusterView
  /** Its timers stop when the daemon crashes. */
  readonly clock: Clock
  readonly random: Random
  /** The requests per second that each node gets, by the name of the service. */
  readonly demand: ReadonlyMap<string, number>
  readonly checker: TrafficChecker
  /** Asks a manager to wake a service. */
  readonly wake: (serviceId: string) => void
}

const periodMs = 1000
const latencyMs = 10

/** Divides the requests of each second by the node's real route table. An image named `bad` fails all of them. */
export class SimulatedIngress {
  readonly #deps: SimulatedIngressDeps
  readonly #routes = new RouteDeriver()
  readonly #epoch: string
  readonly #versions = new Map<string, VersionCounter>()
  readonly #loads = new Map<string, ServiceLoad>()

  constructor(deps: SimulatedIngressDeps) {
    this.#deps = deps
    this.#epoch = String(deps.clock.monotonicMs())
    deps.clock.every(periodMs, () => this.#serveAll())
  }

  /** The response to `GET /mesh/traffic/self`. */
  report(): TrafficReport {
    const { view, id } = this.#deps
    const load = { overlayConnections: 0, ingressConnections: 0, sessions: 0, cpus: 0 }
    return {
      epoch: this.#epoch,
      isComplete: true,
      versions: [...this.#versions].map(([series, counter]) => counter.snapshot(series)),
      loads: [...this.#loads.values()],
      tasks: tasksOfNode(view().catalog, id).flatMap((task) =>
        task.state === 'running' ? { ...load, id: task.id } : [],
      ),
      virtualIps: [],
    }
  }

  #serveAll(): void {
    const { view, id, demand, checker } = this.#deps
    const { listeners } = this.#routes.derive({ view: view(), self: id, version: 1 })
    checker.checkListeners(id, view().catalog, listeners)
    for (const listener of listeners) {
      const requests = listener.options.protocol === 'http' && demand.get(listener.serviceName)
      if (requests) this.#serve(listener, requests)
    }
  }

  #serve({ serviceId, serviceName, control, endpoints }: ListenerConfig, requests: number): void {
    const { id, random, checker, wake } = this.#deps
    const added = {
      ...noLoad(serviceId),
      requests,
      finished: requests,
      busyMs: latencyMs * requests,
    }
    this.#loads.set(serviceId, addCounts(this.#loads.get(serviceId) ?? noLoad(serviceId), added))
    if (control?.sleep?.isAsleep) wake(serviceId)
    checker.onRequests(id, serviceName, endpoints.length > 0)
    const split = control?.split
    if (split === undefined) return
    for (let sent = 0; sent < requests; sent++) {
      const isCanary = random.below(100) < split.percent
      const endpoint = endpoints.find((one) => (one.isCanary === true) === isCanary)
      if (endpoint === undefined) continue
      const outcome = checker.imageOf(endpoint.task).startsWith('bad') ? 'error' : 'ok'
      const series = versionSeriesId(split.id, isCanary ? 'canary' : 'stable')
      this.#versions
        .getOrInsertComputed(series, () => new VersionCounter())
        .addOutcome(outcome, clientRowOf(random.below(clientGroups), false), latencyMs)
    }
  }
}
