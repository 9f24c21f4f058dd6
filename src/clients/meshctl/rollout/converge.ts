import { isTransient } from '../../api-client/client-error.ts'
import type { ApiExplanation } from '#model/responses/extensions.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { isStopped } from '#model/labels/mesh-labels.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { createProgressView, type ProgressView } from '../output/progress-view.ts'
import { progressOf, type ServiceProgress } from '../output/progress.ts'
import { loadNodeNames } from '../output/task-listing.ts'
import type { Session } from '../session/session.ts'
import { waitForJob } from './job.ts'
import { printUrls } from '../output/service-urls.ts'
import type { WaitOptions } from './wait.ts'

const pollMs = 200
/** How long all tasks must stay up before the service counts as converged. */
export const stableMs = 1_000
const explainAfterMs = 2_000
const defaultTimeoutMs = 600_000
/** The shorter default timeout while no task can be placed, which waiting is unlikely to change. */
const unplacedTimeoutMs = 60_000

/**
 * Waits until a service's tasks match its spec, and prints the progress and finally its URLs.
 * For a job, it waits for the outcome of the run instead.
 *
 * @throws CommandError if the wait times out or is interrupted, or if the update fails.
 */
export async function converge(session: Session, id: string, options: WaitOptions): Promise<void> {
  const view = options.isQuiet ? silentView : createProgressView(session.io)
  const watcher = new ConvergenceWatcher(session, id, view)
  try {
    const service = await watcher.untilStable(options.timeoutMs)
    if (isRunningJob(service)) return await waitForJob(session, service, { view, ...options })
    view.end()
    const rolledBack = options.isRollback === true ? null : rolledBackError(service, [])
    if (rolledBack !== null) throw rolledBack
    for (const warning of watcher.warnings) session.io.err(`warning: ${warning}\n`)
    if (options.isQuiet) return
    const outcome = isStopped(service.Spec.Labels) ? 'is stopped' : 'converged'
    session.io.out(`service ${service.Spec.Name} ${outcome}\n`)
    if (service.ServiceStatus?.DesiredTasks !== 0)
      await printUrls(session, service, await session.client.nodes())
  } finally {
    view.end()
  }
}

const isRunningJob = ({ JobStatus, Spec }: ApiService): boolean =>
  JobStatus !== undefined && !isStopped(Spec.Labels)

const silentView: ProgressView = { show: () => {}, printLine: () => {}, end: () => {} }

/** Polls one service and its tasks until they are stable, or until it is known to be a job. */
class ConvergenceWatcher {
  readonly #session: Session
  readonly #id: string
  readonly #view: ProgressView
  readonly #startedMs: number
  #nodeNames = new Map<string, string>()
  #service: ApiService | null = null
  #tasks: readonly ApiTask[] = []
  readonly #interrupt: AbortSignal
  #doneSinceMs: number | null = null
  #lastUpdateMessage = ''
  #explanation: ApiExplanation = { Lines: [], Hint: '' }
  /** Distinct errors of the tasks that run, such as a closed target port, at the last poll. */
  warnings: readonly string[] = []

  constructor(session: Session, id: string, view: ProgressView) {
    this.#session = session
    this.#id = id
    this.#view = view
    this.#startedMs = session.io.nowMs()
    this.#interrupt = session.io.watchInterrupt()
  }

