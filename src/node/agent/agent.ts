import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { StoredObject } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type {
  ContainerEngine,
  ContainerRequest,
  ContainerSummary,
} from '../containers/container-engine.ts'
import { engineFault, taskNotRunning } from '../containers/engine-fault.ts'
import type { TaskAccess } from '../containers/task-access.ts'
import { memoize } from '#model/catalog-object.ts'
import type { Mount } from '#model/container-spec.ts'
import { expandContainer, templateContext } from '#model/container-template.ts'
import { portsOfTask } from '#model/task-ports.ts'
import { taskView, type TaskView } from '#model/task.ts'
import { containerRequest } from './container-request.ts'
import { DataGate } from './data-gate.ts'
import { EngineMonitor } from './engine-monitor.ts'
import { stopGroups } from '#model/dependencies.ts'
import type { NodeDescription, ServiceSpec } from '#model/docker.ts'
import { NodeStatusReporter, type NodeStatusOptions } from './node-status.ts'
import type { OomCounters } from './oom-counters.ts'
import { OomMonitor } from './oom-monitor.ts'
import type { SecretsDir } from './secrets-dir.ts'
import type { TaskVolumes } from './task-data.ts'
import { TaskController, type Publish, type TaskServices } from './task-controller.ts'

/** Identifies the node that an `Agent` runs on. */
export interface AgentOptions extends Omit<NodeStatusOptions, 'runtime'> {
  readonly cluster: string
  readonly node: NodeId
}

/** The agent's connections to the engine, gossip and the ingress. */
export interface AgentDeps extends TaskServices {
  readonly engine: ContainerEngine
  /**
   * Delivers the files of secrets and configs to tasks. Absent if the node takes no tasks with
   * secrets or configs.
   */
  readonly secrets?: Pick<SecretsDir, 'check' | 'deliver' | 'prune'>
  /** Keeps the volumes of this node's tasks. Absent if the engine has no mounts. */
  readonly volumes?: TaskVolumes | undefined
  /** Returns a service's spec, whose labels say what it depends on. Without it, tasks stop together. */
  readonly specOf?: (serviceId: string) => ServiceSpec | undefined
  /** Without them, OOM kills are not counted. */
  readonly oomCounters?: OomCounters
}

const secretsRetryMs = 30_000
/** How often the processes of tasks are checked while the engine is unreachable. */
const processCheckPeriodMs = 500

/**
 * Runs the tasks that are assigned to this node and publishes their status, like SwarmKit's agent.
 *
 * It is level-triggered: whenever the assignments or the containers change, it compares the two. It
 * keeps one `TaskController` per task, adopts existing containers, and removes orphans: containers
 * of this node whose task no longer exists.
 */
export class Agent {
  /** The node's gossiped record, to which the daemon's other monitors add their parts. */
  readonly status: NodeStatusReporter
  readonly #options: AgentOptions
  readonly #deps: AgentDeps
  readonly #monitor: EngineMonitor
  readonly #oomMonitor: OomMonitor | undefined
  readonly #controllers = new Map<string, TaskController>()
  readonly #gate: DataGate
  #isCheckingData = false
  /** The ended tasks for which `#releaseMounts` has nothing left to do. */
  readonly #released = new WeakSet<TaskController>()
  /** Listed containers without a controller, by task id. Null until the first listing. */
  #unclaimed: Map<string, ContainerSummary> | null = null
  /** Ids of the orphans that are being removed. */
  readonly #removing = new Set<string>()
  /**
   * The tasks assigned to this node. Null until the catalog has been read; until then, every
   * container would look like an orphan.
   */
  #tasks: readonly StoredObject[] | null = null
  #unwatch = (): void => {}
  #stopProcessChecks: (() => void) | null = null
  #isStopping = false
  #isRetiring = false
  #secretsCheckDueMs = 0
  #waiter: { readonly condition: () => boolean; readonly resolve: () => void } | null = null

