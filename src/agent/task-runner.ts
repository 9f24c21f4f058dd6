import { unreachable } from '../../mesh/base/assert.ts'
import type { Clock } from '../../mesh/base/clock.ts'
import type { Json } from '../../mesh/base/json.ts'
import type { Log } from '../../mesh/base/log.ts'
import type { ContainerState, ContainerSummary } from '../containers/container-engine.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { jsonEqual } from '../model/json-equal.ts'
import type { TaskRecord } from '../model/observed.ts'
import { portsOfTask, type TaskPorts } from '../model/task-ports.ts'
import type { TaskView } from '../model/task.ts'
import type { TaskEffect, TaskInput, TaskReport } from '../task/task-io.ts'
import { TaskMachine } from '../task/task-machine.ts'
import type { RequestOrProblem } from './container-request.ts'
import type { EngineMonitor } from './engine-monitor.ts'

/** Publishes a record of this node, or withdraws it (null). Returns why it was refused, or null. */
export type Publish = (
  key: string,
  value: Json | null,
) => 'key-too-long' | 'value-too-long' | 'full' | null

export interface TaskRunnerDeps {
  /** Asked when the container is made: the engine has answered by then. */
  readonly request: () => RequestOrProblem
  readonly nodeName: string
  readonly link: EngineMonitor
  readonly clock: Clock
  readonly log: Log
  readonly publish: Publish
  /** Resolves when no node sends it new connections and the open ones have ended, or in time. */
  readonly drained: (taskId: string, deadlineMs: number) => Promise<void>
  /** Whether something accepts a connection there. */
  readonly probe: (address: string) => Promise<boolean>
  /** It did something: others may have waited for that. */
  readonly moved: (runner: TaskRunner) => void
}

const defaultDrainMs = 10_000
const drainMarginMs = 5_000
/** Delay before a request is repeated. Repeats go on for as long as the task exists. */
const retryMs = 2_000
/** After this time in `start`, the task's message says what it waits for. */
const slowStartMs = 15_000
/** Every word of progress is a record that all nodes get. */
const progressPeriodMs = 1_000

/** Drives one task's machine: performs its effects, tells it what came of them. */
export class TaskRunner {
  readonly id: string
  readonly #task: TaskView
  readonly #deps: TaskRunnerDeps
  readonly #machine: TaskMachine
  #ports: TaskPorts
  #isRepublishing = false
  #containerId: string | null = null
  /** Revision of the last inspection; null if it found no container. */
  #revision: string | null = null
  #isListed = false
  #lastRetryReason = ''
  #last: TaskRecord | null = null
  #isGone = false
  #isClosed = false
  #isProbing = false
  #isLooking = false
  #mustLookAgain = false
  #creation = new AbortController()
  #progressAtMs = Number.NEGATIVE_INFINITY
  readonly #timers = new Set<() => void>()