  async untilStable(timeoutMs: number | null): Promise<ApiService> {
    const { io } = this.#session
    for (;;) {
      const progress = await this.#poll()
      if (this.#service !== null && isRunningJob(this.#service)) return this.#service
      this.#watchUpdate()
      if (this.#isStable(progress) && this.#service !== null) return this.#service
      if (this.#interrupt.aborted) throw this.#interrupted()
      if (progress?.hasFailedPermanently === true && !this.#isUpdating)
        throw restartError(this.#name, progress)
      const deadlineMs = timeoutMs ?? defaultTimeoutFor(progress)
      if (io.nowMs() - this.#startedMs >= deadlineMs) throw this.#timedOut(deadlineMs, progress)
      await io.sleep(pollMs)
    }
  }

  /** Returns null while the cluster is unavailable, for example during a leader election. */
  async #poll(): Promise<ServiceProgress | null> {
    const { client } = this.#session
    try {
      const [service, tasks, current] = await Promise.all([
        client.service(this.#id),
        client.tasks({ service: [this.#id] }),
        client.tasks({ service: [this.#id], '_up-to-date': ['true'] }),
      ])
      this.#service = service
      if (service.JobStatus !== undefined) return null
      this.#tasks = tasks
      await this.#loadNodeNames(tasks)
      const progress = progressOf(service, tasks, new Set(current.map(({ ID }) => ID)))
      this.warnings = warningsOf(progress)
      this.#view.show(progress, this.#nodeNames)
      await this.#explain(tasks, progress)
      return progress
    } catch (error) {
      if (isTransient(error)) return null
      throw error
    }
  }

  #isStable(progress: ServiceProgress | null): boolean {
    const nowMs = this.#session.io.nowMs()
    if (progress?.isDone !== true || this.#isUpdating) {
      this.#doneSinceMs = null
      return false
    }
    if (progress.desired === 0) return true
    this.#doneSinceMs ??= nowMs
    return nowMs - this.#doneSinceMs >= stableMs
  }

  get #isUpdating(): boolean {
    const state = this.#service?.UpdateStatus?.State
    return state === 'updating' || state === 'rollback_started'
  }

  /** Reports a rollback when it starts, and throws if the update or rollback is paused. */
  #watchUpdate(): void {
    const { State = '', Message = '' } = this.#service?.UpdateStatus ?? {}
    const paused = this.#service && pausedError(this.#service, this.#tasks)
    if (paused !== null) throw paused
    if (State !== 'rollback_started' || this.#lastUpdateMessage === Message) return
    this.#lastUpdateMessage = Message
    this.#view.printLine(withTaskError(Message, this.#tasks))
  }

  async #loadNodeNames(tasks: readonly ApiTask[]): Promise<void> {
    if (tasks.every(({ NodeID }) => NodeID === undefined || this.#nodeNames.has(NodeID))) return
    this.#nodeNames = await loadNodeNames(this.#session)
    for (const { NodeID } of tasks) {
      if (NodeID !== undefined && !this.#nodeNames.has(NodeID)) this.#nodeNames.set(NodeID, NodeID)
    }
  }

  /** Prints why tasks are pending, whenever the explanation changes. */
  async #explain(tasks: readonly ApiTask[], progress: ServiceProgress): Promise<void> {
    if (progress.isDone || this.#session.io.nowMs() - this.#startedMs < explainAfterMs) return
    const isWaiting = progress.tasks.some(({ NodeID }) => NodeID === undefined)
    if (!isWaiting && progress.tasks.length >= progress.desired && progress.desired > 0) return
    const explanation = withTaskErrors(await this.#session.client.explain(this.#id), tasks)
    const isNew = explanation.Lines.join('\n') !== this.#explanation.Lines.join('\n')
    if (explanation.Lines.length === 0 || !isNew) return
    this.#explanation = explanation
    this.#view.printLine('tasks are waiting for a node:')
    for (const line of explanation.Lines) this.#view.printLine(` * ${line}`)
    if (explanation.Hint !== '') this.#view.printLine(`hint: ${explanation.Hint}`)
  }

  get #name(): string {
    return this.#service?.Spec.Name ?? this.#id
  }

  #interrupted(): CommandError {
    return new CommandError(exitCodes.interrupted, {
      what: 'stopped waiting; the operation continues in the background',
      hint: `follow it with \`meshctl service ps ${this.#name}\``,
    })
  }

  #timedOut(deadlineMs: number, progress: ServiceProgress | null): CommandError {
    const state =
      progress === null
        ? 'the cluster is not responding'
        : `${progress.running} out of ${progress.desired} tasks are running`
    const lastErrors = progress?.tasks.flatMap(({ Status }) => Status.Err ?? []) ?? []
    const { Lines, Hint } = this.#explanation
    const reasons = Lines.length > 0 ? Lines : [...new Set(lastErrors)]
    return new CommandError(exitCodes.notConverged, {
      what: `service ${this.#name} did not converge within ${deadlineMs / 1000} s: ${state}`,
      why: reasons.join('; '),
      hint: Hint || `meshctl service ps --no-trunc ${this.#name}`,
    })
  }
}

/** The error for a service that was rolled back: it has converged, but not to the requested spec. */
export function rolledBackError(
  { Spec, UpdateStatus: status }: ApiService,
  tasks: readonly ApiTask[],
): CommandError | null {
  if (status?.State !== 'rollback_completed') return null
  return new CommandError(exitCodes.rolledBack, {
    what: `service ${Spec.Name} was rolled back`,
    why: withTaskError(status.Message, tasks),
    hint: `see what failed with \`meshctl service ps --no-trunc ${Spec.Name}\``,
  })
}

/** The error for a service whose update or rollback is paused. */
export function pausedError(
  { Spec: { Name }, UpdateStatus: status }: ApiService,
  tasks: readonly ApiTask[],
): CommandError | null {
  if (status?.State.endsWith('paused') !== true) return null
  return new CommandError(exitCodes.error, {
    what: `the ${status.State === 'paused' ? 'update' : 'rollback'} of service ${Name} is paused`,
    why: withTaskError(status.Message, tasks),
    hint: `find the cause with \`meshctl service ps ${Name}\`, then update it again or run \`meshctl service rollback ${Name}\``,
  })
}

/** The error for a service whose restart policy does not replace its failed tasks. */
export function restartError(name: string, { tasks }: ServiceProgress): CommandError {
  const errors = tasks.flatMap(({ Status }) => (Status.Err ? [Status.Err] : []))
  return new CommandError(exitCodes.notConverged, {
    what: `tasks of service ${name} failed and will not be restarted`,
    why: [...new Set(errors)].join('; '),
    hint: `meshctl service ps --no-trunc ${name}`,
  })
}

/** Swarm's message names only the id of the task that failed an update. This adds its error. */
function withTaskError(message: string = '', tasks: readonly ApiTask[]): string {
  const err = tasks.find(({ ID }) => message.endsWith(`task ${ID}`))?.Status.Err
  return err ? `${message}: ${err}` : message
}

function warningsOf({ tasks }: ServiceProgress): string[] {
  const running = tasks.filter(({ Status }) => Status.State === 'running')
  return [...new Set(running.flatMap(({ Status }) => Status.Err || []))]
}

/** The time to wait if the user sets none. */
export const defaultTimeoutFor = (progress: Pick<ServiceProgress, 'isUnplaced'> | null): number =>
  progress?.isUnplaced === true ? unplacedTimeoutMs : defaultTimeoutMs

/** Falls back to the errors of the pending tasks if the leader has no explanation. */
function withTaskErrors(explanation: ApiExplanation, tasks: readonly ApiTask[]): ApiExplanation {
  if (explanation.Lines.length > 0) return explanation
  const waiting = tasks.filter(({ NodeID, Status }) => NodeID === undefined && Status.Err)
  return { ...explanation, Lines: [...new Set(waiting.map(({ Status }) => Status.Err ?? ''))] }
}
