import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { OverlaysResult, TaskOverlays } from '../../agent/task-overlays.ts'
import { dnsPort, gatewaysOf, hostOf } from '#model/network.ts'
import { isPresent, presenceOf, type ClusterView, type NetworkStatus } from '#model/observed.ts'
import { parsePortList } from '#model/formats/port-list.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import { readSocketTraffic } from './connection-activity.ts'
import { admitted, drained, RuleAcks, type Gossip } from './rule-acks.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import type { CallRecorder } from '../calls/call-recorder.ts'
import type { NetworkFailure } from '../engine-plan.ts'
import type { PeerPorts } from '../guard-rules.ts'
import { runCommand } from '../host-command.ts'
import { HostNetworks } from '../host-networks.ts'
import type { VethBindingsDeps } from '../veth-bindings.ts'
import {
  drainTask,
  expectedPorts,
  attachmentsOf,
  waitForPorts,
  type ObservedTask,
} from './task-drain.ts'
import { readTaskPorts, readTaskSockets } from './task-sockets.ts'

export interface TaskNetworksDeps extends DriverDeps, VethBindingsDeps {
  readonly node: Gossip
  readonly store: { readonly view: ClusterView }
  readonly config: PeerPorts
  readonly calls: CallRecorder
  readonly ingressUser: { readonly uid: number } | null
  readonly tables: {
    onNetworks(listener: (table: NetworkTable) => void): () => void
    onRoutes(listener: (table: RouteTable) => void): () => void
  }
  readonly ingress: { setWaitingVips(vips: readonly string[]): void }
  /** Resolves with whether a TCP connection to `host:port` is accepted. */
  readonly probe: (address: string) => Promise<boolean>
}

/** After this time, a task whose networks are not usable fails, so that another node can run it. */
const prepareTimeoutMs = 30_000
const initialRetryMs = 50
const maxRetryMs = 2000
/**
 * Longest wait for other nodes to admit a new task. The task then starts anyway, so that one faulty
 * node cannot stop the deploys of the others.
 */
const maxAdmissionWaitMs = 30_000
const maxAdmissionPollMs = 250

/** The agent's side of overlay networks: it runs `HostNetworks`, and serves each task's life cycle. */
export class TaskNetworks implements TaskOverlays {
  readonly #deps: TaskNetworksDeps
  readonly #host: HostNetworks
  readonly #drained: RuleAcks
  readonly #admitted: RuleAcks
  #onStatus: (status: NetworkStatus) => void = () => {}
  #unsubscribe = (): void => {}

