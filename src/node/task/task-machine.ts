import { unreachable } from '#mesh/base/assert.ts'
import { backoffMs } from '#mesh/base/backoff.ts'
import type { ContainerStatus } from '#model/container-status.ts'
import { imageVolumePattern, maxImageVolumes } from '#model/container-status.ts'
import type { DesiredState, ProbeRequest, TaskState } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { maxRefusalBeforeUndoMs, maxRefusalMs } from '#model/observed.ts'
import { packTargets, targetAt } from '#model/task-ports.ts'
import { compareTaskStates, hasEnded, isRunnable } from '#model/task.ts'
import { PortReadiness } from './port-readiness.ts'
import {
  describeFailedRequest,
  isUnansweredByBoth,
  judgeResponse,
  type FailedProbeRequest,
} from './probe-response.ts'
import type { TaskEffect, TaskInput, TaskReport } from './task-io.ts'
import {
  containerRemoved,
  disconnected,
  failed,
  failedToStart,
  rejected,
  restarted,
  socketLost,
  resultOfExit,
  shutdown,
  unhealthy,
  withMaskedOutput,
  withoutOutput,
  type TaskResult,
} from './task-result.ts'

/**
 * The machine's internal state, which is finer than the published `TaskState`. `creating`,
 * `starting`, `draining`, `stopping` and `removing` wait for the result of an effect. A change of
 * the desired state during that wait is acted on when the result arrives.
 */
type Phase =
  /** The container has not been inspected yet. */
  | 'unknown'
  | 'creating'
  /** The image could not be pulled, and a retry is scheduled. */
  | 'backing-off'
  | 'created'
  | 'starting'
  /** The container runs, but its health check or its ports are not ready. */
  | 'awaiting-ready'
  | 'running'
  | 'draining'
  | 'stopping'
  /** The task is in a terminal state. Its container is kept until the task is deleted. */
  | 'terminated'
  | 'removing'
  | 'removed'

/** The phase that waits for each event of an effect. In any other phase, the event is stale. */
const awaitingPhases = {
  progress: 'creating',
  created: 'creating',
  'create-failed': 'creating',
  'retry-due': 'backing-off',
  'awaiting-sockets': 'starting',
  'start-slow': 'starting',
  started: 'starting',
  'start-cancelled': 'starting',
  'start-failed': 'starting',
  pruned: 'starting',
  drained: 'draining',
  stopped: 'stopping',
  removed: 'removing',
} as const satisfies Partial<Record<TaskInput['kind'], Phase>>

/** An event that reports the progress or the result of an effect. */
type EffectEvent = Extract<TaskInput, { readonly kind: keyof typeof awaitingPhases }>

const isEffectEvent = (input: TaskInput): input is EffectEvent => input.kind in awaitingPhases

/** What a `TaskMachine` needs to know of its task. */
export interface TaskMachineOptions {
  readonly desired: DesiredState
  /** The task's state in the catalog, which may have been reported by an earlier daemon. */
  readonly lastState: TaskState
  /** The TCP and UDP ports that the ingress dials. A task that has any is drained before it stops. */
  readonly targetPorts: ReadonlySet<number>
  /** Whether other containers can connect to the task, which must then be drained too. */
  readonly hasOverlays?: boolean
  /** Whether the task receives secrets. Its output then stays out of its status. */
  readonly hasSecrets?: boolean
  /** The task's variables, whose values stay out of its status. */
  readonly env?: readonly string[] | undefined
  /** The command of its health check, whose passwords stay out too. */
  readonly healthCheck?: readonly string[] | undefined
  /** The TCP target ports. Each gets traffic once it has accepted a connection. */
  readonly probedPorts: readonly number[]
  /** The ports that the predecessor served. The task is not `running` until all of them accept. */
  readonly awaitedPorts: readonly number[]
  /** After this time the task is `running` although `awaitedPorts` are closed. May be infinite. */
  readonly maxAwaitMs: number
  /** Without a health check, the task is not `running` until it has answered these requests. */
  readonly requests?: readonly ProbeRequest[]
}

