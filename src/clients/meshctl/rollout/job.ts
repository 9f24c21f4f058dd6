// Waits for a run of a job, and reports its outcome.
import { isTransient } from '../../api-client/client-error.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import type { JobRun } from '#model/docker.ts'
import { runsOf } from '#model/jobs/job.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { ProgressView } from '../output/progress-view.ts'
import { jobProgressOf, type ServiceProgress } from '../output/progress.ts'
import { loadNodeNames } from '../output/task-listing.ts'
import type { Session } from '../session/session.ts'

const pollMs = 200
/** Without `--timeout`, a job may run for any time, but not be without a running task for longer. */
const maxIdleMs = 600_000
const maxUnplacedMs = 60_000

/** The error for a job whose run failed, if the latest create, update or `run` started that run. */
export function jobFailure({ Spec, JobStatus: status }: ApiService): CommandError | null {
  return status?.IsRequested === true ? runFailure(Spec.Name, status) : null
}

function runFailure(name: string, { State, Message = '' }: JobRun): CommandError | null {
  if (State === 'replaced') {
    const what = `job ${name} was replaced by a later run before it completed`
    return new CommandError(exitCodes.error, { what })
  }
  if (State !== 'failed') return null
  return new CommandError(exitCodes.error, {
    what: `job ${name} failed`,
    why: Message,
    hint: `read its output with \`meshctl service logs ${name}\``,
  })
}

/**
 * Waits for the run that the latest create, update or `run` of a job started. It returns at once
 * if that request started none, because the job has a schedule.
 *
 * @param timeoutMs - Null selects the default limits.
 * @throws CommandError if the run fails or is replaced, or if the wait times out or is interrupted.
 */
export async function waitForJob(
  session: Session,
  job: ApiService,
  { view, timeoutMs }: { readonly view: ProgressView; readonly timeoutMs: number | null },
): Promise<void> {
  const { Name } = job.Spec
  if (job.JobStatus?.IsRequested !== true) {
    const next = job.JobStatus?.NextExecution
    return view.printLine(`job ${Name} ${next ? `is scheduled for ${next}` : 'is not scheduled'}`)
  }
  const { io } = session
  const interrupt = io.watchInterrupt()
  const poller = new RunPoller(session, job.ID, job.JobStatus.JobIteration.Index, view)
  const startedMs = io.nowMs()
  let activeAtMs = startedMs
  for (;;) {
    const { run, progress } = await poller.poll()
    if (run !== undefined && run.State !== 'running') {
      const failure = runFailure(Name, run)
      if (failure !== null) throw failure
      view.end()
      return view.printLine(`job ${Name} completed${run.Message ? `; ${run.Message}` : ''}`)
    }
    const hint = `follow it with \`meshctl service ps --no-trunc ${Name}\``
    if (interrupt.aborted) {
      const what = 'stopped waiting; the job continues in the background'
      throw new CommandError(exitCodes.interrupted, { what, hint })
    }
    if (progress?.tasks.some(isFirstAttemptRunning)) activeAtMs = io.nowMs()
    const limitMs = timeoutMs ?? (progress?.isUnplaced ? maxUnplacedMs : maxIdleMs)
    if (io.nowMs() - (timeoutMs === null ? activeAtMs : startedMs) >= limitMs) {
      const what = `job ${Name} did not complete within ${limitMs / 1000} s, and continues in the background`
      throw new CommandError(exitCodes.notConverged, { what, why: await poller.reason(), hint })
    }
    await io.sleep(pollMs)
  }
}

/** A task that fails quickly and is restarted for ever must not keep the command waiting. */
export const isFirstAttemptRunning = ({ Status, Restarts }: ApiTask): boolean =>
  Status.State === 'running' && Restarts === undefined

/** Reads one run of a job and shows its progress. */
class RunPoller {
  readonly #session: Session
  readonly #id: string
  readonly #iteration: number
  readonly #view: ProgressView
  #nodeNames = new Map<string, string>()
  #tasks: readonly ApiTask[] = []

  constructor(session: Session, id: string, iteration: number, view: ProgressView) {
    this.#session = session
    this.#id = id
    this.#iteration = iteration
    this.#view = view
  }

  /** Returns nothing while the cluster is unavailable, for example during a leader election. */
  async poll(): Promise<{ readonly run?: JobRun; readonly progress?: ServiceProgress }> {
    const { client } = this.#session
    const isOwn = ({ JobIteration }: Pick<ApiTask, 'JobIteration'>): boolean =>
      JobIteration?.Index === this.#iteration
    try {
      // The tasks are read second, so that they are no older than the outcome.
      const service = await client.service(this.#id)
      this.#tasks = (await client.tasks({ service: [this.#id] })).filter(isOwn)
      if (this.#tasks.some(({ NodeID }) => NodeID !== undefined && !this.#nodeNames.has(NodeID))) {
        this.#nodeNames = await loadNodeNames(this.#session)
      }
      const progress = jobProgressOf(service, this.#tasks)
      this.#view.show(progress, this.#nodeNames)
      const run = service.JobStatus && runsOf(service.JobStatus).find(isOwn)
      return {
        run: run ?? { JobIteration: { Index: this.#iteration }, State: 'replaced' },
        progress,
      }
    } catch (error) {
      if (isTransient(error)) return {}
      throw error
    }
  }

  /** Why the run has not ended, as far as the cluster knows. */
  async reason(): Promise<string> {
    const explanation = await this.#session.client.explain(this.#id).catch(() => null)
    const errors = this.#tasks.flatMap(({ Status }) =>
      Status.State === 'ready' ? [] : (Status.Err ?? []),
    )
    return (explanation?.Lines.length ? explanation.Lines : [...new Set(errors)]).join('; ')
  }
}
