import { unreachable } from '#mesh/base/assert.ts'
import type { Json } from '#mesh/base/json.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import type {
  ContainerRequest,
  ContainerState,
  ContainerSummary,
  OverlayAttachment,
} from '../containers/container-engine.ts'
import type { Mount } from '#model/container-spec.ts'
import type { DesiredState } from '#model/docker.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { defaultDrainMs } from '#model/labels/ingress-options.ts'
import type { TaskRecord } from '#model/observed.ts'
import { formatPortList } from '#model/formats/port-list.ts'
import { portsOfTask, type TaskPorts } from '#model/task-ports.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import {
  compareTaskStates,
  hasEnded,
  isLingering,
  isRunnable,
  maxLingerMs,
  type TaskView,
} from '#model/task.ts'
import { causeOf, type Cause } from '#mesh/base/mesh-error.ts'
import type { TaskEffect, TaskInput, TaskReport } from '../task/task-io.ts'
import { TaskMachine } from '../task/task-machine.ts'
import { formatTaskError } from '../task/task-result.ts'
import type { ContainerProcess } from './container-process.ts'
import type { ContainerRequestResult } from './container-request.ts'
import type { DataGate } from './data-gate.ts'
import type { EngineMonitor } from './engine-monitor.ts'
import type { EndedTask } from '#model/disk/log-retention.ts'
import { maxClientWaitMs, OneOffClient } from './one-off-client.ts'
import type { OverlaysResult, TaskOverlays } from './task-overlays.ts'
import { imageVolumePattern } from '#model/container-status.ts'
import type { DataCheck } from './task-data.ts'
import { TaskProber, type BaselineAnswer, type TaskProbes } from './task-prober.ts'

/** Publishes a record of this node, or withdraws it (null). Returns why it was refused, or null. */
export type Publish = (
  key: RecordKey,
  value: Json | null,
) => 'key-too-long' | 'value-too-long' | 'full' | null

/** The parts of the daemon that all tasks use: gossip, the ingress and the network. */
export interface TaskServices extends DriverDeps, TaskProbes {
  readonly publish: Publish
  /**
   * Resolves when no node routes to the task and its connections have ended, or after `deadlineMs`.
   */
  readonly drain: (taskId: string, deadlineMs: number) => Promise<void>
  /** Returns the label `mesh.drain` that a service has now, if any. */
  readonly serviceDrainMs?: (serviceId: string) => number | null | undefined
  /** Finds the main process of a running container; null if it is not visible. */
  readonly findProcess?: (pid: number, containerId: string) => Promise<ContainerProcess | null>
  /** Copies the end of a task's log, so that it outlives the container. It never rejects. */
  readonly keepLog?: (task: EndedTask) => Promise<void>
  /** The overlay networks of this node. Absent if the engine ignores networks. */
  readonly overlays?: TaskOverlays | undefined
}

/** What the agent gives each `TaskController`. */
export interface TaskControllerDeps extends TaskServices {
  /** Builds the container request. Called late, because templates need the engine's platform. */
  readonly request: (overlays: readonly OverlayAttachment[]) => ContainerRequestResult
  /** Writes the task's secrets and configs unless they exist, and adds their mounts. */
  readonly deliverFiles: (request: ContainerRequest) => Promise<ContainerRequest>
  readonly deleteFiles: () => void
  /** The mounts of the task's spec, with templates expanded. */
  readonly mounts: () => readonly Mount[]
  readonly gate: DataGate
  readonly nodeName: string
  readonly monitor: EngineMonitor
  /** Receives the result of every inspection of the task's container, and whether the task is being stopped. */
  readonly onInspected: (container: ContainerState | null, isStopping: boolean) => void
  /** Called after every step of the task's state machine. */
  readonly onStep: (controller: TaskController) => void
}

const noOverlays: OverlaysResult = { kind: 'ready', overlays: [] }
const drainMarginMs = 5_000
/** Shortest drain after a task has lingered, in which the last repeated requests end. */
const minDrainAfterLingerMs = 2_000
/** Delay before a request is repeated. Retries continue for as long as the task exists. */
const retryMs = 2_000
/** After this time in `start`, the task's message reports the delay. */
const slowStartMs = 15_000
/** Minimum time between reports of pull progress, because each one is gossiped to all nodes. */
const progressPeriodMs = 1_000
/** Pauses between the samples of the ports that a running task listens on. */
const portSamplePausesMs = [0, 500, 1000, 2000, 4000, 8000, 16_000, 32_000, 64_000, 128_000]
const maxFirstPortSamples = 60
const maxListeningPorts = 16
/** Most attempts to start a container whose network is pruned just before each attempt. */
const maxStartAttempts = 5
/** A healthy engine has this long to report the exit code of a process that has ended. */
const maxExitDelaySeconds = 10
/** Pause between two inspections of a task whose health checks have timed out in a stall of the engine. */
const healthRecheckMs = 5_000
/** After this time such checks count, or an engine that is always slow would keep a hung task for ever. */
const maxUnknownHealthMs = 10 * 60_000