  constructor(task: TaskView, deps: TaskRunnerDeps) {
    this.id = task.id
    this.#task = task
    this.#deps = deps
    this.#ports = portsOfTask(task.body)
    this.#machine = new TaskMachine({
      desired: task.desired,
      lastState: task.state,
      hasPorts: this.#ports.targetPorts.size > 0,
      probedPorts: this.#ports.probedPorts,
      awaitedPorts: this.#ports.awaitedPorts,
      // The leader fails an update at its deadline. A node drain goes on without the ports.
      maxAwaitMs: task.body.IsUpdate === true ? Number.POSITIVE_INFINITY : task.updateDeadlineMs,
    })
  }

  get containerId(): string | null {
    return this.#containerId
  }

  get isActive(): boolean {
    return this.#machine.isActive
  }

  /** How long its open connections may last once it is to stop. */
  get drainMs(): number {
    return this.#task.drainMs ?? defaultDrainMs
  }

  /** Nothing is left of it. */
  get isGone(): boolean {
    return this.#isGone
  }

  /** Follows the task's object in the catalog. */
  update({ desired, body }: TaskView): void {
    this.#step({ kind: 'desired', desired })
    const ports = portsOfTask(body)
    if (ports === this.#ports) return
    const { probedPorts, awaitedPorts } = ports
    const isSame =
      jsonEqual(probedPorts, this.#ports.probedPorts) &&
      jsonEqual(awaitedPorts, this.#ports.awaitedPorts)
    this.#ports = ports
    if (!isSame) this.#step({ kind: 'ports-changed', probedPorts, awaitedPorts })
  }

  forget(): void {
    this.#step({ kind: 'forgotten' })
  }

  daemonStops(): void {
    this.#step({ kind: 'daemon-stops' })
  }

  /**
   * Compares the task with its entry in a listing, or with null if it has none. The first call
   * starts the task's machine. A listing can be older than the last inspection, so a difference
   * only causes a new inspection.
   */
  listed(container: ContainerSummary | null): void {
    this.#containerId ??= container?.id ?? null
    if (!this.#isListed) {
      this.#isListed = true
      void this.#inspect('engine-read')
    } else if ((container?.revision ?? null) !== this.#revision) void this.look()
  }

  /** Something happened to its container. Events that come while it looks are one more look. */
  async look(): Promise<void> {
    if (this.#isLooking) {
      this.#mustLookAgain = true
      return
    }
    this.#isLooking = true
    do {
      this.#mustLookAgain = false
      await this.#inspect('container-seen')
    } while (this.#mustLookAgain && !this.#isClosed)
    this.#isLooking = false
  }

  /** Leaves everything as it is, and does nothing more. */
  close(): void {
    this.#isClosed = true
    this.#creation.abort()
    for (const cancel of this.#timers) cancel()
    this.#timers.clear()
  }

  #step(input: TaskInput): void {
    if (this.#isClosed) return
    const effects = this.#machine.step(input, this.#deps.clock.monotonicMs())
    for (const effect of effects) this.#perform(effect)
    this.#deps.moved(this)
  }

  #perform(effect: TaskEffect): void {
    switch (effect.kind) {
      case 'report':
        return this.#report(effect.report)
      case 'forget':
        this.#isGone = true
        return void this.#deps.publish(this.#key, null)
      case 'create':
        return void this.#create()
      case 'abandon-create':
        return this.#creation.abort()
      case 'retry-create':
        return void this.#retryCreate(effect.delayMs)
      case 'start':
        return void this.#start(effect.containerId)
      case 'probe-ports':
        return void this.#probe()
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

  get #key(): string {
    return `task/${this.id}`
  }

  #report(report: TaskReport): void {
    const isNewState = report.state !== this.#last?.state
    const at = isNewState ? formatRfc3339(this.#deps.clock.nowMs()) : (this.#last?.at ?? '')
    const { serviceId, generation } = this.#task
    this.#last = { service: serviceId, generation, at, ...report }
    void this.#publish()
    const { state, err } = report
    if (isNewState) this.#deps.log.info({ task: this.id, state, ...(err && { err }) }, 'task moved')
  }

  /** A record that is too large fails the task. One that finds no room is published later. */
  async #publish(): Promise<void> {
    const refusal = this.#deps.publish(this.#key, this.#last as unknown as Json)
    if (refusal === null || this.#isRepublishing) return
    this.#isRepublishing = true
    await this.#pause(refusal === 'full' ? retryMs : 0)
    this.#isRepublishing = false
    if (refusal !== 'full') this.#step({ kind: 'record-too-large' })
    else if (!this.#isGone) void this.#publish()
  }

  async #create(): Promise<void> {
    const made = this.#deps.request()
    if (made.kind === 'malformed') return this.#createFailed(made.problem, false)
    this.#creation = new AbortController()
    const { signal } = this.#creation
    const watch = { signal, progress: (text: string) => this.#progress(text) }
    const answer = await this.#deps.link.call((engine) => engine.create(made.request, watch))
    if (answer.kind === 'no-response') return this.#again(answer.because)
    if (answer.kind === 'failed') return this.#createFailed(answer.because, answer.mayPass)
    this.#containerId = answer.value.id
    await this.#inspect('created')
  }

  #createFailed(said: string, mayPass: boolean): void {
    const because = `${said} (on node ${this.#deps.nodeName})`
    this.#step({ kind: 'create-failed', because, mayPass })
  }

  async #retryCreate(delayMs: number): Promise<void> {
    await this.#pause(delayMs)
    this.#step({ kind: 'retry-due' })
  }

  #progress(text: string): void {
    const nowMs = this.#deps.clock.monotonicMs()
    if (nowMs - this.#progressAtMs < progressPeriodMs) return
    this.#progressAtMs = nowMs
    this.#step({ kind: 'progress', text })
  }

  async #start(containerId: string): Promise<void> {
    const slow = this.#timer(slowStartMs)
    void slow.passed.then(() => this.#step({ kind: 'start-slow' }))
    const answer = await this.#deps.link.call((engine) => engine.start(containerId))
    slow.cancel()
    if (answer.kind === 'no-response') return this.#again(answer.because)
    if (answer.kind === 'failed') {
      return this.#step({ kind: 'start-failed', because: answer.because })
    }
    await this.#inspect('started')
  }

  /** One loop at a time, however often it is asked for; it ends when no port is left to probe. */
  async #probe(): Promise<void> {
    if (this.#isProbing) return
    this.#isProbing = true
    while (this.#machine.isProbed && !this.#isClosed) {
      const accepted: number[] = []
      const refused: number[] = []
      const probes = this.#machine.probeTargets.map(async ([port, address]) => {
        if (address !== undefined && (await this.#deps.probe(address))) accepted.push(port)
        else refused.push(port)
      })
      await Promise.all(probes)
      this.#step({ kind: 'probed', accepted, refused })
      const pauseMs = this.#machine.probePauseMs(this.#deps.clock.monotonicMs())
      if (this.#machine.isProbed) await this.#pause(pauseMs)
    }
    this.#isProbing = false
  }

  /** The data plane keeps the deadline; should it not answer at all, the task stops undrained. */
  async #drain(): Promise<void> {
    const deadlineMs = this.drainMs
    const limit = this.#timer(deadlineMs + drainMarginMs)
    try {
      await Promise.race([this.#deps.drained(this.id, deadlineMs), limit.passed])
    } catch (error) {
      this.#deps.log.warn({ task: this.id, error }, 'cannot drain a task, it stops undrained')
    }
    limit.cancel()
    this.#step({ kind: 'drained' })
  }

  async #stop(containerId: string): Promise<void> {
    const { stopSignal: signal, stopGraceMs: graceMs } = this.#task.spec
    const answer = await this.#deps.link.call((engine) =>
      engine.stop(containerId, { signal, graceMs }),
    )
    if (answer.kind !== 'done') return this.#again(answer.because)
    await this.#inspect('stopped')
  }

  async #remove(containerId: string): Promise<void> {
    const answer = await this.#deps.link.call((engine) => engine.remove(containerId))
    if (answer.kind === 'done') this.#step({ kind: 'removed' })
    else await this.#again(answer.because)
  }

  /** The machine repeats what was under way, unless it finds it done. */
  async #again(because: string): Promise<void> {
    await this.#backOff(because)
    await this.#inspect('engine-read')
  }

  /** Inspects the container until the engine responds, and passes the result to the machine. */
  async #inspect(
    kind: 'engine-read' | 'container-seen' | 'created' | 'started' | 'stopped',
  ): Promise<void> {
    const id = this.#containerId
    let container: ContainerState | null = null
    if (id !== null) {
      const request = () => this.#deps.link.call((engine) => engine.inspect(id))
      let result = await request()
      while (result.kind !== 'done') {
        await this.#backOff(result.because)
        result = await request()
      }
      container = result.value
    }
    // The replacement should not be scheduled on an engine that is shutting down.
    if (container?.isInterrupted === true) this.#deps.link.suspect()
    this.#revision = container?.revision ?? null
    this.#step({ kind, container })
  }

  /** Waits before a request is repeated, and then for as long as the whole engine is down. */
  async #backOff(reason: string): Promise<void> {
    const { link, log } = this.#deps
    await this.#pause(retryMs)
    if (link.isReady && reason !== this.#lastRetryReason) {
      log.warn({ task: this.id, reason }, 'engine request for a task failed, retrying')
      this.#lastRetryReason = reason
    }
    while (!link.isReady) await this.#pause(retryMs)
  }

  #pause(ms: number): Promise<void> {
    return this.#timer(ms).passed
  }

  /** Never passes once the runner is closed. */
  #timer(ms: number): { readonly passed: Promise<void>; readonly cancel: () => void } {
    const { promise: passed, resolve } = Promise.withResolvers<void>()
    if (this.#isClosed) return { passed, cancel: () => {} }
    const stop = this.#deps.clock.after(ms, () => {
      this.#timers.delete(cancel)
      resolve()
    })
    const cancel = (): void => {
      this.#timers.delete(cancel)
      stop()
    }
    this.#timers.add(cancel)
    return { passed, cancel }
  }
}