/** A port to probe. */
export interface PortProbeTarget {
  readonly port: number
  /** Its `host:port`, or undefined if the container has no address. */
  readonly address: string | undefined
  /** The request to send. Without a request, an accepted connection is enough. */
  readonly request: ProbeRequest | undefined
}

const slowStartMessage = 'the engine is still starting the container; a volume may be slow to mount'

/**
 * Most retries of a container's creation. The task is then rejected, because another node may reach
 * the registry.
 */
const maxCreateRetries = 4
const initialCreateRetryMs = 1_000
/** A task fails if its container is removed this often between its creation and its start. */
const maxPrunes = 100

/** After this time a task is `running` although its ports are closed, unless it awaits some. */
const maxPortWaitMs = 30_000
/** A starting task reports its closed ports after this time; a running one does so at once. */
const portWarningAfterMs = 5_000
/** Shortest pause after a failed request, because an application logs or mails each of its errors. */
const minRequestPauseMs = 1_000
/**
 * Most host-mode ports in a task's record, which bounds its size. The leader takes the remaining
 * ports from the task's spec.
 */
const maxReportedHostPorts = 64

/**
 * The life cycle of one task on its node, as a pure state machine: `step` takes an event and
 * returns effects.
 *
 * As in SwarmKit, a task is started once and never restarted. The machine saves
 * nothing: a new daemon recovers the state from the catalog and the container, which it adopts.
 */
export class TaskMachine {
  readonly #options: TaskMachineOptions
  readonly #ports: PortReadiness
  #targetPorts: ReadonlySet<number>
  #requests: readonly ProbeRequest[]
  #failedRequest: FailedProbeRequest | undefined
  /** Since when the task has answered only 404 or 500. Null if its last answer was another. */
  #refusedSinceMs: number | null = null
  /** How long that had lasted at the last answer, or 0 while its baseline is missing. */
  #refusedMs = 0
  /** When this daemon first saw the container running. */
  #startedAtMs = 0
  #isSlowToListen = false
  #isRecordTooLarge = false
  #hasProcessExited = false
  #wasHealthy: boolean
  #desired: DesiredState
  #isUnassigned = false
  #isDaemonStopping = false
  #phase: Phase = 'unknown'
  #container: ContainerStatus | null = null
  #createFailures = 0
  #prunes = 0
  #state: TaskState
  #message = ''
  /** The result of the task, or of its last attempt to create a container if that has failed. */
  #result: TaskResult | null = null
  #waitReason = ''
  /**
   * The result to report once the container has stopped; null unless the machine is stopping it.
   */
  #pendingResult: TaskResult | null = null
  #lastReport: TaskReport | null = null

  constructor(options: TaskMachineOptions) {
    this.#options = options
    this.#ports = new PortReadiness(options.probedPorts, options.awaitedPorts)
    this.#targetPorts = options.targetPorts
    this.#requests = options.requests ?? []
    this.#desired = options.desired
    this.#state = options.lastState
    this.#wasHealthy = options.lastState === 'running'
  }