  constructor(options: AgentOptions, deps: AgentDeps) {
    this.#options = options
    this.#deps = deps
    this.#gate = new DataGate(this.#controllers, deps.volumes)
    this.status = new NodeStatusReporter({ ...options, runtime: deps.engine.kind }, deps.publish)
    this.#oomMonitor =
      deps.oomCounters &&
      new OomMonitor({
        ...deps,
        counters: deps.oomCounters,
        onChange: (kills) => this.status.setOomKills(kills),
      })
    this.#monitor = new EngineMonitor(deps, {
      onHealthy: (description) => {
        this.status.setEngineReady(description)
        this.#stopProcessChecks?.()
        this.#stopProcessChecks = null
        void this.#checkSecretsDir()
        this.#oomMonitor?.check()
        for (const controller of this.#controllers.values()) void controller.refreshIfGone()
      },
      onUnhealthy: (error) => {
        this.status.setEngineDown(error)
        this.#secretsCheckDueMs = 0
        this.#startProcessChecks()
        this.#oomMonitor?.check()
      },
      onListed: (containers) => this.#onListed(containers),
    })
  }

  /** Resolves after the first attempt to reach the engine, even if that failed. */
  async start(): Promise<void> {
    this.#unwatch = this.#deps.engine.watch(
      (id) => this.#onEngineEvent(id),
      () => this.#monitor.resync(),
    )
    this.#deps.overlays?.start((status) => this.status.setNetworks(status))
    this.#deps.volumes?.start()
    await this.#monitor.start()
  }

  /**
   * Sets the complete list of this node's tasks, in any state. Containers of other tasks are
   * removed, so the list must come from a current catalog.
   */
  update(tasks: readonly StoredObject[]): void {
    if (!this.#isStopping) this.#assign(tasks)
  }

  #assign(tasks: readonly StoredObject[]): void {
    this.#tasks = tasks
    const assigned = new Set(tasks.map((task) => task.id))
    if (!this.#isRetiring) this.#deps.volumes?.follow()
    this.#gate.setTasks(tasks.map(taskView))
    for (const task of tasks) this.#updateTask(task)
    for (const controller of this.#controllers.values()) {
      if (!assigned.has(controller.id)) controller.unassign()
    }
    if (this.#monitor.isReady) this.#removeOrphans()
  }

  /**
   * Runs the tasks of a saved catalog after a restart, until `update` is first called. Nothing is
   * removed, because newer tasks may be missing from the list.
   */
  resume(tasks: readonly StoredObject[]): void {
    if (this.#isStopping || this.#tasks !== null) return
    this.#gate.setTasks(tasks.map(taskView))
    for (const task of tasks) this.#updateTask(task)
  }

  /**
   * Admits the client of a one-off, which stops when `left` aborts.
   *
   * @throws MeshError `engine/no-such-container` unless the task waits for a client.
   */
  async openOneOff(taskId: string, left: AbortSignal): Promise<TaskAccess> {
    const client = this.#controllers.get(taskId)?.client
    const access = client && (await this.#deps.engine.accessCreated?.(taskId))
    if (!client || !access) throw taskNotRunning()
    return client.admit(access, left)
  }

  /** The longest drain timeout of any task on this node. */
  get drainMs(): number {
    return Math.max(0, ...Array.from(this.#controllers.values(), ({ drainMs }) => drainMs))
  }

  /**
   * Drains the tasks on overlay networks, because these stop with the ingress. The tasks keep running.
   *
   * @param isServedElsewhere - The last task of a service takes connections for as long as it can.
   */
  async withdraw(isServedElsewhere: (taskId: string) => boolean): Promise<void> {
    this.status.setStopping()
    const controllers = [...this.#controllers.values()].filter(({ id }) => isServedElsewhere(id))
    await Promise.all(controllers.map((controller) => controller.withdraw()))
  }

  /** The longest time that the tasks may take to drain and stop, each before those that it depends on. */
  get stopMs(): number {
    const longest = this.#stopGroups.map((group) => Math.max(...group.map((it) => it.stopMs)))
    return longest.reduce((sum, ms) => sum + ms, 0)
  }

  /** Drains and stops all tasks, each before those that it depends on. The leader replaces them. */
  async stopTasks(): Promise<void> {
    this.#isStopping = true
    this.status.setStopping()
    await this.#stopInTurn(this.#stopGroups, (controller) => controller.stopWithDaemon())
  }

  /**
   * Stops the agent. Docker containers keep running for the next daemon to adopt. Processes are
   * drained and stopped.
   */
  async stop(): Promise<void> {
    this.#isStopping = true
    this.status.setStopping()
    if (this.#deps.engine.kind === 'process') await this.stopTasks()
    this.#unwatch()
    this.#monitor.close()
    this.#stopProcessChecks?.()
    this.#deps.overlays?.close()
    this.#deps.volumes?.close()
    for (const controller of this.#controllers.values()) controller.close()
  }

  /**
   * Drains, stops and removes every task and the task network, because the node leaves its cluster.
   *
   * @param isUrgent - All tasks stop at once and undrained, because each write that they confirm is lost.
   */
  async retire(isUrgent = false): Promise<void> {
    this.#isRetiring = true
    this.status.setStopping()
    this.#isStopping = true
    if (isUrgent) for (const controller of this.#controllers.values()) controller.skipDrain()
    else {
      await this.#stopInTurn(this.#stopGroups.slice(0, -1), (controller) => controller.unassign())
    }
    this.#assign([])
    // The wait does not end if the engine is down. Running containers keep the files they mounted.
    await this.#deps.secrets?.prune(() => true)
    await this.#waitUntil(() => this.#controllers.size === 0 && this.#removing.size === 0)
    await this.#deps.overlays?.leave()
    await this.#deps.secrets?.prune(() => true)
    const result = await this.#monitor.call(async (engine) => engine.leave?.())
    if (result.kind !== 'done') {
      this.#deps.log.warn({ reason: result.reason }, 'cannot remove the task network')
    }
  }

  #updateTask(object: StoredObject): void {
    const task = taskView(object)
    const existing = this.#controllers.get(task.id)
    if (existing !== undefined) return existing.update(task)

    const { cluster, node, hostname } = this.#options
    const targetPorts = [...portsOfTask(task.body).targetPorts]
    const { id, serviceId, spec } = task
    const subject = { id, serviceId, limitBytes: spec.limits.memoryBytes }
    const controller = new TaskController(task, {
      ...this.#deps,
      request: (overlays) => {
        const { platform } = this.status
        return containerRequest(task, { cluster, node, hostname, platform, targetPorts, overlays })
      },
      deliverFiles: (request) => this.#deliverFiles(task, request),
      deleteFiles: () => void this.#deps.secrets?.prune((id) => id === task.id),
      mounts: this.#mountsOf(task),
      gate: this.#gate,
      nodeName: hostname,
      monitor: this.#monitor,
      publish: (key, value) => this.#publish(key, value),
      onInspected: (container, isStopping) =>
        this.#oomMonitor?.onInspected(subject, container, isStopping),
      onStep: (controller) => this.#onTaskStep(controller),
    })

    this.#controllers.set(task.id, controller)
    this.#gate.forgetOrphan(task.id)
    controller.checkData()

    // Adopt the task's container, if the last listing had one.
    if (this.#unclaimed === null || !this.#monitor.isReady) return
    controller.onListed(this.#unclaimed.get(task.id) ?? null)
    this.#unclaimed.delete(task.id)
  }

  /**
   * Gives a task its secrets and configs. A worker does not save them, so after a reboot the task
   * waits for a manager, as it does for an engine that does not respond.
   */
  async #deliverFiles(task: TaskView, request: ContainerRequest): Promise<ContainerRequest> {
    const { node, hostname } = this.#options
    const context = templateContext(task, { node, hostname, platform: this.status.platform })
    const isCatalogCurrent = this.#tasks !== null
    try {
      return (await this.#deps.secrets?.deliver(request, context, task.spec.env)) ?? request
    } catch (error) {
      if (isCatalogCurrent || !isFault(error, 'engine/data-missing')) throw error
      throw engineFault('engine/unreachable', 'no manager has sent its secrets and configs yet')
    }
  }

  /** Returns a function that expands a task's mounts, again whenever the platform becomes known. */
  #mountsOf(task: TaskView): () => readonly Mount[] {
    const { Mounts = [] } = task.spec.settings
    if (Mounts.length === 0) return () => Mounts
    const { node, hostname } = this.#options
    const expand = memoize((platform: NodeDescription['Platform']) => {
      const context = templateContext(task, { node, hostname, platform })
      const expanded = expandContainer({ Mounts }, context)
      return expanded.kind === 'spec' ? expanded.spec.Mounts : Mounts
    })
    return () => expand(this.status.platform)
  }

  /** Checks tasks again, because a container that they wait for may have started or stopped. */
  #checkData(select: (controller: TaskController) => boolean): void {
    if (this.#isCheckingData) return
    this.#isCheckingData = true
    for (const controller of this.#controllers.values()) {
      if (select(controller)) controller.checkData()
    }
    this.#isCheckingData = false
  }

  /**
   * Gossips a task's record, and drops the records of ended tasks if there is no room. A node that
   * leaves keeps its task records, so that the leader learns that the tasks ended.
   */
  #publish(key: RecordKey, value: Json | null): ReturnType<Publish> {
    const { publish } = this.#deps
    if (value === null && this.#isRetiring) return null
    const refusal = publish(key, value)
    if (refusal !== 'full') return refusal
    // The catalog already has the final state of these tasks, so their records can be dropped.
    for (const task of (this.#tasks ?? []).map(taskView)) {
      if (task.hasEnded) publish(`task/${task.id}`, null)
    }
    return publish(key, value)
  }

  /**
   * Corrects every task from a listing. This also finds containers that the engine created after
   * the request for them had timed out, or after the requesting daemon had ended.
   */
  #onListed(containers: readonly ContainerSummary[]): void {
    const byId = new Map(containers.map((container) => [container.id, container]))
    const byTask = new Map(containers.map((container) => [container.taskId, container]))
    for (const controller of this.#controllers.values()) {
      const container = byId.get(controller.containerId ?? '') ?? byTask.get(controller.id)
      controller.onListed(container ?? null)
      byTask.delete(controller.id)
    }
    this.#unclaimed = byTask
    this.#gate.setOrphans(byTask.values())
    this.#checkData(({ mounts }) => mounts.length > 0)
    void this.#deps.secrets?.prune(
      (id) => this.#controllers.get(id)?.hasEnded ?? this.#tasks !== null,
    )
    if (this.#tasks !== null && (this.#isRetiring || !this.#isStopping)) this.#removeOrphans()
  }

  /**
   * Starts to poll the processes of all tasks while the engine is unreachable. An engine that stops
   * takes its containers with it, but an engine that hangs or crashes does not.
   */
  #startProcessChecks(): void {
    if (this.#stopProcessChecks !== null) return
    const check = (): void => {
      for (const controller of this.#controllers.values()) void controller.checkProcess()
    }
    this.#stopProcessChecks = this.#deps.clock.every(processCheckPeriodMs, check)
    check()
  }

  /**
   * Checks that the directory for secrets is usable: at the start, after an outage of the engine,
   * and repeatedly while the check fails.
   */
  async #checkSecretsDir(): Promise<void> {
    const { secrets, clock, log } = this.#deps
    if (secrets === undefined || clock.monotonicMs() < this.#secretsCheckDueMs) return
    this.#secretsCheckDueMs = Infinity
    const reason = await secrets.check()
    if (reason === null) {
      this.#secretsCheckDueMs = 0
      return
    }
    if (reason !== '') this.#secretsCheckDueMs = clock.monotonicMs() + secretsRetryMs
    if (this.#isStopping || !this.status.setSecretsError(reason) || reason === '') return
    const hint = 'set --secrets-dir to a tmpfs that the engine sees under the same path'
    log.warn({ reason, hint }, 'this node takes no tasks with secrets or configs')
  }

  #removeOrphans(): void {
    for (const container of this.#unclaimed?.values() ?? []) void this.#removeOrphan(container)
    this.#unclaimed?.clear()
  }

  async #removeOrphan({ id, taskId, replica }: ContainerSummary): Promise<void> {
    if (this.#removing.has(id)) return
    const { log } = this.#deps
    log.info({ task: taskId, container: id }, 'removing orphaned container')
    this.#removing.add(id)
    const result = await this.#monitor.call(async (engine) => {
      await engine.stop(id, { signal: null, graceMs: null })
      this.#gate.forgetOrphan(taskId)
      this.#checkData(({ isWaiting }) => isWaiting)
      if (replica) {
        const end = { endedAtMs: this.#deps.clock.nowMs(), hasFailed: false }
        await this.#deps.keepLog?.({ ...replica, ...end, taskId, specVersion: 0 })
      }
      await engine.remove(id)
    })
    this.#removing.delete(id)
    this.#checkWaiter()
    // The next listing causes another attempt.
    if (result.kind === 'failed') {
      log.warn({ task: taskId, reason: result.reason }, 'cannot remove orphaned container')
    }
  }

  #onEngineEvent(containerId: string): void {
    this.#monitor.expectChanges()
    for (const controller of this.#controllers.values()) {
      if (controller.containerId === containerId) controller.onEvent()
    }
  }

  #onTaskStep(controller: TaskController): void {
    const { id, isRemoved } = controller
    if (isRemoved && this.#controllers.get(id) === controller) {
      this.#controllers.delete(id)
      this.#oomMonitor?.forget(id)
    }
    if (controller.hasEnded && controller.mounts.length > 0) this.#releaseMounts(controller)
    this.#checkWaiter()
  }

  /** Checks the waiting tasks at each step of an ended task, until they have seen that its container has stopped. */
  #releaseMounts(controller: TaskController): void {
    // A check does not nest, so a later step has to repeat this one.
    if (this.#released.has(controller) || this.#isCheckingData) return
    if (!controller.mayRun) this.#released.add(controller)
    this.#checkData(({ isWaiting }) => isWaiting)
  }

  #checkWaiter(): void {
    if (this.#waiter?.condition() === true) this.#waiter.resolve()
  }

  get #stopGroups(): TaskController[][] {
    const controllers = [...this.#controllers.values()]
    return stopGroups(controllers, ({ serviceId }) => this.#deps.specOf?.(serviceId))
  }

  async #stopInTurn(
    groups: readonly (readonly TaskController[])[],
    stop: (controller: TaskController) => void,
  ): Promise<void> {
    for (const group of groups) {
      for (const controller of group) stop(controller)
      await this.#waitUntil(() => group.every(({ isActive }) => !isActive))
    }
  }

  #waitUntil(condition: () => boolean): Promise<void> {
    if (condition()) return Promise.resolve()
    return new Promise((resolve) => {
      this.#waiter = { condition, resolve }
    })
  }
}
