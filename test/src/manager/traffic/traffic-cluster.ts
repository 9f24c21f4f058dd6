import type { NodeId } from '#mesh/base/ids.ts'
import { controlPeriodMs, TrafficController } from '#manager/traffic/traffic-controller.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { addCounts } from '#model/stats/sum-counts.ts'
import type { TaskView } from '#model/task.ts'
import { trafficStateOf, type TrafficState } from '#model/traffic/state.ts'
import {
  canaryIdOf,
  versionSeriesId,
  noLoad,
  type ServiceLoad,
  type TaskLoad,
  type TrafficReport,
} from '#model/traffic/figures.ts'
import { clientRowOf } from '#model/traffic/client-groups.ts'
import { VersionCounter } from '#model/traffic/version-counter.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'

/** Three nodes with the service `web`, whose port 8080 is HTTP, and the leader's controller. */
export class TrafficCluster extends FakeCluster {
  controller = new TrafficController()
  /** Their daemons do not respond to the leader. */
  readonly silent = new Set<NodeId>()
  /** The totals of the first node, which gets all traffic. */
  readonly #versions = new Map<string, VersionCounter>()
  readonly #loads = new Map<string, ServiceLoad>()
  /** What the nodes report of every task. */
  taskLoad: Omit<TaskLoad, 'id'> = {
    overlayConnections: 0,
    ingressConnections: 0,
    sessions: 0,
    cpus: 0,
  }
  /** When a virtual IP of `web` last got a connection. */
  virtualIpUsedAtMs = 0
  /** Changes the report of a node on its way to the leader. */
  alterReport = (_node: NodeId, report: TrafficReport): TrafficReport => report

  constructor(labels: Record<string, string>, replicas: number, more: Partial<ServiceSpec> = {}) {
    super()
    for (const name of ['n1', 'n2', 'n3']) this.addNode(name)
    this.addService('web', {
      Labels: { 'mesh.ingress.8080.protocol': 'http', ...labels },
      Mode: { Replicated: { Replicas: replicas } },
      TaskTemplate: { ContainerSpec: { Image: 'v1' }, RestartPolicy: { Delay: 0 } },
      EndpointSpec: { Ports: [{ Protocol: 'tcp', PublishedPort: 8080, TargetPort: 80 }] },
      ...more,
    })
    this.converge()
  }

  get state(): TrafficState {
    return trafficStateOf(this.catalog, this.service('web').id)
  }

  get decisions(): string[] {
    return (this.state.Decisions ?? []).map(({ Text }) => Text)
  }

  get listener(): ListenerConfig | undefined {
    return deriveRoutes({ view: this.view, self: idOf('n1'), version: 1 }).listeners[0]
  }

  runningWith(image: string): TaskView[] {
    return this.running.filter((task) => task.spec.image === image)
  }

  /** Returns the counters of a version of the current canary. */
  counterOf(version: 'stable' | 'canary'): VersionCounter {
    const canaryId = canaryIdOf(this.service('web').id, this.state.Canary?.Version ?? 0)
    const id = versionSeriesId(canaryId, version)
    return this.#versions.getOrInsertComputed(id, () => new VersionCounter())
  }

  /** Adds requests of one client without a cookie. */
  countRequests(version: 'stable' | 'canary', requests: number, errors = 0, group = 0): void {
    const row = clientRowOf(group, false)
    this.counterOf(version).addOutcome('ok', row, 1, requests - errors)
    this.counterOf(version).addOutcome('error', row, 1, errors)
  }

  /** Adds to the counters of a service. That includes its gauges. */
  countLoad(load: Partial<ServiceLoad>, name = 'web'): void {
    const { id } = this.service(name)
    this.#loads.set(id, addCounts(this.#loads.get(id) ?? noLoad(id), { ...noLoad(id), ...load }))
  }

  /** Runs rounds of the controller, each followed by passes. `onRound` may add traffic. */
  run(seconds: number, onRound: () => void = () => {}): void {
    for (let elapsedMs = 0; elapsedMs < seconds * 1000; elapsedMs += controlPeriodMs) {
      this.advance(controlPeriodMs)
      onRound()
      const { view, nowMs } = this
      const nodes = [...this.members.keys()].filter((node) => !this.silent.has(node))
      const needed = this.controller.figuresNeeded(view.catalog)
      const isFresh = needed === 'fresh'
      const all = new Map(
        nodes.map((node) => [node, this.alterReport(node, this.#reportOf(node, isFresh))]),
      )
      const input = { view, reports: needed === 'none' ? null : all, isFresh, nowMs }
      for (const change of this.controller.decide({ ...input, monotonicMs: nowMs })) {
        this.apply([change])
      }
      this.converge()
    }
  }

  #reportOf(node: NodeId, isFresh: boolean): TrafficReport {
    const isFirst = node === idOf('n1')
    const idleMs = this.nowMs - this.virtualIpUsedAtMs
    return {
      epoch: node,
      isComplete: true,
      versions: isFirst ? [...this.#versions].map(([id, counter]) => counter.snapshot(id)) : [],
      loads: isFirst ? [...this.#loads.values()] : [],
      tasks: this.running.flatMap((task) =>
        task.node === node ? { ...this.taskLoad, id: task.id } : [],
      ),
      virtualIps: isFresh ? [{ id: this.service('web').id, idleMs }] : [],
    }
  }
}