  constructor(deps: TaskNetworksDeps) {
    this.#deps = deps
    this.#drained = new RuleAcks(deps.node, drained)
    this.#admitted = new RuleAcks(deps.node, admitted)
    this.#host = new HostNetworks({
      ...deps,
      self: deps.node.self,
      run: runCommand,
      onStatus: (status) => this.#onStatus(status),
      onWaiting: (vips) => deps.ingress.setWaitingVips(vips),
      onApplied: (table) => {
        this.#drained.confirm(table)
        this.#admitted.confirm(table)
      },
    })
  }

  start(onStatus: (status: NetworkStatus) => void): void {
    this.#onStatus = onStatus
    this.#unsubscribe = this.#deps.tables.onNetworks((table) => this.#host.setTable(table))
    this.#deps.tables.onRoutes(({ listeners }) => this.#host.setHasPorts(listeners.length > 0))
    this.#host.start()
  }

  async prepare(task: TaskView, signal: AbortSignal): Promise<OverlaysResult> {
    const { clock } = this.#deps
    // It adds up the delays and not the time, so that a pause of the daemon fails no task.
    let waitedMs = 0
    for (let attempt = 0; ; attempt++) {
      const result = await this.#tryPrepare(task)
      if ('overlays' in result) return result
      if (result.isEngineDown === true) waitedMs = 0
      if (!result.isTransient || signal.aborted || waitedMs >= prepareTimeoutMs) {
        const { reason, hint } = result
        return {
          kind: 'failed',
          reason: `cannot attach to its networks: ${reason}`,
          ...(hint && { hint }),
        }
      }
      const delayMs = backoffMs(attempt, initialRetryMs, maxRetryMs)
      await sleep(clock, delayMs, signal)
      waitedMs += delayMs
    }
  }

  async waitForAdmission({ id }: TaskView, signal: AbortSignal): Promise<void> {
    const { clock, store, log } = this.#deps
    const deadlineMs = clock.monotonicMs() + maxAdmissionWaitMs
    for (let attempt = 0; !signal.aborted; attempt++) {
      const networks = attachmentsOf(this.#host.table, id).map(({ network }) => network)
      // A node whose daemon is down keeps its tasks, but never confirms.
      const nodes = this.#admitted
        .pendingNodes(id, networks)
        .filter((node) => isPresent(presenceOf(store.view.observed, node)))
      if (nodes.length === 0) return
      if (clock.monotonicMs() >= deadlineMs) {
        return log.warn({ task: id, nodes }, 'starting a task before these nodes accept its calls')
      }
      await sleep(clock, backoffMs(attempt, initialRetryMs, maxAdmissionPollMs), signal)
    }
  }

  listeningPorts(task: TaskView, pid: number): Promise<readonly number[] | null> {
    return this.#observe(task, pid).ports()
  }

  waitForPorts(task: TaskView, pid: number, signal: AbortSignal): Promise<void> {
    const { store, clock } = this.#deps
    // The records of a sleeping service's last tasks are gone.
    const stored = task.body.Wake?.Ports
    const ports =
      stored === undefined
        ? expectedPorts(store.view.observed, task.serviceId)
        : (parsePortList(stored) ?? [])
    if (ports.length === 0) return Promise.resolve()
    return waitForPorts(this.#observe(task, pid), ports, { clock, signal })
  }

  drain(task: TaskView, pid: number, timeoutMs: number): Promise<void> {
    const options = { timeoutMs, waitsForIdle: task.drainMs !== null }
    return drainTask(this.#observe(task, pid), options, {
      clock: this.#deps.clock,
      run: runCommand,
      isConfirmed: (taskId, networks) => this.#drained.pendingNodes(taskId, networks).length === 0,
    })
  }

  /** Returns the address from which the host reaches `host:port`, if that is on an overlay network. */
  gatewayFor(target: string): string | undefined {
    const { catalog } = this.#deps.store.view
    return tasksOfNode(catalog, this.#deps.node.self)
      .flatMap(({ body, hasEnded }) => (hasEnded ? [] : gatewaysOf(catalog, body)))
      .find(([address]) => target.startsWith(`${address}:`))?.[1]
  }

  leave(): Promise<void> {
    return this.#host.leave()
  }

  close(): void {
    this.#unsubscribe()
    this.#drained[Symbol.dispose]()
    this.#admitted[Symbol.dispose]()
    this.#host[Symbol.dispose]()
  }

  #observe({ id, serviceId, body }: TaskView, pid: number): ObservedTask {
    const [address = ''] = (body.Addresses ?? []).map(hostOf)
    const attachments = () => attachmentsOf(this.#host.table, id)
    return {
      id,
      serviceId,
      attachments,
      sockets: () => readTaskSockets(pid, address),
      ports: () => readTaskPorts(pid, address),
      traffic: () => readSocketTraffic(pid),
    }
  }

  async #tryPrepare(
    task: TaskView,
  ): Promise<(OverlaysResult & { kind: 'ready' }) | NetworkFailure> {
    const found = attachmentsOf(this.#host.table, task.id)
    if (found.length < (task.body.Addresses?.length ?? 0)) {
      return { reason: 'one of them was removed', isTransient: true }
    }
    const failure = await this.#host.ensure(found.map(({ network }) => network))
    if (failure !== null) return failure

    for (const { network } of found) {
      const server = `${network.gateway}:${dnsPort}`
      if (await this.#deps.probe(server)) continue
      const reason = `the DNS server does not listen on ${server}`
      return { reason, hint: "read the node's log", isTransient: true }
    }

    const overlays = found.map(
      ({ network: { id, name, subnet, gateway, isInternal }, address }) => {
        return { id, name: this.#host.bridgeName(id) ?? name, subnet, gateway, isInternal, address }
      },
    )
    return { kind: 'ready', overlays }
  }
}