/**
 * Drives one `TaskMachine`, like SwarmKit's controller: performs its effects on the engine and the
 * ingress, feeds their results back, and publishes the task's status.
 */
export class TaskController {
  readonly id: string
  /** The client of a one-off. Null for any other task. */
  readonly client: OneOffClient | null
  readonly #task: TaskView
  readonly #deps: TaskControllerDeps
  readonly #machine: TaskMachine
  readonly #prober: TaskProber
  /** The node's overlay networks, or null if the task is on none. */
  readonly #overlays: TaskOverlays | null
  /** Aborted when the task is to stop, which ends its waits for overlay networks and responses. */
  readonly #wanted = new AbortController()
  /** Resolved when this node is no longer the home of the task's volume, which ends a drain. */
  readonly #drainSkipped = Promise.withResolvers<void>()
  #listening: Pick<TaskRecord, 'listeningPorts'> = {}
  #baseline: Pick<TaskRecord, 'baseline'> = {}
  #ports: TaskPorts
  /** The task as the catalog has it now. */
  #latest: TaskView
  #isHeldBack = false
  /** Whether this daemon has started the container. */
  #wasStarted = false
  /** Whether its container has not started, and has a `VOLUME` that its record will report. */
  #hasImageVolumes = false
  /** The monotonic time at which the task began to linger, or null. */
  #lingersSinceMs: number | null = null
  #hasLingerExpired = false
  /** Ends the pause between two checks of a container that may not be created yet. */
  #wake: (() => void) | null = null
  #isRepublishing = false
  #containerId: string | null = null
  /** Revision of the last inspection; null if it found no container. */
  #revision: string | null = null
  /** The container's main process. Null unless the last inspection found the container running. */
  #process: { readonly pid: number; readonly found: Promise<ContainerProcess | null> } | null = null
  #hasProcessExited = false
  #isAwaitingExit = false
  /** The monotonic time since which the container has been unhealthy by timeouts, or null. */
  #unhealthySinceMs: number | null = null
  #healthTimer: { readonly expired: Promise<void>; readonly cancel: () => void } | null = null
  #isListed = false
  #lastRetryReason = ''
  #record: TaskRecord | null = null
  #isRemoved = false
  #isWithdrawn = false
  #isClosed = false
  #isRefreshing = false
  #shouldRefreshAgain = false
  /** Whether a start or a stop is under way, after which the container is inspected in any case. */
  #isChanging = false
  #creation = new AbortController()
  #progressAtMs = Number.NEGATIVE_INFINITY
  readonly #timers = new Set<() => void>()

