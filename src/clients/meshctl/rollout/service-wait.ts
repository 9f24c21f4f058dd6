// The wait for one service or job. `converge.ts` runs one wait, and `../stack/rollout.ts` runs a list of waits.
import type { JobRun } from '#model/docker.ts'
import type { ApiExplanation } from '#model/responses/extensions.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { routineWaitOf } from '../output/progress.ts'
import { formatError, type CommandError } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'
import { CanaryWatch } from './canary-watch.ts'
import {
  convergenceOf,
  errorsOf,
  isActiveJob,
  runConvergenceOf,
  type Convergence,
  type ServiceChange,
} from './convergence.ts'
import { imageVolumeWarnings } from './image-volume-warnings.ts'
import { ReleaseWatch, replacedError } from './release-watch.ts'
import type { RouteWatch } from './route-watch.ts'
import { WaitTimer, type WaitOptions } from './wait.ts'

/** Time before the scheduler is asked why tasks are pending. A new task is pending for a moment. */
const explainAfterMs = 2_000

/** What a command waits for. */
export interface WaitGoal {
  readonly change: ServiceChange
  /**
   * Whether the command deploys a stack. A deploy answers for the whole state of each service, also
   * of an unchanged service. Any other command answers only for its own change.
   */
  readonly isDeploy: boolean
  /** How long the command has waited for other services since the change. */
  readonly waitedMs?: number
}

/** What one poll has read about a service. */
export interface ServicePoll {
  readonly service: ApiService
  /** Read after the service, so that they show why an update or a run has failed. */
  readonly tasks: readonly ApiTask[]
  /** The tasks that match the current spec, with their `UptimeMs`. A job does not need them. */
  readonly current: readonly ApiTask[]
}

/** A poll with its evaluation. */
export interface ServiceState extends ServicePoll {
  readonly convergence: Convergence
  /** For a job: the awaited run, or null if there is no run to wait for. */
  readonly job?: { readonly run: JobRun | null }
}

/** Why a wait has failed. `tasks` stands for the failures of `Convergence`. */
export interface WaitFailure {
  readonly kind: 'tasks' | 'replaced' | 'removed' | 'timed-out'
  readonly error: CommandError
}

/** Decides from the polls of one service whether its wait has ended, and how. It prints no progress. */
export class ServiceWait {
  readonly goal: WaitGoal
  readonly startedMs: number
  readonly release: ReleaseWatch
  /** The result of the last poll that was answered. */
  state: ServiceState | null = null
  failure: WaitFailure | null = null
  /** The step and the figures of a canary. Empty unless a canary is on trial. */
  canaryLines: readonly string[] = []
  /** The last reason that the scheduler has given for pending tasks. */
  explanation: ApiExplanation = { Lines: [], Hint: '' }

  readonly #session: Session
  readonly #timer: WaitTimer
  readonly #canary: CanaryWatch
  /** The awaited run of a job. */
  #iteration: number | null = null
  #isStale = false

  /** Starts the timeout, toward which the wait for other services counts. */
  constructor(session: Session, options: WaitOptions, goal: WaitGoal) {
    this.#session = session
    this.goal = goal
    this.startedMs = session.io.nowMs()
    this.release = new ReleaseWatch(session, options)
    this.#timer = new WaitTimer(options, this.startedMs - (goal.waitedMs ?? 0))
    this.#canary = new CanaryWatch(session)
  }

  /** The progress at the last poll. Null if it is not known. */
  get convergence(): Convergence | null {
    return this.#isStale ? null : (this.state?.convergence ?? null)
  }

  /** Whether the service has failed, or has been done for long enough. Its routes are checked later. */
  get isSettled(): boolean {
    return this.failure !== null || this.#timer.isStable || this.needsNextPromotion
  }

  /** Whether this promotion has led to a canary step without a time, which only another `service promote` ends. */
  get needsNextPromotion(): boolean {
    const { StartedAt, Seconds, Hold } = this.state?.service.Traffic?.Canary ?? {}
    const isManualStep = StartedAt !== undefined && (Seconds ?? Hold) === undefined
    return this.goal.change === 'promote' && isManualStep
  }

  /** Whether the command fails if a route of the service is not served. */
  get checksRoutes(): boolean {
    const { change, isDeploy } = this.goal
    if (isDeploy) return true
    const keepsRoutes = change === 'scale' || change === 'none'
    return !keepsRoutes && this.state?.job === undefined && !this.needsNextPromotion
  }

  /** The warnings about the folders that a create or an update leaves without a named volume. */
  get volumeWarnings(): string[] {
    const { state } = this
    if (state === null || this.goal.change !== 'update') return []
    return imageVolumeWarnings(state.service, state.tasks)
  }

  /** Makes the latest run of a job the awaited one. */
  awaitLatestRun({ JobStatus }: ApiService): void {
    this.#iteration = JobStatus?.JobIteration.Index ?? null
  }

