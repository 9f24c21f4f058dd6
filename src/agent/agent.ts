import type { Clock } from '../../mesh/base/clock.ts'
import type { NodeId } from '../../mesh/base/ids.ts'
import type { Json } from '../../mesh/base/json.ts'
import type { Log } from '../../mesh/base/log.ts'
import type { StoredObject } from '../../mesh/catalog/types.ts'
import type { ContainerEngine, ContainerSummary } from '../containers/container-engine.ts'
import { portsOfTask } from '../model/task-ports.ts'
import { taskView } from '../model/task.ts'
import { containerRequest } from './container-request.ts'
import { EngineMonitor } from './engine-monitor.ts'
import type { TlsInfo } from '../model/docker.ts'
import { NodeStatus, type IngressStatus } from './node-status.ts'
import { type Publish, TaskRunner } from './task-runner.ts'

export interface AgentOptions {
  readonly cluster: string
  readonly node: NodeId
  readonly hostname: string
  /** Where this node answers the API and joins, `host:port`. */
  readonly apiAddress: string
  /** The operator's own engine labels. */
  readonly labels: Readonly<Record<string, string>>
}

export interface AgentDeps {
  readonly engine: ContainerEngine
  readonly clock: Clock
  readonly log: Log
  readonly publish: Publish
  /** Resolves when no node sends it new connections and the open ones have ended, or in time. */
  readonly drained: (taskId: string, deadlineMs: number) => Promise<void>
  /** Whether something accepts a connection at `host:port`. */
  readonly probe: (address: string) => Promise<boolean>
}

/** How long a container may take to stop of which nobody knows any more how long it may. */
const orphanGraceMs = 10_000

/**
 * Runs the tasks that the catalog gave to this node, and says what they do. Level-triggered: it
 * compares what should be with what is, whenever either changes, and adopts what it finds.
 */
export class Agent {
  readonly #options: AgentOptions
  readonly #deps: AgentDeps
  readonly #link: EngineMonitor
  readonly #status: NodeStatus
  readonly #runners = new Map<string, TaskRunner>()
  /** Listed containers without a runner, by task id: adopted later, or orphans. Null until listed. */
  #unclaimed: Map<string, ContainerSummary> | null = null
  /** Ids of the orphans that are being removed. */
  readonly #removing = new Set<string>()
  /** Null until the catalog has spoken: before, every container would look like an orphan. */
  #tasks: readonly StoredObject[] | null = null
  #unwatch = (): void => {}
  #isStopping = false
  #isRetiring = false
  #awaited: { readonly isSo: () => boolean; readonly resolve: () => void } | null = null

