// Waits for one service or job, and prints its progress.
import { isStopped } from '#model/labels/service-labels.ts'
import type { ApiExplanation } from '#model/responses/extensions.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { createProgressView, type ProgressView } from '../output/progress-view.ts'
import { routineWaitOf, type ServiceProgress } from '../output/progress.ts'
import { printUrls } from '../output/service-urls.ts'
import { loadNodeNames } from '../output/task-listing.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import { CanaryWatch } from './canary-watch.ts'
import {
  convergenceOf,
  errorsOf,
  isActiveJob,
  runConvergenceOf,
  unmonitoredText,
  withTaskError,
  type Convergence,
  type ServiceChange,
} from './convergence.ts'
import { ReleaseWatch, replacedError } from './release-watch.ts'
import { RouteWatch } from './route-watch.ts'
import { nullIfTransient, pollUntil, WaitTimer, type WaitOptions } from './wait.ts'

const explainAfterMs = 2_000

/**
 * Waits until a service's tasks match its spec, and prints the progress and finally its URLs.
 * For a job, it waits for the run that the latest create, update or `run` started, if there is one.
 *
 * @throws CommandError if the wait times out or is interrupted, if the update or the run fails, or if
 *   a route is not served after a change of the spec.
 */
export const converge = (
  session: Session,
  id: string,
  options: WaitOptions,
  change: ServiceChange = 'update',
): Promise<void> => new ServiceWatcher(session, id, options, change).run()

const silentView: ProgressView = { show: () => {}, printLine: () => {}, end: () => {} }

class ServiceWatcher {
  readonly #session: Session
  readonly #id: string
  readonly #options: WaitOptions
  readonly #change: ServiceChange
  readonly #view: ProgressView
  readonly #startedMs: number
  readonly #canary: CanaryWatch
  readonly #release: ReleaseWatch
  #failure: CommandError | null = null
  #nodeNames = new Map<string, string>()
  #service: ApiService | null = null
  #state: Convergence | null = null
  #runTasks: readonly ApiTask[] = []
  /** The run of a job that is awaited, also if a later one has started. */
  #iteration: number | null = null
  /** The last line to print for a job. */
  #jobOutcome: string | null = null
  #lastUpdateMessage = ''
  #explanation: ApiExplanation = { Lines: [], Hint: '' }

  constructor(session: Session, id: string, options: WaitOptions, change: ServiceChange) {
    this.#session = session
    this.#id = id
    this.#options = options
    this.#change = change
    this.#view = options.isQuiet ? silentView : createProgressView(session.io)
    this.#startedMs = session.io.nowMs()
    this.#canary = new CanaryWatch(session)
    this.#release = new ReleaseWatch(session, options)
  }