  /** Whether a container of the task runs, or a request for one is in progress. */
  get isActive(): boolean {
    return !['unknown', 'backing-off', 'created', 'terminated', 'removed'].includes(this.#phase)
  }

  /** Whether a container of the task runs or may be about to, or has not been inspected yet. */
  get mayRun(): boolean {
    if (this.#hasProcessExited && hasEnded(this.#state)) return false
    return this.#phase === 'unknown' || (this.isActive && this.#phase !== 'creating')
  }

  /**
   * Whether there are closed ports to probe. With a health check, probing begins once it passes.
   */
  get shouldProbe(): boolean {
    return this.#isUp && this.#isHealthy && !this.#hasProcessExited && this.#ports.hasPortToProbe
  }

  /** Whether the ingress may have connections to the task. */
  get hasPorts(): boolean {
    return this.#targetPorts.size > 0
  }

  /** The next ports to probe. */
  get probeTargets(): readonly PortProbeTarget[] {
    const address = this.#container?.address
    const requests = this.#requestsToSend
    return this.#ports.batch.map((port) => ({
      port,
      address: address ? targetAt(address, port) : undefined,
      request: requests.find(({ TargetPort }) => TargetPort === port),
    }))
  }

  /** The container's process and address. Null on the host's network, which has the sockets of other programs. */
  get ownNetwork(): [pid: number, address: string] | null {
    const { pid = 0, subnets, address } = this.#container ?? {}
    return subnets && address ? [pid, address] : null
  }

  /** How long to wait before the next probes. */
  probePauseMs(nowMs: number): number {
    const pauseMs = this.#ports.pauseMs(nowMs - this.#startedAtMs)
    return this.#failedRequest ? Math.max(pauseMs, minRequestPauseMs) : pauseMs
  }

  /**
   * Applies one event at the monotonic time `nowMs`. A result that arrives after its phase has
   * ended is ignored.
   */
  step(input: TaskInput, nowMs: number): TaskEffect[] {
    if (isEffectEvent(input)) {
      return this.#phase === awaitingPhases[input.kind] ? this.#onEffectEvent(input, nowMs) : []
    }

    switch (input.kind) {
      case 'desired':
        this.#desired = input.desired
        return this.#reconcile()
      case 'unassigned':
        this.#isUnassigned = true
        return this.#reconcile()
      case 'end-unrecorded':
        return this.#report(this.#state === 'orphaned' ? 'shutdown' : this.#state, 'ended earlier')
      case 'daemon-stopping':
        this.#isDaemonStopping = true
        return this.#reconcile()
      case 'waiting':
        this.#waitReason = input.reason
        return this.#isUnstarted ? this.#report(this.#state, this.#message) : []

      case 'resync':
        return this.#resync(input.container, nowMs)
      case 'inspected':
        return this.#onInspection(input.container, nowMs)
      case 'process-exited':
        return this.#onProcessExited()
      case 'exit-unreported':
        return this.#onExitUnreported()

      case 'probed':
        if (!this.shouldProbe) return []
        this.#recordPorts(input, nowMs)
        this.#recordRequest(input.failedRequest, nowMs)
        return this.#checkPorts(nowMs)
      case 'ports-changed':
        return this.#onPortsChanged(input, nowMs)
      case 'record-too-large':
        return this.#onRecordTooLarge()
      default:
        return unreachable(input)
    }
  }

  /** Handles the progress or the result of the effect that the current phase waits for. */
  #onEffectEvent(input: EffectEvent, nowMs: number): TaskEffect[] {
    switch (input.kind) {
      case 'progress':
        return this.#report('preparing', input.text)
      case 'created':
        return this.#onCreated(input.container)
      case 'create-failed':
        return this.#onCreateFailed(input)
      case 'retry-due':
        return this.#create()

      case 'awaiting-sockets':
        this.#container = input.container
        return this.#report('starting', 'starting')
      case 'start-slow':
        return this.#report('starting', slowStartMessage)
      case 'started':
        return this.#onStarted(input.container, nowMs)
      case 'start-cancelled':
        return this.#terminate(shutdown)
      case 'start-failed':
        return this.#terminate(failedToStart(input.reason))
      case 'pruned':
        return this.#onPruned()

      case 'drained':
        return this.#stop()
      case 'stopped':
        return this.#onStopped(input.container)
      case 'removed':
        return this.#withdraw()
      default:
        return unreachable(input)
    }
  }

  get #isUnstarted(): boolean {
    return ['creating', 'created', 'starting'].includes(this.#phase)
  }

  get #isUp(): boolean {
    return this.#phase === 'awaiting-ready' || this.#phase === 'running'
  }

  /**
   * Whether the container has passed its health check, or has none. The engine does not know of an
   * early check, so a task that the former daemon has found running may still be `starting` there.
   */
  get #isHealthy(): boolean {
    const health = this.#container?.health
    if (health === 'starting') return this.#phase === 'running'
    return health === 'none' || health === 'healthy'
  }

  /**
   * The requests that the task has yet to answer. A task that was running under the former daemon has
   * none, because an error of its application must not take it out of the routes.
   */
  get #awaitedRequests(): readonly ProbeRequest[] {
    if (this.#phase !== 'awaiting-ready' || this.#container?.health !== 'none') return []
    return this.#requests.filter(({ TargetPort }) => this.#ports.isClosed(TargetPort))
  }

  /** The error of a task that waits because its last request has failed, or else null. */
  get #requestError(): Pick<TaskResult, 'err' | 'errCode'> | null {
    if (this.#failedRequest === undefined || this.#awaitedRequests.length === 0) return null
    return { err: describeFailedRequest(this.#failedRequest), errCode: 'request-failed' }
  }

  /** The status of a failed request, for which the leader asks an old task. */
  get #reportedProbe(): Pick<TaskReport, 'failedProbe'> {
    const { request, response } = this.#failedRequest ?? {}
    const hasStatus = typeof response === 'number' || response === 'no-response'
    if (!request || !hasStatus || this.#awaitedRequests.length === 0) return {}
    const overdue = {
      ...(this.#refusedMs >= maxRefusalBeforeUndoMs && { isDueForUndo: true as const }),
      ...(this.#refusedMs >= maxRefusalMs && { isOverdue: true as const }),
    }
    return { failedProbe: { port: request.TargetPort, status: response, ...overdue } }
  }

  #recordPorts(probed: Extract<TaskInput, { readonly kind: 'probed' }>, nowMs: number): void {
    const { accepted, refused, listeners, listing } = probed
    const asked = this.#requestsToSend.map(({ TargetPort }) => TargetPort)
    this.#ports.record(accepted, refused)
    if (listing) this.#ports.recordListing(listing, asked, nowMs)
    if (listeners) this.#ports.listeners = listeners
  }

  get #requestsToSend(): ProbeRequest[] {
    return this.#awaitedRequests.filter((request) => !isUnansweredByBoth(request))
  }

  /** Keeps the outcome of a batch's requests, and times a series of 404 and 500. */
  #recordRequest(failed: FailedProbeRequest | undefined, nowMs: number): void {
    this.#failedRequest = failed
    if (failed?.response !== 404 && failed?.response !== 500) {
      this.#refusedSinceMs = null
      this.#refusedMs = 0
      return
    }

    this.#refusedSinceMs ??= nowMs
    const isDecided = judgeResponse(failed.request, failed.response) !== 'undecided'
    this.#refusedMs = isDecided ? nowMs - this.#refusedSinceMs : 0
  }

  /** Whether the task takes traffic. A starting task serves its open ports once all its requests have passed. */
  get #isServing(): boolean {
    if (this.#hasProcessExited || this.#awaitedRequests.length > 0) return false
    return (
      this.#phase === 'running' || (this.#phase === 'awaiting-ready' && this.#ports.hasOpenPort)
    )
  }

  get #shouldStop(): boolean {
    return this.#isUnassigned || this.#isDaemonStopping || !isRunnable(this.#desired)
  }

  /** Takes the next step towards the desired state, unless an effect is in progress. */
  #reconcile(): TaskEffect[] {
    switch (this.#phase) {
      case 'created':
        if (this.#shouldStop) return this.#isDaemonStopping ? [] : this.#terminate(shutdown)
        return this.#desired === 'running' ? this.#start() : []
      case 'awaiting-ready':
      case 'running':
        return this.#shouldStop ? this.#drainAndStop(this.#requestedResult()) : []
      case 'terminated':
        return this.#isUnassigned ? this.#remove() : []
      case 'creating':
        return this.#shouldStop ? [{ kind: 'cancel-create' }] : []
      case 'backing-off':
        return this.#shouldStop ? this.#terminate(this.#requestedResult()) : []
      case 'unknown':
      case 'starting':
      case 'draining':
      case 'stopping':
      case 'removing':
      case 'removed':
        return []
      default:
        return unreachable(this.#phase)
    }
  }

  /**
   * Returns the result of a task that is stopped on request. A task that stops with its daemon is
   * reported as failed, so that the leader replaces it. A failed request stays in the result, where it
   * explains a rollback.
   */
  #requestedResult(): TaskResult {
    const needsReplacement =
      this.#isDaemonStopping && !this.#isUnassigned && isRunnable(this.#desired)
    return needsReplacement
      ? failed('the daemon of its node was stopped', 'interrupted')
      : { ...shutdown, ...this.#requestError }
  }

  /** Repeats the effect that got no response, unless the container shows that it succeeded. */
  #resync(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    switch (this.#phase) {
      case 'unknown':
        return this.#adopt(container, nowMs)
      case 'creating':
        return container === null ? [{ kind: 'create' }] : this.#onCreated(container)
      case 'starting':
        if (container === null || container.started) return this.#onStarted(container, nowMs)
        return [{ kind: 'start', containerId: container.id }]
      case 'stopping':
        if (container?.running !== true) return this.#onStopped(container)
        return [{ kind: 'stop', containerId: container.id }]
      case 'removing':
        this.#container = container
        return this.#remove()
      case 'backing-off':
        return container === null ? [] : this.#onCreated(container)
      case 'awaiting-ready':
      case 'created':
      case 'running':
      case 'draining':
      case 'terminated':
      case 'removed':
        return this.#onInspection(container, nowMs)
      default:
        return unreachable(this.#phase)
    }
  }

  #onInspection(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    switch (this.#phase) {
      case 'created':
        // `docker container prune` removes containers that wait to start. The task has not failed.
        if (container === null) return this.#recreate()
        return container.started ? this.#onStarted(container, nowMs) : []
      case 'awaiting-ready':
      case 'running':
      case 'draining':
        return this.#checkContainer(container)
      case 'terminated':
        return this.#checkTerminated(container)
      case 'unknown':
      case 'creating':
      case 'backing-off':
      case 'starting':
      case 'stopping':
      case 'removing':
      case 'removed':
        return []
      default:
        return unreachable(this.#phase)
    }
  }

  /** Handles the first inspection, which may find a container from an earlier daemon. */
  #adopt(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    const { lastState } = this.#options
    this.#container = container
    if (hasEnded(lastState)) {
      this.#phase = 'terminated'
      return this.#checkTerminated(container)
    }
    if (container === null) return this.#adoptMissing()
    if (!container.started) return this.#onCreated(container)
    // A task that was running must stay in the routes while its daemon is replaced.
    const isIntact =
      container.health !== 'unhealthy' && !container.isDisconnected && !container.hasLostSocket
    if (container.running && isIntact && lastState === 'running') return this.#adoptRunning(nowMs)
    return this.#onStarted(container, nowMs)
  }

  /**
   * Takes over a task that was running under the former daemon. The former daemon's record stays in
   * force until the first probes show which ports are open.
   */
  #adoptRunning(nowMs: number): TaskEffect[] {
    this.#startedAtMs = nowMs
    this.#phase = 'running'
    this.#message = 'started'
    if (this.#shouldStop) return this.#reconcile()
    return this.shouldProbe ? [{ kind: 'probe-ports' }] : this.#enterRunning()
  }

  /**
   * Handles an inspection of a task that has ended. A terminal state is final, so a container that
   * was started again by `docker start` is stopped.
   */
  #checkTerminated(container: ContainerStatus | null): TaskEffect[] {
    this.#container = container
    if (container?.running !== true) return this.#reconcile()
    this.#phase = 'stopping'
    return [{ kind: 'stop', containerId: container.id }]
  }

  /**
   * Handles a first inspection that finds no container: the task is new, or its container was
   * removed while no daemon ran.
   */
  #adoptMissing(): TaskEffect[] {
    if (this.#shouldStop) return this.#terminate(this.#requestedResult())
    if (compareTaskStates(this.#options.lastState, 'starting') >= 0) return this.#onMissing()
    return [...this.#report('accepted', 'accepted'), ...this.#create()]
  }

  #create(): TaskEffect[] {
    this.#phase = 'creating'
    return [...this.#report('preparing', 'preparing'), { kind: 'create' }]
  }

  #recreate(): TaskEffect[] {
    this.#container = null
    if (this.#shouldStop) return this.#terminate(this.#requestedResult())
    this.#phase = 'creating'
    return [{ kind: 'create' }]
  }

  #onPruned(): TaskEffect[] {
    return this.#prunes++ < maxPrunes ? this.#recreate() : this.#onMissing()
  }

  #onCreateFailed({ reason, isRetryable }: { reason: string; isRetryable: boolean }): TaskEffect[] {
    if (!isRetryable || this.#shouldStop || this.#createFailures >= maxCreateRetries) {
      return this.#terminate(rejected(reason))
    }
    const delayMs = backoffMs(this.#createFailures++, initialCreateRetryMs, Infinity)
    this.#phase = 'backing-off'
    this.#result = rejected(reason)
    const reports = this.#report('preparing', `retrying in ${delayMs / 1000} s`)
    return [...reports, { kind: 'retry-create', delayMs }]
  }

  #onCreated(container: ContainerStatus | null): TaskEffect[] {
    if (container === null) return this.#onPruned()
    this.#container = container
    this.#result = null
    this.#phase = 'created'
    return [...this.#report('ready', 'prepared'), ...this.#reconcile()]
  }

  #start(): TaskEffect[] {
    if (this.#container === null) return this.#onMissing()
    this.#phase = 'starting'
    const { id } = this.#container
    return [...this.#report('starting', 'starting'), { kind: 'start', containerId: id }]
  }

  #onStarted(container: ContainerStatus | null, nowMs: number): TaskEffect[] {
    if (container === null) return this.#onMissing()
    this.#phase = 'awaiting-ready'
    this.#startedAtMs = nowMs
    const reports = container.running ? this.#report('starting', 'starting') : []
    return [...reports, ...this.#checkContainer(container)]
  }

  /**
   * Moves a task whose container runs towards `running`. The task is ready once it is healthy and
   * its ports have been probed.
   */
  #checkReadiness(): TaskEffect[] {
    if (this.#shouldStop) return this.#reconcile()
    if (this.#isHealthy && !this.shouldProbe) return this.#enterRunning()
    const reports = this.#options.hasOverlays === true ? this.#report('starting', 'starting') : []
    return this.#isHealthy ? [...reports, { kind: 'probe-ports' }] : reports
  }

  /** Handles an inspection of a container that has been started. */
  #checkContainer(container: ContainerStatus | null): TaskEffect[] {
    if (container === null) return this.#onMissing()
    const isRestarted = wasRestarted(this.#container, container)
    this.#container = container
    const { hasSecrets, env, healthCheck } = this.#options
    const shown =
      hasSecrets === true ? withoutOutput(container) : withMaskedOutput(container, env, healthCheck)
    if (!container.running) {
      const result = this.#shouldStop ? this.#requestedResult() : resultOfExit(shown)
      return this.#terminate(this.#pendingResult ?? result)
    }
    if (this.#phase === 'draining') return []
    if (isRestarted) return this.#drainAndStop(restarted)
    if (container.isDisconnected === true) return this.#drainAndStop(disconnected)
    if (container.hasLostSocket === true) return this.#drainAndStop(socketLost)
    this.#wasHealthy ||= container.health === 'healthy'
    if (container.health === 'unhealthy') {
      return this.#drainAndStop(unhealthy(shown, this.#wasHealthy))
    }
    return this.#phase === 'awaiting-ready' ? this.#checkReadiness() : this.#enterRunning()
  }

  /** Follows a change of the target ports. A new TCP port is reported after its first probe. */
  #onPortsChanged(
    ports: Extract<TaskInput, { readonly kind: 'ports-changed' }>,
    nowMs: number,
  ): TaskEffect[] {
    // An open port stays a target, because other nodes dial it until they learn of the change.
    this.#targetPorts = ports.targetPorts.union(this.#ports.openPorts)
    const { requests = [] } = ports
    // A baseline may allow the task's last answer, so the next request need not wait for its pause.
    const hasNewRequest = this.#failedRequest !== undefined && !jsonEqual(this.#requests, requests)
    this.#requests = requests
    const hasNewPort = this.#ports.follow(ports.probedPorts, ports.awaitedPorts)

    if ((hasNewPort || hasNewRequest) && this.shouldProbe) return [{ kind: 'probe-ports' }]
    return this.#isUp && this.#isHealthy ? this.#checkPorts(nowMs) : []
  }

  /** Reports the state of the ports, and moves a starting task to `running` if they allow it. */
  #checkPorts(nowMs: number): TaskEffect[] {
    const ageMs = nowMs - this.#startedAtMs
    if (this.#phase === 'running' && ageMs >= maxPortWaitMs) this.#ports.stopProbingRanges()
    if (this.#phase === 'running' || this.#isReady(ageMs)) return this.#enterRunning()
    this.#isSlowToListen = ageMs >= portWarningAfterMs
    return this.#report('starting', 'starting')
  }

  #isReady(ageMs: number): boolean {
    const ports = this.#ports
    if (this.#awaitedRequests.length > 0) return false
    if (ports.isAwaiting) return ageMs >= this.#options.maxAwaitMs
    if (ports.hasOpenPort || !ports.hasClosedPort) return true
    if (ageMs >= maxPortWaitMs) return true
    // An early check may meet the temporary server with which a database creates its files.
    return this.#container?.health === 'healthy' && this.#container.isHealthyEarly !== true
  }

  #enterRunning(): TaskEffect[] {
    this.#phase = 'running'
    return this.#report('running', 'started')
  }

  /** Takes the task out of service. Its state stays, because only the engine has the exit code. */
  #onProcessExited(): TaskEffect[] {
    if (!this.isActive || hasEnded(this.#state)) return []
    this.#hasProcessExited = true
    return this.#report(this.#state, this.#message)
  }

  /**
   * Ends a task whose process is gone, although the engine has not reported the exit. A task that
   * was being stopped keeps the result that it was stopped for. The container is stopped too,
   * because until then the engine holds its host ports and addresses.
   * See `test/findings/docker-misses-exit-during-containerd-restart.sh`.
   */
  #onExitUnreported(): TaskEffect[] {
    if (!this.isActive || hasEnded(this.#state)) return []
    const reason = 'its process has ended, but the engine has not reported the exit'
    const effects = this.#terminate(this.#pendingResult ?? failed(reason))
    if (this.#phase !== 'terminated') return effects
    return [...effects, ...this.#checkTerminated(this.#container)]
  }

  /** Fails the task. Later reports omit the ports, so that the failure itself can be published. */
  #onRecordTooLarge(): TaskEffect[] {
    if (this.#isRecordTooLarge) return []
    this.#isRecordTooLarge = true
    const reason = 'its ports do not fit into a task record: publish ranges of consecutive ports'
    return this.#isUp
      ? this.#drainAndStop(failed(reason))
      : this.#report(this.#state, this.#message)
  }

  /** Stops a running container. If the task gets traffic, it is drained first. */
  #drainAndStop(result: TaskResult): TaskEffect[] {
    this.#pendingResult = result
    const { hasOverlays = false } = this.#options
    if (!this.#isServing || !(this.hasPorts || hasOverlays)) return this.#stop()
    this.#phase = 'draining'
    return [...this.#report(this.#state, this.#message), { kind: 'drain' }]
  }

  #stop(): TaskEffect[] {
    if (this.#container === null) return this.#onMissing()
    this.#phase = 'stopping'
    const { id } = this.#container
    return [...this.#report(this.#state, this.#message), { kind: 'stop', containerId: id }]
  }

  #onStopped(container: ContainerStatus | null): TaskEffect[] {
    this.#container = container
    return this.#terminate(this.#pendingResult)
  }

  #onMissing(): TaskEffect[] {
    const result = this.#shouldStop ? this.#requestedResult() : containerRemoved
    this.#container = null
    return this.#terminate(this.#pendingResult ?? result)
  }

  /** Enters a terminal state. With null, the task was terminal before and keeps its status. */
  #terminate(result: TaskResult | null): TaskEffect[] {
    this.#phase = 'terminated'
    const wasCancelled = result?.state === 'rejected' && this.#shouldStop
    const reported = wasCancelled ? shutdown : result
    this.#result = reported
    const effects = reported === null ? [] : this.#report(reported.state, reported.message)
    return [...effects, ...this.#reconcile()]
  }

  #remove(): TaskEffect[] {
    if (this.#container === null) return this.#withdraw()
    this.#phase = 'removing'
    return [{ kind: 'remove', containerId: this.#container.id }]
  }

  #withdraw(): TaskEffect[] {
    this.#phase = 'removed'
    return [{ kind: 'withdraw' }]
  }

  get #reportedError(): Pick<TaskReport, 'err' | 'errCode' | 'listeners'> {
    // A rollback can complete before the task has stopped, so a failed request shows meanwhile too.
    const pending = this.#pendingResult?.errCode === 'request-failed' ? this.#pendingResult : null
    const { err, errCode } = this.#result ?? pending ?? this.#requestError ?? {}
    if (err) return { err, ...(errCode && { errCode }) }
    if (this.#isUnstarted) return { err: this.#waitReason }

    const isDue =
      this.#phase === 'running' || (this.#phase === 'awaiting-ready' && this.#isSlowToListen)
    if (!isDue || !this.#ports.hasClosedPort) return { err: '' }
    const { warning, otherListeners } = this.#ports
    return { err: warning, errCode: 'ports-closed', listeners: otherListeners }
  }

  /**
   * What a starting task on an overlay network still waits for: its health check or its ports. It
   * lets DNS list the task before it is ready, because the task may look for its peers first.
   */
  get #reportedWait(): Pick<TaskReport, 'awaits'> {
    const isStarting = this.#phase === 'starting' || this.#phase === 'awaiting-ready'
    const runs = this.#container?.running === true && !this.#hasProcessExited
    if (!isStarting || !runs || this.#options.hasOverlays !== true) return {}
    return { awaits: this.#isHealthy ? 'ports' : 'health' }
  }

  get #reportedPorts(): Pick<
    TaskReport,
    'targets' | 'subnets' | 'closedPorts' | 'forwardedPorts' | 'hostPorts'
  > {
    if (this.#isRecordTooLarge || this.#container === null) return { targets: {} }
    const { address, subnets, hostPorts } = this.#container
    const targets = packTargets(address, this.#targetPorts)
    const { forwardedPorts } = this.#ports
    return {
      targets,
      ...(subnets !== undefined && Object.keys(targets).length > 0 && { subnets }),
      ...(this.#ports.hasClosedPort && { closedPorts: this.#ports.closedPorts }),
      ...(forwardedPorts !== '' && { forwardedPorts }),
      ...(hostPorts !== undefined && { hostPorts: hostPorts.slice(0, maxReportedHostPorts) }),
    }
  }

  get #reportedVolumes(): Pick<TaskReport, 'imageVolumes'> {
    const paths = this.#container?.imageVolumes?.filter((it) => imageVolumePattern.test(it)) ?? []
    if (this.#isRecordTooLarge || paths.length === 0) return {}
    return { imageVolumes: paths.slice(0, maxImageVolumes) }
  }

  /** Sets the status, and returns a `report` effect unless the status is unchanged. */
  #report(state: TaskState, message: string): TaskEffect[] {
    this.#state = state
    this.#message = message
    const container = this.#container
    const isPaused = this.#phase === 'running' && container?.paused === true
    const report: TaskReport = {
      state,
      message: isPaused ? 'container is paused' : message,
      ...(isPaused && { isPaused }),
      ...this.#reportedError,
      ...this.#reportedProbe,
      containerId: container?.id ?? this.#lastReport?.containerId ?? '',
      exitCode: container?.exitCode ?? null,
      pid: this.#hasProcessExited ? 0 : (container?.pid ?? 0),
      serving: this.#isServing && container?.paused !== true,
      draining: this.#phase === 'draining' || this.#phase === 'stopping',
      ...this.#reportedWait,
      ...this.#reportedPorts,
      ...this.#reportedVolumes,
    }
    if (jsonEqual(this.#lastReport, report)) return []
    this.#lastReport = report
    return [{ kind: 'report', report }]
  }
}

/** Detects a restart that was so quick that no inspection saw the container stopped. */
function wasRestarted(previous: ContainerStatus | null, current: ContainerStatus): boolean {
  if (previous?.startedAt === undefined || current.startedAt === undefined) return false
  return previous.startedAt !== current.startedAt
}
