import { unreachable } from '../../mesh/base/assert.ts'
import type { DesiredState, TaskState } from '../model/docker.ts'
import { jsonEqual } from '../model/json-equal.ts'
import { packTargets } from '../model/task-ports.ts'
import { compareTaskStates, hasEnded, isRunnable } from '../model/task.ts'
import { createRetryDelayMs } from './create-retries.ts'
import {
  disconnected,
  type TaskResult,
  endingOf,
  failed,
  rejected,
  shutdown,
  unhealthy,
  vanished,
} from './exit-status.ts'
import type { Phase } from './phase.ts'
import { PortReadiness } from './port-readiness.ts'
import type { TaskEffect, TaskInput, TaskReport } from './task-io.ts'
import type { ContainerStatus } from '../model/container-status.ts'

export interface TaskMachineOptions {
  readonly desired: DesiredState
  /** What the catalog says of it: what happened before this daemon started. */
  readonly lastState: TaskState
  /** The ingress dials it, so it is drained before it stops. */
  readonly hasPorts: boolean
  /** Its TCP target ports. Each gets traffic once it has accepted a connection. */
  readonly probedPorts: readonly number[]
  /** Those that its predecessor served: it is not `running` before all of them accept. */
  readonly awaitedPorts: readonly number[]
  /** After this time it is `running` although `awaitedPorts` are closed; may be infinite. */
  readonly maxAwaitMs: number
}

const pausedMessage = 'paused by hand'
const slowStartMessage = 'the engine is still starting the container; a volume may be slow to mount'

/** After this time a task is `running` although its ports are closed, unless it awaits some. */
const settlingLimitMs = 30_000
/** A starting task reports its closed ports after this time; a running one does so at once. */
const portWarningAfterMs = 5_000
/** Bounds the size of a record. The leader takes the remaining ones from the task's spec. */
const maxReportedHostPorts = 64

/**
 * One task's life on its node. It is created once, started once and never starts again; what it was
 * before is found in its container, which a new daemon adopts.
 */
export class TaskMachine {
  readonly #options: TaskMachineOptions
  readonly #ports: PortReadiness
  /** When this daemon first saw the container running. */
  #startedAtMs = 0
  #isSlowToListen = false
  #isRecordTooLarge = false
  #desired: DesiredState
  #isForgotten = false
  #isLeaving = false
  #phase: Phase = { kind: 'unknown' }
  #container: ContainerStatus | null = null
  #createFailures = 0
  #state: TaskState
  #message = ''
  #err = ''
  /** Why it is being stopped; null when nothing but its own end is to be told. */
  #ending: TaskResult | null = null
  #told: TaskReport | null = null

  constructor(options: TaskMachineOptions) {
    this.#options = options
    this.#ports = new PortReadiness(options.probedPorts, options.awaitedPorts)
    this.#desired = options.desired
    this.#state = options.lastState
  }

  /** A container of it runs or may run. */
  get isActive(): boolean {
    const { kind } = this.#phase
    return !['unknown', 'backing-off', 'created', 'over', 'gone'].includes(kind)
  }

  /** It has closed ports to probe. With a health check, probing begins when it is healthy. */
  get isProbed(): boolean {
    return this.#isUp && this.#isHealthy && this.#ports.hasPortToProbe
  }

  /** The next ports to probe, each with its `host:port`, or undefined if it has no address. */
  get probeTargets(): readonly (readonly [port: number, address: string | undefined])[] {
    return this.#ports.batch.map((port) => [port, this.#container?.targets[port]])
  }

  /** How long to wait before the next probes. */
  probePauseMs(nowMs: number): number {
    return this.#ports.pauseMs(nowMs - this.#startedAtMs)
  }