  async run(): Promise<void> {
    const { io } = this.#session
    const timer = new WaitTimer(this.#options, this.#startedMs)
    const routes = new RouteWatch(this.#session, this.#options, (it) => this.#view.printLine(it))
    const hasEnded = await pollUntil(io, async () => {
      this.#state = await this.#poll().catch(nullIfTransient)
      this.#failure = this.#state?.failure ?? null
      if (this.#failure !== null || this.#jobOutcome !== null || this.#needsNextPromotion) {
        return true
      }
      timer.observe(this.#state, io.nowMs())
      if (timer.expiredMs !== null) {
        this.#failure = await this.#timedOut(timer.expiredMs)
        return true
      }
      if (!timer.isStable || this.#service === null) return false
      const keepsRoutes = this.#change === 'scale' || this.#change === 'none'
      return keepsRoutes || routes.poll([this.#service], this.#startedMs)
    }).finally(() => this.#view.end())

    if (!hasEnded) throw this.#interrupted()
    if (this.#failure) throw await this.#release.explain(this.#failure)
    if (routes.failure) {
      await this.#release.explainOutage()
      throw routes.failure
    }

    if (this.#needsNextPromotion) return
    if (this.#jobOutcome !== null) this.#view.printLine(`job ${this.#name} ${this.#jobOutcome}`)
    else if (this.#service !== null) await this.#report(this.#service)
  }

  async #poll(): Promise<Convergence | null> {
    const { client } = this.#session
    // The tasks are read second, so that they show why an update or a run has failed.
    const service = (this.#service = await client.call('GET /services/{}', this.#id))
    if (this.#iteration !== null || isActiveJob(service)) return this.#pollRun(service)

    const [tasks, current] = await Promise.all([
      client.call('GET /tasks', { query: { filters: { service: [this.#id] } } }),
      client.call('GET /tasks', {
        query: { filters: { service: [this.#id], '_up-to-date': ['true'] } },
      }),
    ])
    const state = convergenceOf(service, tasks, current, this.#change)
    await this.#release.observe(service, tasks)
    if (this.#change === 'update' && this.#release.fate === 'replaced') {
      return { ...state, failure: replacedError(this.#name) }
    }

    await this.#show(state.progress, await this.#canary.linesOf(service))
    await this.#explain(tasks, state.progress)
    const { State, Message = '' } = service.UpdateStatus ?? {}
    if (State === 'rollback_started' && this.#lastUpdateMessage !== Message) {
      this.#lastUpdateMessage = Message
      this.#view.printLine(withTaskError(Message, tasks))
    }
    return state
  }

  /**
   * Polls the awaited run of a job, and shows its progress. Returns null if the request started no
   * run, because the job has a schedule.
   */
  async #pollRun(job: ApiService): Promise<Convergence | null> {
    if (job.JobStatus?.IsRequested === true) this.#iteration ??= job.JobStatus.JobIteration.Index
    if (this.#iteration === null) {
      const next = job.JobStatus?.NextExecution
      this.#jobOutcome = next ? `is scheduled for ${next}` : 'is not scheduled'
      return null
    }
    const tasks = await this.#session.client.call('GET /tasks', {
      query: { filters: { service: [this.#id] } },
    })
    await this.#release.observe(job, tasks)
    this.#runTasks = tasks.filter(({ JobIteration }) => JobIteration?.Index === this.#iteration)
    const { run, ...state } = runConvergenceOf(job, tasks, this.#iteration)
    await this.#show(state.progress)
    if (state.isDone) this.#jobOutcome = run.Message ? `completed; ${run.Message}` : 'completed'
    return state
  }

  async #show(progress: ServiceProgress, notes: readonly string[] = []): Promise<void> {
    const nodeIds = progress.tasks.flatMap(({ NodeID }) => NodeID ?? [])
    if (nodeIds.some((id) => !this.#nodeNames.has(id))) {
      this.#nodeNames = await loadNodeNames(this.#session)
      for (const id of nodeIds) this.#nodeNames.getOrInsert(id, id)
    }
    this.#view.show(progress, this.#nodeNames, notes)
  }

  /** Prints why tasks are pending, whenever the explanation changes. */
  async #explain(tasks: readonly ApiTask[], progress: ServiceProgress): Promise<void> {
    if (progress.isDone || this.#session.io.nowMs() - this.#startedMs < explainAfterMs) return
    const isWaiting = progress.tasks.some(({ NodeID }) => NodeID === undefined)
    if (!isWaiting && progress.tasks.length >= progress.desired && progress.desired > 0) return
    const reasons = await this.#session.client.call('GET /services/{}/explanation', this.#id)
    const explanation = withTaskErrors(reasons, tasks)
    const isNew = explanation.Lines.join('\n') !== this.#explanation.Lines.join('\n')
    if (explanation.Lines.length === 0 || !isNew) return
    this.#explanation = explanation
    if (progress.tasks.some((task) => task.NodeID === undefined && routineWaitOf(task))) return
    this.#view.printLine('tasks are waiting for a node:')
    for (const line of explanation.Lines) this.#view.printLine(` * ${line}`)
    if (explanation.Hint !== '') this.#view.printLine(`hint: ${explanation.Hint}`)
  }

  async #report(service: ApiService): Promise<void> {
    const { io, client } = this.#session
    const unplaced = this.#state?.progress.tasks.filter(({ NodeID }) => NodeID === undefined)
    for (const error of errorsOf(unplaced)) io.err(`warning: not all replicas run: ${error}\n`)
    // A task that runs can have an error, such as a closed target port.
    const running = this.#state?.progress.tasks.filter(({ Status }) => Status.State === 'running')
    for (const error of errorsOf(running)) io.err(`warning: ${error}\n`)
    if (this.#options.isQuiet) return
    io.out(`service ${this.#name} ${isStopped(service.Spec.Labels) ? 'is stopped' : 'converged'}\n`)
    if (service.ServiceStatus?.DesiredTasks !== 0) {
      await printUrls(this.#session, [{ service, tasks: running }], await client.call('GET /nodes'))
    }
  }

  /**
   * Whether this promotion has led to a canary step without a time, which only another
   * `service promote` ends.
   */
  get #needsNextPromotion(): boolean {
    const { StartedAt, Seconds, Hold } = this.#service?.Traffic?.Canary ?? {}
    return this.#change === 'promote' && StartedAt !== undefined && (Seconds ?? Hold) === undefined
  }

  get #name(): string {
    return this.#service?.Spec.Name ?? this.#id
  }

  #interrupted(): CommandError {
    const [subject, ps] = this.#iteration === null ? ['operation', 'ps'] : ['job', 'ps --no-trunc']
    return new CommandError(exitCodes.interrupted, {
      what: `stopped waiting; the ${subject} continues in the background`,
      hint: `follow it with \`meshctl service ${ps} ${this.#name}\``,
    })
  }

  async #timedOut(timeoutMs: number): Promise<CommandError> {
    const ps = `meshctl service ps --no-trunc ${this.#name}`
    if (this.#iteration !== null) {
      const explanation = this.#session.client.call('GET /services/{}/explanation', this.#id)
      const { Lines = [] } = (await explanation.catch(() => null)) ?? {}
      const started = this.#runTasks.filter(({ Status }) => Status.State !== 'ready')
      return new CommandError(exitCodes.notConverged, {
        what: `job ${this.#name} did not complete within ${timeoutMs / 1000} s, and continues in the background`,
        why: (Lines.length > 0 ? Lines : errorsOf(started)).join('; '),
        hint: `follow it with \`${ps}\``,
      })
    }

    const progress = this.#state?.progress
    const counts = progress && `${progress.running} out of ${progress.desired} tasks are running`
    const state = this.#state?.isWorking ? 'its canary goes on in the background' : counts
    const { Lines, Hint } = this.#explanation
    const lastError = this.#state?.lastError ?? (this.#state?.isDone ? unmonitoredText : undefined)
    return new CommandError(exitCodes.notConverged, {
      what: `service ${this.#name} did not converge within ${timeoutMs / 1000} s: ${state ?? 'the cluster is not responding'}`,
      why: (Lines.length > 0 ? Lines : errorsOf(progress?.tasks)).join('; ') || lastError,
      hint: Hint || ps,
    })
  }
}

/** Falls back to the errors of the pending tasks if the leader has no explanation. */
function withTaskErrors(explanation: ApiExplanation, tasks: readonly ApiTask[]): ApiExplanation {
  if (explanation.Lines.length > 0) return explanation
  return { ...explanation, Lines: errorsOf(tasks.filter(({ NodeID }) => NodeID === undefined)) }
}