  /** Takes the result of one poll. */
  async observe(poll: ServicePoll): Promise<void> {
    const { service, tasks } = poll
    const { change, isDeploy } = this.goal

    // A deploy follows a job's latest run. Another command stays with the run that it has started.
    if (isDeploy) this.#iteration = deployedRunOf(service) ?? this.#iteration
    else this.#iteration ??= requestedRunOf(service)

    // A command that has started no run cannot fail, so it does not read the log of an earlier run.
    const startedNoRun = !isDeploy && this.#iteration === null && isActiveJob(service)
    if (!startedNoRun) await this.release.observe(service, tasks)

    this.state = { ...poll, ...this.#evaluate(poll) }
    this.#isStale = false

    const { convergence, job } = this.state
    // The release of a deploy tells whether it was replaced.
    const awaitsVersion = !isDeploy && change === 'update' && job === undefined
    if (awaitsVersion && this.release.fate === 'replaced') {
      return this.fail('replaced', replacedError(service.Spec.Name))
    }
    if (convergence.failure !== null) this.fail('tasks', convergence.failure)
    this.canaryLines = await this.#canary.linesOf(service)
  }

  #evaluate({ service, tasks, current }: ServicePoll): Omit<ServiceState, keyof ServicePoll> {
    if (this.#iteration !== null) {
      const { run, ...convergence } = runConvergenceOf(service, tasks, this.#iteration)
      return { convergence, job: { run } }
    }
    if (isActiveJob(service)) {
      const last = runConvergenceOf(service, tasks, service.JobStatus?.JobIteration.Index ?? 0)
      return { convergence: { ...last, isDone: true, failure: null }, job: { run: null } }
    }

    const { change, waitedMs } = this.goal
    return { convergence: convergenceOf(service, tasks, current, change, waitedMs) }
  }

  /** Makes the progress unknown until the next `observe`. The service must then become stable again. */
  forgetProgress(): void {
    this.#isStale = true
  }

  /**
   * Advances the timer. Call it after each poll, also after a poll without an answer.
   *
   * @param timeoutError - Words the failure if the timeout has passed, or returns null to go on.
   */
  async checkTime(
    timeoutError: (timeoutMs: number) => CommandError | Promise<CommandError> | null,
  ): Promise<void> {
    if (this.failure !== null || this.needsNextPromotion) return
    this.#timer.observe(this.convergence, this.#session.io.nowMs())
    const { expiredMs } = this.#timer
    const error = expiredMs === null ? null : await timeoutError(expiredMs)
    if (error !== null) this.fail('timed-out', error)
  }

  /** Ends the wait with an error. */
  fail(kind: WaitFailure['kind'], error: CommandError): void {
    this.failure = { kind, error }
  }

  /** Whether tasks lack a node or are missing, and have had the time to be placed. */
  get hasPendingTasks(): boolean {
    const { convergence } = this
    if (convergence === null || convergence.isDone) return false
    if (this.#session.io.nowMs() - this.startedMs < explainAfterMs) return false
    const { tasks, desired } = convergence.progress
    return tasks.some(isUnplaced) || tasks.length < desired || desired === 0
  }

  /**
   * Asks the scheduler why tasks are pending, and returns the lines to print. There are none if the
   * reason is known already, or is only the normal wait for a volume.
   */
  async explainPending(): Promise<string[]> {
    if (this.state === null) return []
    const { service, tasks, convergence } = this.state
    const answer = await this.#session.client.call('GET /services/{}/explanation', service.ID)

    // If the leader has no explanation, the errors of the pending tasks stand in.
    const Lines = answer.Lines.length > 0 ? answer.Lines : errorsOf(tasks.filter(isUnplaced))
    if (Lines.length === 0 || Lines.join('\n') === this.explanation.Lines.join('\n')) return []
    this.explanation = { ...answer, Lines }

    if (convergence.progress.tasks.some((it) => isUnplaced(it) && routineWaitOf(it))) return []
    const hint = answer.Hint === '' ? [] : [`hint: ${answer.Hint}`]
    return ['tasks are waiting for a node:', ...Lines.map((line) => ` * ${line}`), ...hint]
  }
}

/** Whether a task has no node yet. */
export const isUnplaced = ({ NodeID }: ApiTask): boolean => NodeID === undefined

/** Returns the run that the latest create, update or `run` of a job has started, or null. */
function requestedRunOf(service: ApiService): number | null {
  const job = isActiveJob(service) ? service.JobStatus : undefined
  return job?.IsRequested === true ? job.JobIteration.Index : null
}

/** Returns the run that a deploy waits for, or null. It waits for no run of a job with a schedule. */
function deployedRunOf(service: ApiService): number | null {
  const job = isActiveJob(service) ? service.JobStatus : undefined
  if (job === undefined || service.Spec.Labels?.['mesh.job.schedule'] !== undefined) return null
  // Removing a schedule starts no run, so there is none to wait for.
  return job.IsRequested === true || job.State === 'running' ? job.JobIteration.Index : null
}

/** Whether all waits have ended. Once all have settled without a failure, it polls their routes. */
export async function haveEnded(
  waits: readonly ServiceWait[],
  routes: RouteWatch,
): Promise<boolean> {
  if (!waits.every(({ isSettled }) => isSettled)) return false
  if (waits.some(({ failure }) => failure !== null)) return true

  const services = waits.flatMap(({ checksRoutes, state }) =>
    checksRoutes && state !== null ? state.service : [],
  )
  return routes.poll(services, Math.max(...waits.map(({ startedMs }) => startedMs)))
}

/**
 * Prints the warnings about the new versions, the output of the failed tasks, and every failure but the first.
 *
 * @throws CommandError for the first wait that has failed, or else for a route that is not served.
 */
export async function throwIfFailed(
  io: CliIo,
  waits: readonly ServiceWait[],
  routes: RouteWatch,
): Promise<void> {
  const errors: CommandError[] = []
  for (const { failure, release, goal } of waits) {
    if (goal.change === 'update') release.warnOfSharedFailure()
    if (failure !== null) errors.push(await release.explain(failure.error, goal.isDeploy))
  }
  const [first, ...others] = errors
  for (const other of others) io.err(formatError(other))
  if (first !== undefined) throw first

  if (routes.failure === null) return
  for (const { release } of waits) await release.explainOutage()
  throw routes.failure
}