  constructor(options: AgentOptions, deps: AgentDeps) {
    this.#options = options
    this.#deps = deps
    this.#status = new NodeStatus({ ...options, runtime: deps.engine.kind }, deps.publish)
    this.#link = new EngineMonitor(deps, {
      described: (description) => this.#status.engineAnswers(description),
      lost: (because) => this.#status.engineLost(because),
      listed: (containers) => this.#engineListed(containers),
    })
  }

  /** Resolves after the first attempt to reach the engine, even if that failed. */
  async start(): Promise<void> {
    this.#unwatch = this.#deps.engine.watch(
      (id) => this.#happened(id),
      () => this.#link.resync(),
    )
    await this.#link.open()
  }

  /**
   * All tasks assigned to this node, whole, whatever their state; to be called whenever they change,
   * but not before the catalog was read: containers of tasks that are not here are removed.
   */
  update(tasks: readonly StoredObject[]): void {
    if (this.#isStopping) return
    this.#tasks = tasks
    const known = new Set(tasks.map((task) => task.id))
    for (const task of tasks) this.#updateTask(task)
    for (const runner of this.#runners.values()) if (!known.has(runner.id)) runner.forget()
    if (this.#link.isReady) this.#removeOrphans()
  }

  /**
   * What was known before a restart, while nobody can tell what became of it since: these tasks go
   * on. Nothing is removed: there may be newer ones.
   */
  resume(tasks: readonly StoredObject[]): void {
    if (this.#isStopping || this.#tasks !== null) return
    for (const task of tasks) this.#updateTask(task)
  }

  setIngress(ingress: IngressStatus): void {
    this.#status.ingress(ingress)
  }

  setCertificate(info: TlsInfo): void {
    this.#status.certificate(info)
  }

  /** The longest time that open connections of its tasks may last once these are to stop. */
  get drainMs(): number {
    return Math.max(0, ...Array.from(this.#runners.values(), ({ drainMs }) => drainMs))
  }

  /** Docker's containers live on, for the next daemon to adopt; processes are drained and stopped. */
  async stop(): Promise<void> {
    this.#isStopping = true
    this.#status.stops()
    if (this.#deps.engine.kind === 'process') {
      for (const runner of this.#runners.values()) runner.daemonStops()
      await this.#when(() => this.#isIdle)
    }
    this.#unwatch()
    this.#link.close()
    for (const runner of this.#runners.values()) runner.close()
  }

  /** The node leaves its cluster: every task is drained and stopped, and nothing of it stays. */
  async retire(): Promise<void> {
    this.#isRetiring = true
    this.#status.stops()
    this.update([])
    this.#isStopping = true
    await this.#when(() => this.#runners.size === 0 && this.#removing.size === 0)
    const result = await this.#link.call(async (engine) => engine.leave?.())
    if (result.kind !== 'done') {
      this.#deps.log.warn({ reason: result.because }, 'cannot remove the task network')
    }
  }

  #updateTask(object: StoredObject): void {
    const task = taskView(object)
    const existing = this.#runners.get(task.id)
    if (existing !== undefined) return existing.update(task)
    const { cluster, node, hostname } = this.#options
    const targetPorts = [...portsOfTask(task.body).targetPorts]
    const { clock, log, drained, probe } = this.#deps
    const runner = new TaskRunner(task, {
      request: () => {
        const { platform } = this.#status
        return containerRequest(task, { cluster, node, hostname, platform, targetPorts })
      },
      nodeName: hostname,
      link: this.#link,
      clock,
      log,
      publish: (key, value) => this.#publish(key, value),
      drained,
      probe,
      moved: (moved) => this.#moved(moved),
    })
    this.#runners.set(task.id, runner)
    if (this.#unclaimed === null || !this.#link.isReady) return
    runner.listed(this.#unclaimed.get(task.id) ?? null)
    this.#unclaimed.delete(task.id)
  }

  /** Of a node that leaves, its last words stay: who replaces its tasks has to know that they ended. */
  #publish(key: string, value: Json | null): ReturnType<Publish> {
    const { publish } = this.#deps
    if (value === null && this.#isRetiring) return null
    const refusal = publish(key, value)
    if (refusal !== 'full') return refusal
    // The catalog already has the final state of these tasks, so their records can make room.
    for (const task of (this.#tasks ?? []).map(taskView)) {
      if (task.hasEnded) publish(`task/${task.id}`, null)
    }
    return publish(key, value)
  }

  /**
   * Corrects every task from a listing. This also finds containers that the engine created after
   * the request for them had timed out, or after the requesting daemon had ended.
   */
  #engineListed(containers: readonly ContainerSummary[]): void {
    const byId = new Map(containers.map((container) => [container.id, container]))
    const byTask = new Map(containers.map((container) => [container.taskId, container]))
    for (const runner of this.#runners.values()) {
      runner.listed(byId.get(runner.containerId ?? '') ?? byTask.get(runner.id) ?? null)
      byTask.delete(runner.id)
    }
    this.#unclaimed = byTask
    if (this.#tasks !== null && (this.#isRetiring || !this.#isStopping)) this.#removeOrphans()
  }

  #removeOrphans(): void {
    for (const container of this.#unclaimed?.values() ?? []) void this.#removeOrphan(container)
    this.#unclaimed?.clear()
  }

  async #removeOrphan({ id, taskId }: ContainerSummary): Promise<void> {
    if (this.#removing.has(id)) return
    this.#deps.log.info({ task: taskId, container: id }, 'removing what no task owns any more')
    this.#removing.add(id)
    const answer = await this.#link.call(async (engine) => {
      await engine.stop(id, { signal: null, graceMs: orphanGraceMs })
      await engine.remove(id)
    })
    this.#removing.delete(id)
    this.#tellAwaited()
    // The next listing finds it again.
    if (answer.kind === 'failed') this.#deps.log.warn({ task: taskId, ...answer }, 'cannot remove')
  }

  #happened(containerId: string): void {
    for (const runner of this.#runners.values()) {
      if (runner.containerId === containerId) void runner.look()
    }
  }

  #moved(runner: TaskRunner): void {
    if (runner.isGone && this.#runners.get(runner.id) === runner) this.#runners.delete(runner.id)
    this.#tellAwaited()
  }

  #tellAwaited(): void {
    if (this.#awaited?.isSo() === true) this.#awaited.resolve()
  }

  get #isIdle(): boolean {
    return [...this.#runners.values()].every((runner) => !runner.isActive)
  }

  #when(isSo: () => boolean): Promise<void> {
    if (isSo()) return Promise.resolve()
    return new Promise((resolve) => {
      this.#awaited = { isSo, resolve }
    })
  }
}
