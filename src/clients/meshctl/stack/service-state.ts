// How far one service of a stack has come, from one poll.
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { taskStates } from '#model/docker.ts'
import { routineWaitOf, errorKeyOf } from '../output/progress.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import {
  convergenceOf,
  errorsOf,
  isActiveJob,
  runConvergenceOf,
  unmonitoredText,
  type Convergence,
  type ServiceChange,
} from '../rollout/convergence.ts'

/** The state of a service that was submitted. */
export interface StackServiceState {
  /** One line for the user. */
  readonly text: string
  /** What stays equal when the task's error in `text` recurs. Absent if `text` has no such error. */
  readonly key?: string | undefined
  /** Whether a task of the current spec has been started, healthy or not. */
  readonly hasStarted: boolean
  /**
   * The service's progress at the last poll. Null if the service was rejected or removed, or has
   * timed out.
   */
  readonly convergence: Convergence | null
  /** The error with which the wait must end, or null while waiting is still of use. */
  readonly failure: CommandError | null
}

/** Adds to the `Convergence` of a service what `depends_on` and the output need. */
export function stateOf(
  service: ApiService,
  tasks: readonly ApiTask[],
  current: readonly ApiTask[],
  change: ServiceChange,
): StackServiceState {
  const upToDate = new Set(current.map(({ ID }) => ID))
  const job = isActiveJob(service) ? service.JobStatus : undefined
  const isCurrent = ({ ID, JobIteration }: ApiTask): boolean =>
    job ? JobIteration?.Index === job.JobIteration.Index : upToDate.has(ID)
  const hasStarted = tasks
    .filter(isCurrent)
    .some(({ Status }) => taskStates.indexOf(Status.State) >= taskStates.indexOf('starting'))

  const stateWith = (convergence: Convergence, text: string): StackServiceState => {
    const { isDone, failure, progress } = convergence
    const waits = progress.tasks.flatMap((task) => routineWaitOf(task) ?? [])
    const others = progress.tasks.filter((task) => routineWaitOf(task) === null)
    const [error] = job && isDone ? [] : [...errorsOf(others), ...waits]
    const line = error ? `${text}: ${error}` : text
    const failed = error ? others.find(({ Status }) => Status.Err) : undefined
    const key = failed && `${text}: ${errorKeyOf(failed)}`
    return { text: line, key, hasStarted: hasStarted || isDone, convergence, failure }
  }

  if (job !== undefined) {
    const run = runConvergenceOf(service, tasks, job.JobIteration.Index)
    const noRun = { ...run, isDone: true, failure: null }
    const next = job.NextExecution === undefined ? '' : `, next run at ${job.NextExecution}`
    if (service.Spec.Labels?.['mesh.job.schedule'] !== undefined) {
      return stateWith(noRun, `scheduled${next}`)
    }
    // Removing a schedule starts no run, so there is none to wait for.
    if (job.IsRequested !== true && job.State !== 'running') return stateWith(noRun, 'not started')
    return stateWith(run, job.State)
  }

  const convergence = convergenceOf(service, tasks, current, change)
  const { progress, hasCompleted, isUpdating, failure } = convergence
  const counts = hasCompleted ? 'completed' : `${progress.running}/${progress.desired} running`
  const phase = isUpdating || failure ? phases[service.UpdateStatus?.State ?? ''] : undefined
  return stateWith(convergence, phase === undefined ? counts : `${phase}, ${counts}`)
}

const phases: Readonly<Record<string, string>> = {
  updating: 'updating',
  paused: 'update paused',
  rollback_started: 'rolling back',
  rollback_paused: 'rollback paused',
  rollback_completed: 'rolled back',
}

/**
 * Makes the state of a service whose failure does not come from its tasks: it was rejected or
 * removed, or has timed out.
 */
export const failedState = (text: string, failure: CommandError): StackServiceState => ({
  text,
  hasStarted: false,
  convergence: null,
  failure,
})

/** Describes a service for a timeout. Between two attempts, only the failed task has the cause. */
export function describeLastState(state: StackServiceState | null): string {
  if (state === null) return 'the cluster is not responding'
  const { lastError, progress, isDone } = state.convergence ?? {}
  const cause = lastError ?? (isDone ? unmonitoredText : undefined)
  const hasCause = errorsOf(progress?.tasks).length > 0
  return cause === undefined || hasCause ? state.text : `${state.text}: ${cause}`
}

/** The state of a service that did not converge in time. */
export const timedOutState = (name: string, last: string, timeoutMs: number): StackServiceState =>
  failedState(
    `timed out, ${last}`,
    new CommandError(exitCodes.notConverged, {
      what: `service ${name} did not converge within ${timeoutMs / 1000} s`,
      why: last,
      hint: `meshctl service ps --no-trunc ${name}`,
    }),
  )