  constructor(task: TaskView, deps: TaskControllerDeps) {
    this.id = task.id
    this.#task = task
    this.#latest = task
    this.#deps = deps
    this.client = task.body.OneOff ? new OneOffClient(() => this.checkData()) : null
    this.#ports = portsOfTask(task.body)
    this.#overlays = task.body.Addresses?.length ? (deps.overlays ?? null) : null
    this.#machine = new TaskMachine({
      desired: this.#desired,
      lastState: task.state,
      targetPorts: this.#ports.targetPorts,
      hasOverlays: this.#overlays !== null,
      hasSecrets: (task.body.Spec.ContainerSpec.Secrets ?? []).length > 0,
      env: task.body.Spec.ContainerSpec.Env,
      healthCheck: task.body.Spec.ContainerSpec.Healthcheck?.Test,
      probedPorts: this.#ports.probedPorts,
      awaitedPorts: this.#ports.awaitedPorts,
      requests: this.#ports.requests,
      // The leader fails an update at its deadline. A node drain continues without the ports.
      maxAwaitMs: task.body.IsUpdate === true ? Number.POSITIVE_INFINITY : task.updateDeadlineMs,
    })
    this.#prober = new TaskProber(deps, {
      machine: this.#machine,
      wanted: this.#wanted.signal,
      isClosed: () => this.#isClosed,
      probedPorts: () => this.#ports.probedPorts,
      baselineRequest: () => this.#latest.body.BaselineRequest,
      sleep: (delayMs) => this.#sleep(delayMs),
      step: (input) => this.#step(input),
      onBaseline: (baseline) => this.#reportBaseline(baseline),
    })
  }

  get containerId(): string | null {
    return this.#containerId
  }

  get isActive(): boolean {
    return this.#machine.isActive
  }

  get mayRun(): boolean {
    return this.#machine.mayRun
  }

  get mounts(): readonly Mount[] {
    return this.#deps.mounts()
  }

  /** Whether its data keeps the container from being created or started. */
  get isWaiting(): boolean {
    return this.#isHeldBack || this.#wake !== null
  }

  /**
   * How long the task's connections may stay open once it is to stop. A label does not replace a task,
   * so a longer `mesh.drain` of its service counts too. Otherwise it would miss the next update.
   */
  get drainMs(): number {
    const { drainMs, serviceId } = this.#task
    return Math.max(drainMs ?? defaultDrainMs, this.#deps.serviceDrainMs?.(serviceId) ?? 0)
  }

  /** How long the task may take to drain and stop. */
  get stopMs(): number {
    return this.drainMs + this.#task.spec.stopGraceMs
  }

  get serviceId(): string {
    return this.#task.serviceId
  }

  /** Whether the task is in a terminal state, according to this daemon or an earlier one. */
  get hasEnded(): boolean {
    return hasEnded(this.#record?.state ?? this.#task.state)
  }

  /** Whether the container is removed and the record withdrawn. */
  get isRemoved(): boolean {
    return this.#isRemoved
  }

  /** Follows the task's object in the catalog. */
  update(task: TaskView): void {
    this.#latest = task
    this.checkData()
    this.#followBaselineRequest()
    const ports = portsOfTask(task.body)
    if (ports === this.#ports) return
    const { targetPorts, probedPorts, awaitedPorts, requests } = ports
    const isSame =
      jsonEqual([...targetPorts], [...this.#ports.targetPorts]) &&
      jsonEqual(probedPorts, this.#ports.probedPorts) &&
      jsonEqual(awaitedPorts, this.#ports.awaitedPorts) &&
      jsonEqual(requests, this.#ports.requests)
    this.#ports = ports
    if (!isSame) {
      this.#step({ kind: 'ports-changed', targetPorts, probedPorts, awaitedPorts, requests })
    }
  }

  /** Passes the desired state to the machine, as far as the task's data allows it. */
  checkData(): void {
    this.#checkHome()
    const task = this.#latest
    const hasStarted = compareTaskStates(this.#record?.state ?? task.state, 'starting') >= 0
    if (isLingering(task) && this.#lingersSinceMs === null) void this.#limitLinger()
    const desired = this.#desired
    const check = isRunnable(desired) ? this.#checkStart(hasStarted) : null
    const wasHeldBack = this.#isHeldBack
    this.#isHeldBack = false
    // Even a repeated abort builds an exception, and a node checks its ended tasks again and again.
    const isUnwanted = check === null || check.kind === 'stop'
    if (isUnwanted && !this.#wanted.signal.aborted) this.#wanted.abort()
    if (this.#wanted.signal.aborted || (wasHeldBack && check?.kind !== 'wait')) this.#wake?.()
    if (check?.kind === 'wait' && this.#wake === null) {
      this.#step({ kind: 'waiting', reason: check.reason })
    } else if (wasHeldBack && this.#wake === null) this.#step({ kind: 'waiting', reason: '' })
    const allowed = { stop: 'shutdown', wait: 'ready', ready: desired } as const
    this.#step({ kind: 'desired', desired: allowed[check?.kind ?? 'ready'] })
    this.#isHeldBack = check?.kind === 'wait'
  }

  /** A new container with a `VOLUME` of its image waits until the leader has decided whether to keep it. */
  #checkStart(hasStarted: boolean): DataCheck {
    const task = this.#latest
    const check = this.#deps.gate.checkStart(task, this.mounts, hasStarted)
    const byClient = this.client?.check(hasStarted)
    if (byClient?.kind === 'stop' || (byClient && check.kind === 'ready')) return byClient
    const isUndecided = this.#hasImageVolumes && task.body.ReportsImageVolumes === true
    return check.kind === 'ready' && isUndecided && !hasStarted
      ? { kind: 'wait', reason: '' }
      : check
  }

  /** Stops and removes the task, because it was deleted from the catalog. */
  unassign(): void {
    this.#checkHome()
    this.#wanted.abort()
    this.#step({ kind: 'unassigned' })
  }

  /** Lets the task stop without a wait for its connections. */
  skipDrain(): void {
    this.#drainSkipped.resolve()
  }

  stopWithDaemon(): void {
    this.#step({ kind: 'daemon-stopping' })
  }

  /** Takes the task out of the routes and waits for its connections, but leaves it running. */
  async withdraw(): Promise<void> {
    if (this.#overlays === null || this.#record?.serving !== true) return
    this.#isWithdrawn = true
    this.#record = { ...this.#record, draining: true }
    void this.#publish()
    await this.#drain()
  }

  /**
   * Compares the task with its entry in a listing, or with null if it has none. The first call
   * starts the task's machine. A listing can be older than the last inspection, so a difference
   * only causes a new inspection.
   */
  onListed(container: ContainerSummary | null): void {
    this.#containerId ??= container?.id ?? null
    if (!this.#isListed) {
      this.#isListed = true
      void this.#inspect('resync')
    } else if ((container?.revision ?? null) !== this.#revision) void this.refresh()
  }

  /** Follows an event of the container, unless a start or a stop has caused it. */
  onEvent(): void {
    if (!this.#isChanging) void this.refresh()
  }

  /** Inspects the container again. Calls during an inspection are merged into one more. */
  async refresh(): Promise<void> {
    if (this.#isRefreshing) {
      this.#shouldRefreshAgain = true
      return
    }
    this.#isRefreshing = true
    do {
      this.#shouldRefreshAgain = false
      await this.#inspect('inspected')
    } while (this.#shouldRefreshAgain && !this.#isClosed)
    this.#isRefreshing = false
  }

  /**
   * Inspects the container if its process is gone, in case the engine's event was lost. If a healthy
   * engine does not report the exit, as with a hung shim, the task fails without an exit code.
   */
  async refreshIfGone(): Promise<void> {
    const isGone = this.#hasProcessExited || (await this.#process?.found)?.hasExited() === true
    if (!isGone || this.#isAwaitingExit || !this.isActive || this.hasEnded) return
    this.#isAwaitingExit = true
    void this.refresh()
    // Steps are counted, so that a pause of this process does not use up the engine's time.
    for (let second = 1; second <= maxExitDelaySeconds; second++) {
      await this.#sleep(1000)
      await this.checkProcess()
      if (!this.#hasProcessExited || !this.#deps.monitor.isReady) break
      if (second === maxExitDelaySeconds) this.#step({ kind: 'exit-unreported' })
    }
    this.#isAwaitingExit = false
  }

  /** Takes the task out of service if its process has ended. It needs no engine. */
  async checkProcess(): Promise<void> {
    const watched = this.#process
    const hasExited = (await watched?.found)?.hasExited()
    if (hasExited !== true || watched !== this.#process) return
    this.#process = null
    this.#hasProcessExited = true
    // In a stop, the process always ends before the engine answers.
    const level = this.#isChanging ? 'debug' : 'warn'
    this.#deps.log[level](
      { task: this.id },
      'task process ended, and the engine has not reported it',
    )
    this.#step({ kind: 'process-exited' })
  }

  /** Stops controlling the task, and leaves its container as it is. */
  close(): void {
    this.#isClosed = true
    this.#wanted.abort()
    this.#creation.abort()
    for (const cancel of this.#timers) cancel()
    this.#timers.clear()
  }

  /** The desired state for the machine. A lingering task goes on running. */
  get #desired(): DesiredState {
    const task = this.#latest
    return isLingering(task) && !this.#hasLingerExpired ? 'running' : task.desired
  }

  /** Ends the lingering if the leader does not, for example without a quorum. */
  async #limitLinger(): Promise<void> {
    this.#lingersSinceMs = this.#deps.clock.monotonicMs()
    await this.#sleep(maxLingerMs)
    this.#hasLingerExpired = true
    this.checkData()
  }

  /** What is left of `drainMs`. A lingering task has left the routes, so that time counts. */
  get #remainingDrainMs(): number {
    const { drainMs } = this
    if (this.#lingersSinceMs === null) return drainMs
    const lingeredMs = Math.round(this.#deps.clock.monotonicMs() - this.#lingersSinceMs)
    return Math.max(drainMs - lingeredMs, Math.min(drainMs, minDrainAfterLingerMs))
  }

  /**
   * Lets a task on a former home stop without a drain, because each write that it confirms is lost. A
   * planned move still drains, because it changes the home only after the task has ended.
   */
  #checkHome(): void {
    if (this.#deps.gate.isOnFormerHome(this.#latest)) this.skipDrain()
  }

  #step(input: TaskInput): void {
    if (this.#isClosed) return
    const effects = this.#machine.step(input, this.#deps.clock.monotonicMs())
    for (const effect of effects) this.#perform(effect)
    // Without a record, the leader would wait for this end for ever, and start no successor.
    const isUnrecorded = this.#record === null && this.#task.hasEnded && !this.#latest.hasEnded
    if (isUnrecorded && !this.mayRun && !this.#isRemoved) this.#step({ kind: 'end-unrecorded' })
    this.#deps.onStep(this)
  }

  #perform(effect: TaskEffect): void {
    switch (effect.kind) {
      case 'report':
        return this.#report(effect.report)
      case 'withdraw':
        this.#isRemoved = true
        return void this.#deps.publish(this.#key, null)
      case 'create':
        return void this.#create()
      case 'cancel-create':
        return this.#creation.abort()
      case 'retry-create':
        return void this.#retryCreate(effect.delayMs)
      case 'start':
        return void this.#start(effect.containerId)
      case 'probe-ports':
        return void this.#prober.probePorts()
      case 'drain':
        return void this.#drain()
      case 'stop':
        return void this.#stop(effect.containerId)
      case 'remove':
        return void this.#remove(effect.containerId)
      default:
        return unreachable(effect)
    }
  }

  get #hasFiles(): boolean {
    return referencesOf(this.#task.spec.settings).length > 0
  }

  get #key(): RecordKey {
    return `task/${this.id}`
  }

  #report(report: TaskReport): void {
    const isNewState = report.state !== this.#record?.state
    const at = isNewState ? formatRfc3339(this.#deps.clock.nowMs()) : (this.#record?.at ?? '')
    const { serviceId, generation } = this.#task
    const draining = report.draining || this.#isWithdrawn
    const samples = { ...this.#listening, ...this.#baseline }
    this.#record = { service: serviceId, generation, at, ...report, draining, ...samples }
    void this.#publish()
    this.#followBaselineRequest()
    const { state, err } = report
    if (!isNewState) return
    if (state === 'ready' && this.client) {
      void this.#sleep(maxClientWaitMs).then(() => this.client?.expire())
    }
    if (this.hasEnded && !this.#wasStarted) this.client?.cancel()
    if (state === 'running' && this.#overlays !== null) void this.#watchListening()
    // A prune may remove the container long before its task leaves the history.
    if (this.hasEnded) void this.#keepLog()
    if (this.hasEnded && this.#hasFiles) this.#deps.deleteFiles()
    this.#deps.log.info({ task: this.id, state, ...(err && { err }) }, 'task state changed')
  }

  /**
   * Gossips the task's record. A record that is too large fails the task. If the record store is
   * full, publishing is retried.
   */
  async #publish(): Promise<void> {
    const refusal = this.#deps.publish(this.#key, this.#record as unknown as Json)
    if (refusal === null || this.#isRepublishing) return
    this.#isRepublishing = true
    await this.#sleep(refusal === 'full' ? retryMs : 0)
    this.#isRepublishing = false
    if (refusal !== 'full') this.#step({ kind: 'record-too-large' })
    else if (!this.#isRemoved) void this.#publish()
  }

  async #create(): Promise<void> {
    this.#creation = new AbortController()
    const { signal } = this.#creation
    if (this.#latest.body.KeptVolumes?.length && !(await this.#waitForData(signal))) {
      return this.#onCreateFailed({ why: 'the task was stopped' }, false)
    }
    const prepared = this.#overlays === null ? noOverlays : await this.#prepare(this.#overlays)
    if (prepared.kind === 'failed') {
      return this.#onCreateFailed({ ...prepared, why: prepared.reason }, false)
    }
    const built = this.#deps.request(prepared.overlays)
    if (built.kind === 'malformed') {
      return this.#onCreateFailed({ ...built, why: built.problem }, false)
    }
    const observer = { signal, onProgress: (text: string) => this.#onProgress(text) }
    const result = await this.#deps.monitor.call(async (engine) => {
      const request = this.#hasFiles ? await this.#deps.deliverFiles(built.request) : built.request
      return engine.create(request, observer)
    })
    if (result.kind === 'no-response') return this.#retry(result.reason)
    if (result.kind === 'failed') {
      return this.#onCreateFailed(causeOf(result.error), result.isRetryable)
    }
    this.#containerId = result.value.id
    await this.#inspect('created')
  }

  /**
   * Waits until the task's volumes allow its container to be created. Returns false if the task is
   * to stop.
   */
  async #waitForData(signal: AbortSignal): Promise<boolean> {
    while (!signal.aborted) {
      const before = this.#deps.gate.checkStart(this.#latest, this.mounts, false).kind
      const check = await this.#deps.gate.checkCreate(this.#latest, this.mounts)
      this.#step({ kind: 'waiting', reason: check.kind === 'wait' ? check.reason : '' })
      if (check.kind === 'ready') return !signal.aborted
      const pause = this.#timer(retryMs)
      const { promise: woken, resolve } = Promise.withResolvers<void>()
      this.#wake = resolve
      if (before !== this.#deps.gate.checkStart(this.#latest, this.mounts, false).kind) resolve()
      await Promise.race([pause.expired, woken])
      pause.cancel()
      this.#wake = null
    }
    return false
  }

  /**
   * Waits until the task's overlay networks are usable. It never resolves once the controller is
   * closed, which halts the effect.
   */
  async #prepare(overlays: TaskOverlays): Promise<OverlaysResult> {
    const result = await overlays.prepare(this.#task, this.#wanted.signal)
    if (this.#isClosed) await this.#sleep(0)
    return result
  }

  #onCreateFailed(cause: Cause, isRetryable: boolean): void {
    const reason = formatTaskError({
      ...cause,
      why: `${cause.why} (on node ${this.#deps.nodeName})`,
    })
    this.#step({ kind: 'create-failed', reason, isRetryable })
  }

  async #retryCreate(delayMs: number): Promise<void> {
    await this.#sleep(delayMs)
    this.#step({ kind: 'retry-due' })
  }

  #onProgress(text: string): void {
    const nowMs = this.#deps.clock.monotonicMs()
    if (nowMs - this.#progressAtMs < progressPeriodMs) return
    this.#progressAtMs = nowMs
    this.#step({ kind: 'progress', text })
  }

  async #start(containerId: string, attempt = 1): Promise<void> {
    if (this.#overlays !== null) {
      await this.#overlays.waitForAdmission(this.#task, this.#wanted.signal)
      // The networks may have been pruned since the container was created.
      const prepared = await this.#prepare(this.#overlays)
      if (prepared.kind === 'failed') return this.#step({ ...prepared, kind: 'start-failed' })
      if (this.#wanted.signal.aborted) return this.#step({ kind: 'start-cancelled' })
    }

    if (this.#latest.body.KeptVolumes?.length) {
      // A volume that was deleted during the image pull has been created again, without its data.
      const check = await this.#deps.gate.checkCreate(this.#latest, this.mounts)
      const reason = check.kind === 'wait' ? check.reason : ''
      if (this.#wanted.signal.aborted) return this.#step({ kind: 'start-cancelled' })
      this.#step({ kind: 'waiting', reason })
      if (check.kind !== 'ready') {
        await this.#sleep(retryMs)
        if (await this.#isRemovedOutside(containerId)) return this.#step({ kind: 'pruned' })
        return this.#inspect('resync')
      }
    }

    const slow = this.#timer(slowStartMs)
    void slow.expired.then(() => this.#step({ kind: 'start-slow' }))
    const result = await this.#deps.monitor.call(async (engine) => {
      // A reboot since the container was created has emptied the tmpfs.
      const built = this.#hasFiles ? this.#deps.request([]) : null
      if (built?.kind === 'request') await this.#deps.deliverFiles(built.request)
      this.#isChanging = true
      await engine.start(containerId)
      this.#wasStarted = true
    })
    this.#isChanging = false
    slow.cancel()
    if (result.kind === 'no-response') return this.#retry(result.reason)
    if (result.kind === 'failed') {
      return this.#onStartFailed(containerId, formatTaskError(causeOf(result.error)), attempt)
    }

    if (this.#overlays !== null) await this.#waitForListening(this.#overlays, containerId)
    await this.#inspect('started')
  }

  /**
   * Handles a failed start, and tries again if a prune was the cause. `docker system prune` removes
   * a container that has not started, and a network without endpoints.
   */
  async #onStartFailed(containerId: string, reason: string, attempt: number): Promise<void> {
    if (await this.#isRemovedOutside(containerId)) return this.#step({ kind: 'pruned' })
    const isNetworkGone = /\bnetwork \S+ not found/.test(reason) && !this.#wanted.signal.aborted
    if (isNetworkGone && attempt < maxStartAttempts) return this.#start(containerId, attempt + 1)
    this.#step({ kind: 'start-failed', reason })
  }

  async #isRemovedOutside(containerId: string): Promise<boolean> {
    const result = await this.#deps.monitor.call((engine) => engine.inspect(containerId))
    return result.kind === 'done' && result.value === null
  }

  /**
   * Waits until a started task without a health check listens on its ports. Only its sockets show
   * whether such a task can take its share of a VIP.
   */
  async #waitForListening(overlays: TaskOverlays, containerId: string): Promise<void> {
    const result = await this.#deps.monitor.call((engine) => engine.inspect(containerId))
    const container = result.kind === 'done' ? result.value : null
    if (container?.running !== true || container.health !== 'none') return
    this.#step({ kind: 'awaiting-sockets', container })
    await overlays.waitForPorts(this.#task, container.pid, this.#wanted.signal)
  }

  async #watchListening(): Promise<void> {
    if (this.#task.spec.restart.condition === 'on-failure') await this.#awaitFirstPort()
    for (const pauseMs of portSamplePausesMs) {
      await this.#sleep(pauseMs)
      if (this.#record?.state !== 'running') return
      await this.#sampleListening()
    }
  }

  /** Samples each second, because a service without `restart` returns from an early crash only if it was seen to listen. */
  async #awaitFirstPort(): Promise<void> {
    for (let sample = 0; sample < maxFirstPortSamples; sample++) {
      await this.#sampleListening()
      if (this.#listening.listeningPorts || this.#record?.state !== 'running') return
      await this.#sleep(1000)
    }
  }

  async #sampleListening(): Promise<void> {
    const ports = await this.#overlays?.listeningPorts(this.#task, this.#record?.pid ?? 0)
    // A task that got its stop signal may have closed its ports already.
    if (!ports || this.#record?.state !== 'running' || this.#isClosed) return
    if (ports.length === 0 && this.#record.draining) return
    const listeningPorts = formatPortList(ports.slice(0, maxListeningPorts))
    if (listeningPorts === this.#listening.listeningPorts) return
    this.#listening = { listeningPorts }
    this.#record = { ...this.#record, listeningPorts }
    await this.#publish()
  }

  /** A new daemon answers a `BaselineRequest` only once it knows the task's address. */
  #followBaselineRequest(): void {
    if (this.#record !== null) this.#prober.followBaselineRequest(this.#record)
  }

  #reportBaseline(baseline: BaselineAnswer): void {
    this.#baseline = { baseline }
    this.#record &&= { ...this.#record, baseline }
    void this.#publish()
  }

  /**
   * Waits until the task's connections have ended, and then tells the machine. The ingress enforces
   * the drain deadline. If it does not respond, the task stops undrained.
   */
  async #drain(): Promise<void> {
    const deadlineMs = this.#remainingDrainMs
    const timeout = this.#timer(deadlineMs + drainMarginMs)
    try {
      const drains = Promise.all([
        this.#machine.hasPorts ? this.#deps.drain(this.id, deadlineMs) : null,
        this.#overlays?.drain(this.#task, this.#record?.pid ?? 0, deadlineMs),
        this.#sampleListening(),
      ])
      await Promise.race([drains, timeout.expired, this.#drainSkipped.promise])
    } catch (error) {
      this.#deps.log.warn({ task: this.id, error }, 'drain failed, stopping the task anyway')
    }
    timeout.cancel()
    this.#step({ kind: 'drained' })
  }

  async #stop(containerId: string): Promise<void> {
    const { stopSignal: signal, stopGraceMs: graceMs } = this.#task.spec
    this.#isChanging = true
    const result = await this.#deps.monitor.call((engine) =>
      engine.stop(containerId, { signal, graceMs }),
    )
    // The events of the exit can arrive after the response.
    if (result.kind === 'done') await this.#inspect('stopped')
    this.#isChanging = false
    if (result.kind !== 'done') await this.#retry(result.reason)
  }

  async #keepLog(): Promise<void> {
    if (this.#containerId === null || this.client) return
    const { id: taskId, serviceId, slot, specVersion, body } = this.#task
    const state = this.#record?.state ?? this.#latest.state
    const hasFailed = state === 'failed' || (state === 'complete' && !body.JobIteration)
    // After a restart of the daemon, only the catalog knows when the task ended.
    const storedMs = this.#latest.hasEnded ? parseRfc3339(this.#latest.body.Status.Timestamp) : null
    const endedAtMs = storedMs ?? this.#deps.clock.nowMs()
    await this.#deps.keepLog?.({ taskId, serviceId, slot, specVersion, endedAtMs, hasFailed })
  }

  async #remove(containerId: string): Promise<void> {
    await this.#keepLog()
    const result = await this.#deps.monitor.call((engine) => engine.remove(containerId))
    if (result.kind === 'done') this.#step({ kind: 'removed' })
    else await this.#retry(result.reason)
  }

  /**
   * Inspects the container after a delay. The machine then repeats the effect if it is still due.
   */
  async #retry(reason: string): Promise<void> {
    await this.#backOff(reason)
    await this.#inspect('resync')
  }

  /** Inspects the container until the engine responds, and passes the result to the machine. */
  async #inspect(kind: 'resync' | 'inspected' | 'created' | 'started' | 'stopped'): Promise<void> {
    const id = this.#containerId
    let container: ContainerState | null = null
    if (id !== null) {
      const request = () => this.#deps.monitor.call((engine) => engine.inspect(id))
      let result = await request()
      while (result.kind !== 'done') {
        await this.#backOff(result.reason)
        result = await request()
      }
      container = result.value
    }
    if (container?.health !== 'unhealthy') this.#unhealthySinceMs = null
    else if (await this.#isHealthUnknown(container)) {
      // The machine keeps a running task in this state, and does not let a new task serve.
      container = { ...container, health: 'starting' }
    }

    // The container has been created again since, and this result is about the former one.
    if (kind === 'inspected' && id !== this.#containerId) return
    // The replacement should not be scheduled on an engine that is shutting down.
    if (container?.isInterrupted === true) this.#deps.monitor.checkNow()
    this.#revision = container?.revision ?? null
    this.#trackProcess(container)
    this.#deps.onInspected(container, this.#record?.draining === true)
    const reported = container?.imageVolumes?.filter((it) => imageVolumePattern.test(it)) ?? []
    this.#hasImageVolumes = reported.length > 0 && container?.started === false
    if (this.#hasImageVolumes) this.checkData()
    this.#step({ kind, container })
  }

  /**
   * Whether an unhealthy container may owe that to a stall of the engine, which makes the health checks of all
   * tasks time out. If so, it is inspected again later, because further failed checks cause no event.
   */
  async #isHealthUnknown({ running, timedOutCheckAtMs }: ContainerState): Promise<boolean> {
    const { clock, monitor, log } = this.#deps
    if (!running || timedOutCheckAtMs === undefined) return false
    const isFirst = this.#unhealthySinceMs === null
    this.#unhealthySinceMs ??= clock.monotonicMs()
    if (clock.monotonicMs() - this.#unhealthySinceMs >= maxUnknownHealthMs) return false
    if (!(await monitor.hasStalledSince(timedOutCheckAtMs))) return false

    if (isFirst) log.warn({ task: this.id }, 'health check timed out while the engine was stalled')
    this.#healthTimer?.cancel()
    this.#healthTimer = this.#timer(healthRecheckMs)
    void this.#healthTimer.expired.then(() => this.refresh())
    return true
  }

  /**
   * Remembers the main process of a running container. It is identified now, because its pid may be
   * reused by the time it is checked.
   */
  #trackProcess(container: ContainerState | null): void {
    const { findProcess } = this.#deps
    if (container?.running !== true || findProcess === undefined) this.#process = null
    else if (container.pid !== this.#process?.pid) {
      this.#process = { pid: container.pid, found: findProcess(container.pid, container.id) }
    }
  }

  /** Waits before a request is repeated, and then for as long as the whole engine is down. */
  async #backOff(reason: string): Promise<void> {
    const { monitor, log } = this.#deps
    await this.#sleep(retryMs)
    if (monitor.isReady && reason !== this.#lastRetryReason) {
      log.warn({ task: this.id, reason }, 'engine request for a task failed, retrying')
      this.#lastRetryReason = reason
    }
    while (!monitor.isReady) await this.#sleep(retryMs)
  }

  #sleep(delayMs: number): Promise<void> {
    return this.#timer(delayMs).expired
  }

  /**
   * Starts a timer that can be awaited and cancelled. Once the controller is closed its timers
   * never expire, which halts the waiting effects.
   */
  #timer(delayMs: number): { readonly expired: Promise<void>; readonly cancel: () => void } {
    const { promise: expired, resolve } = Promise.withResolvers<void>()
    if (this.#isClosed) return { expired, cancel: () => {} }
    const stop = this.#deps.clock.after(delayMs, () => {
      this.#timers.delete(cancel)
      resolve()
    })
    const cancel = (): void => {
      this.#timers.delete(cancel)
      stop()
    }
    this.#timers.add(cancel)
    return { expired, cancel }
  }
}