  step(input: TaskInput, nowMs: number): TaskEffect[] {
    switch (input.kind) {
      case 'desired':
        this.#desired = input.desired
        return this.#pursue()
      case 'forgotten':
        this.#isForgotten = true
        return this.#pursue()
      case 'daemon-stops':
        this.#isLeaving = true
        return this.#pursue()
      case 'engine-read':
        return this.#read(input.container, nowMs)
      case 'container-seen':
        return this.#see(input.container, nowMs)
      case 'created':
        return this.#phase.kind === 'creating' ? this.#created(input.container) : []
      case 'progress':
        return this.#phase.kind === 'creating' ? this.#tell('preparing', input.text) : []
      case 'create-failed':
        return this.#phase.kind === 'creating' ? this.#createFailed(input) : []
      case 'retry-due':
        return this.#phase.kind === 'backing-off' ? this.#create() : []
      case 'started':
        return this.#phase.kind === 'starting' ? this.#started(input.container, nowMs) : []
      case 'start-slow':
        return this.#phase.kind === 'starting' ? this.#tell('starting', slowStartMessage) : []
      case 'start-failed':
        return this.#phase.kind === 'starting' ? this.#over(failed(input.because)) : []
      case 'probed':
        if (!this.isProbed) return []
        this.#ports.record(input.accepted, input.refused)
        return this.#judgePorts(nowMs)
      case 'ports-changed':
        this.#ports.retain(input.probedPorts, input.awaitedPorts)
        return this.#isUp && this.#isHealthy ? this.#judgePorts(nowMs) : []
      case 'record-too-large':
        return this.#recordTooLarge()
      case 'drained':
        return this.#phase.kind === 'draining' ? this.#stop() : []
      case 'stopped':
        return this.#phase.kind === 'stopping' ? this.#stopped(input.container) : []
      case 'removed':
        return this.#phase.kind === 'removing' ? this.#gone() : []
      default:
        return unreachable(input)
    }
  }

  get #isUp(): boolean {
    return this.#phase.kind === 'settling' || this.#phase.kind === 'running'
  }

  /** Also true without a health check. */
  get #isHealthy(): boolean {
    return this.#container?.health === 'none' || this.#container?.health === 'healthy'
  }

  /** A starting task already serves the ports that are open. */
  get #isServing(): boolean {
    const { kind } = this.#phase
    return kind === 'running' || (kind === 'settling' && this.#ports.hasOpenPort)
  }

  /** Somebody wants it to be over. */
  get #mustEnd(): boolean {
    return this.#isForgotten || this.#isLeaving || !isRunnable(this.#desired)
  }

  /** Takes the next step towards what is wanted, where no answer is awaited. */
  #pursue(): TaskEffect[] {
    switch (this.#phase.kind) {
      case 'created':
        if (this.#mustEnd) return this.#isLeaving ? [] : this.#over(shutdown)
        return this.#desired === 'running' ? this.#start() : []
      case 'settling':
      case 'running':
        return this.#mustEnd ? this.#end(this.#wantedEnding()) : []
      case 'over':
        return this.#isForgotten ? this.#cleanUp() : []
      case 'creating':
        return this.#mustEnd ? [{ kind: 'abandon-create' }] : []
      case 'backing-off':
        return this.#mustEnd ? this.#over(this.#wantedEnding()) : []
      case 'unknown':
      case 'starting':
      case 'draining':
      case 'stopping':
      case 'removing':
      case 'gone':
        return []
      default:
        return unreachable(this.#phase)
    }
  }

  /** A daemon that leaves does so although the task is wanted: it must be replaced elsewhere. */
  #wantedEnding(): TaskResult {
    const isWantedElsewhere = this.#isLeaving && !this.#isForgotten && isRunnable(this.#desired)
    return isWantedElsewhere ? failed('the daemon of its node was stopped') : shutdown
  }

  /** What was under way when the engine was lost is done again, unless it turns out to be done. */
  #read(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    switch (this.#phase.kind) {
      case 'unknown':
        return this.#adopt(container, nowMs)
      case 'creating':
        return container === null ? [{ kind: 'create' }] : this.#created(container)
      case 'starting':
        if (container === null || container.started) return this.#started(container, nowMs)
        return [{ kind: 'start', containerId: container.id }]
      case 'stopping':
        if (container?.running !== true) return this.#stopped(container)
        return [{ kind: 'stop', containerId: container.id }]
      case 'removing':
        this.#container = container
        return this.#cleanUp()
      case 'backing-off':
        return container === null ? [] : this.#created(container)
      case 'settling':
      case 'created':
      case 'running':
      case 'draining':
      case 'over':
      case 'gone':
        return this.#see(container, nowMs)
      default:
        return unreachable(this.#phase)
    }
  }

  #see(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    switch (this.#phase.kind) {
      case 'created':
        // `docker container prune` removes containers that wait to start. The task has not failed.
        if (container === null) return this.#recreate()
        return container.started ? this.#started(container, nowMs) : []
      case 'settling':
      case 'running':
      case 'draining':
        return this.#watch(container)
      case 'over':
        return this.#seeEnded(container)
      case 'unknown':
      case 'creating':
      case 'backing-off':
      case 'starting':
      case 'stopping':
      case 'removing':
      case 'gone':
        return []
      default:
        return unreachable(this.#phase)
    }
  }

  #adopt(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    const { lastState } = this.#options
    this.#container = container
    if (hasEnded(lastState)) return this.#adoptEnded(container)
    if (container === null) return this.#beginOrMiss()
    if (!container.started) return this.#created(container)
    // It served before we came: nobody may see it leave the routes because its daemon was replaced.
    const isIntact = container.health !== 'unhealthy' && container.isDisconnected !== true
    if (container.running && isIntact && lastState === 'running') {
      return this.#adoptRunning(nowMs)
    }
    return this.#started(container, nowMs)
  }

  /** The former daemon's record stays in force until the first probes show which ports are open. */
  #adoptRunning(nowMs: number): TaskEffect[] {
    this.#startedAtMs = nowMs
    this.#phase = { kind: 'running' }
    this.#message = 'started'
    if (this.#mustEnd) return this.#pursue()
    return this.isProbed ? [{ kind: 'probe-ports' }] : this.#runs()
  }

  #adoptEnded(container: ContainerStatus | null): TaskEffect[] {
    this.#phase = { kind: 'over' }
    return this.#seeEnded(container)
  }

  /** What has ended stays so, whoever starts its container once more. */
  #seeEnded(container: ContainerStatus | null): TaskEffect[] {
    this.#container = container
    if (container?.running !== true) return this.#pursue()
    this.#phase = { kind: 'stopping' }
    return [{ kind: 'stop', containerId: container.id }]
  }

  /** There is no container: the task is new, or its container went away while nobody looked. */
  #beginOrMiss(): TaskEffect[] {
    if (this.#mustEnd) return this.#over(this.#wantedEnding())
    if (compareTaskStates(this.#options.lastState, 'starting') >= 0) return this.#vanished()
    return [...this.#tell('accepted', 'accepted'), ...this.#create()]
  }

  #create(): TaskEffect[] {
    this.#phase = { kind: 'creating' }
    return [...this.#tell('preparing', 'preparing'), { kind: 'create' }]
  }

  #recreate(): TaskEffect[] {
    this.#container = null
    if (this.#mustEnd) return this.#over(this.#wantedEnding())
    this.#phase = { kind: 'creating' }
    return [{ kind: 'create' }]
  }

  #createFailed({ because, mayPass }: { because: string; mayPass: boolean }): TaskEffect[] {
    const delayMs = mayPass && !this.#mustEnd ? createRetryDelayMs(++this.#createFailures) : null
    if (delayMs === null) return this.#over(rejected(because))
    this.#phase = { kind: 'backing-off' }
    this.#err = rejected(because).err
    const told = this.#tell('preparing', `tries again in ${delayMs / 1000} s`)
    return [...told, { kind: 'retry-create', delayMs }]
  }

  #created(container: ContainerStatus | null): TaskEffect[] {
    if (container === null) return this.#vanished()
    this.#container = container
    this.#err = ''
    this.#phase = { kind: 'created' }
    return [...this.#tell('ready', 'prepared'), ...this.#pursue()]
  }

  #start(): TaskEffect[] {
    if (this.#container === null) return this.#vanished()
    this.#phase = { kind: 'starting' }
    const { id } = this.#container
    return [...this.#tell('starting', 'starting'), { kind: 'start', containerId: id }]
  }

  #started(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    if (container === null) return this.#vanished()
    this.#phase = { kind: 'settling' }
    this.#startedAtMs = nowMs
    const starts = container.running ? this.#tell('starting', 'starting') : []
    return [...starts, ...this.#watch(container)]
  }

  /** It runs, as far as the engine can tell; does it work? */
  #settle(): TaskEffect[] {
    if (this.#mustEnd) return this.#pursue()
    if (!this.#isHealthy) return []
    return this.isProbed ? [{ kind: 'probe-ports' }] : this.#runs()
  }

  /** Of a container that was started. */
  #watch(container: ContainerStatus | null): TaskEffect[] {
    if (container === null) return this.#vanished()
    const isOtherRun = isAnotherStart(this.#container, container)
    this.#container = container
    if (!container.running) return this.#over(this.#ending ?? this.#ownEnding(container))
    if (this.#phase.kind === 'draining') return []
    if (isOtherRun) return this.#end(failed('its container was restarted by hand'))
    if (container.isDisconnected === true) return this.#end(disconnected)
    if (container.health === 'unhealthy') return this.#end(unhealthy(container))
    return this.#phase.kind === 'settling' ? this.#settle() : this.#runs()
  }

  #ownEnding(container: ContainerStatus): TaskResult {
    return this.#mustEnd ? this.#wantedEnding() : endingOf(container)
  }

  /** Reports the state of the ports, and moves a starting task to `running` if they allow it. */
  #judgePorts(nowMs: number): TaskEffect[] {
    const ageMs = nowMs - this.#startedAtMs
    if (this.#phase.kind === 'running' && ageMs >= settlingLimitMs) this.#ports.stopProbingRanges()
    if (this.#phase.kind === 'running' || this.#isReady(ageMs)) return this.#runs()
    this.#isSlowToListen = ageMs >= portWarningAfterMs
    return this.#tell('starting', 'starting')
  }

  #isReady(ageMs: number): boolean {
    const ports = this.#ports
    if (ports.isAwaiting) return ageMs >= this.#options.maxAwaitMs
    if (ports.hasOpenPort || !ports.hasClosedPort) return true
    return this.#container?.health === 'healthy' || ageMs >= settlingLimitMs
  }

  #runs(): TaskEffect[] {
    this.#phase = { kind: 'running' }
    return this.#tell('running', this.#container?.paused === true ? pausedMessage : 'started')
  }

  /** From here on its reports leave out the ports, so that the failure itself can be published. */
  #recordTooLarge(): TaskEffect[] {
    if (this.#isRecordTooLarge) return []
    this.#isRecordTooLarge = true
    const reason = 'its ports do not fit into a task record: publish ranges of consecutive ports'
    return this.#isUp ? this.#end(failed(reason)) : this.#tell(this.#state, this.#message)
  }

  /** Gives up a container that runs: it leaves the routes first, if it was ever in them. */
  #end(ending: TaskResult): TaskEffect[] {
    this.#ending = ending
    if (!this.#isServing || !this.#options.hasPorts) return this.#stop()
    this.#phase = { kind: 'draining' }
    return [...this.#tell(this.#state, this.#message), { kind: 'drain' }]
  }

  #stop(): TaskEffect[] {
    if (this.#container === null) return this.#vanished()
    this.#phase = { kind: 'stopping' }
    const { id } = this.#container
    return [...this.#tell(this.#state, this.#message), { kind: 'stop', containerId: id }]
  }

  #stopped(container: ContainerStatus | null): TaskEffect[] {
    this.#container = container
    return this.#over(this.#ending)
  }

  #vanished(): TaskEffect[] {
    const ending = this.#mustEnd ? this.#wantedEnding() : vanished
    this.#container = null
    return this.#over(this.#ending ?? ending)
  }

  /** With null it had ended before, and what was told of that stands. */
  #over(ending: TaskResult | null): TaskEffect[] {
    this.#phase = { kind: 'over' }
    const isRefusedAnyway = ending?.state === 'rejected' && this.#mustEnd
    const told = isRefusedAnyway ? shutdown : ending
    this.#err = told?.err ?? ''
    const effects = told === null ? [] : this.#tell(told.state, told.message)
    return [...effects, ...this.#pursue()]
  }

  #cleanUp(): TaskEffect[] {
    if (this.#container === null) return this.#gone()
    this.#phase = { kind: 'removing' }
    return [{ kind: 'remove', containerId: this.#container.id }]
  }

  #gone(): TaskEffect[] {
    this.#phase = { kind: 'gone' }
    return [{ kind: 'forget' }]
  }

  get #portWarning(): string {
    const { kind } = this.#phase
    const isDue = kind === 'running' || (kind === 'settling' && this.#isSlowToListen)
    return isDue ? this.#ports.warning : ''
  }

  get #reportedPorts(): Pick<TaskReport, 'targets' | 'closedPorts' | 'hostPorts'> {
    if (this.#isRecordTooLarge || this.#container === null) return { targets: {} }
    const { targets, hostPorts } = this.#container
    return {
      targets: packTargets(targets),
      ...(this.#ports.hasClosedPort && { closedPorts: this.#ports.closedPorts }),
      ...(hostPorts !== undefined && { hostPorts: hostPorts.slice(0, maxReportedHostPorts) }),
    }
  }

  #tell(state: TaskState, message: string): TaskEffect[] {
    this.#state = state
    if (message !== pausedMessage) this.#message = message
    const container = this.#container
    const report: TaskReport = {
      state,
      message,
      err: this.#err || this.#portWarning,
      containerId: container?.id ?? this.#told?.containerId ?? '',
      exitCode: container?.exitCode ?? null,
      pid: container?.pid ?? 0,
      serving: this.#isServing && container?.paused !== true,
      draining: this.#phase.kind === 'draining' || this.#phase.kind === 'stopping',
      ...this.#reportedPorts,
    }
    if (this.#told !== null && jsonEqual(this.#told, report)) return []
    this.#told = report
    return [{ kind: 'report', report }]
  }
}

/** Somebody stopped and started it so quickly that nobody saw its end. */
function isAnotherStart(before: ContainerStatus | null, now: ContainerStatus): boolean {
  if (before?.startedAt === undefined || now.startedAt === undefined) return false
  return before.startedAt !== now.startedAt
}
