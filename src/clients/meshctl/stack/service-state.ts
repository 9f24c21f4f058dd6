// How far one service of a stack has come, from one poll.
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { taskStates } from '#model/docker.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { pausedError, restartError, rolledBackError } from '../rollout/converge.ts'
import { isFirstAttemptRunning, jobFailure } from '../rollout/job.ts'
import { jobProgressOf, progressOf } from '../output/progress.ts'

/** The state of a service that was submitted. */
export interface StackServiceState {
  /** One line for the user. */
  readonly text: string
  /** Whether a task of the current spec has been started, healthy or not. */
  readonly hasStarted: boolean
  /** Whether all tasks run, or the job has completed or is scheduled. */
  readonly isDone: boolean
  /** Whether no task has a node. */
  readonly isUnplaced: boolean
  /** Whether a job's task is running. The default timeout does not count that time. */
  readonly isWorking?: boolean
  /** Set if waiting is of no use. */
  readonly failure: CommandError | null
}

/**
 * Evaluates a service.
 *
 * @param upToDate - The ids of the tasks that match the current spec.
 * @param wasChanged - If not, a rollback is that of an earlier deployment, and is no failure.
 */
export function stateOf(
  service: ApiService,
  tasks: readonly ApiTask[],
  upToDate: ReadonlySet<string>,
  wasChanged: boolean,
): StackServiceState {
  const { JobStatus: job, UpdateStatus: update } = service
  const current = tasks.filter(({ ID, JobIteration }) =>
    job === undefined ? upToDate.has(ID) : JobIteration?.Index === job.JobIteration.Index,
  )
  const progress = job ? jobProgressOf(service, current) : progressOf(service, tasks, upToDate)
  const hasStarted = current.some(
    ({ Status }) => taskStates.indexOf(Status.State) >= taskStates.indexOf('starting'),
  )
  const error = progress.tasks.find(({ Status }) => Status.Err)?.Status.Err
  const withError = (text: string): string => (error ? `${text}: ${error.split('\n')[0]}` : text)
  if (job !== undefined) {
    const isScheduled = service.Spec.Labels?.['mesh.schedule'] !== undefined
    // Removing a schedule starts no run, so there is none to wait for.
    const isIdle = job.IsRequested !== true && job.State !== 'running'
    const isDone = isScheduled || isIdle || job.State === 'completed'
    const next = job.NextExecution === undefined ? '' : `, next run at ${job.NextExecution}`
    const outcome = isIdle ? 'not started' : job.State
    return {
      text: isScheduled ? `scheduled${next}` : isDone ? outcome : withError(job.State),
      hasStarted: hasStarted || isDone,
      isDone,
      isUnplaced: progress.isUnplaced,
      isWorking: current.some(isFirstAttemptRunning),
      failure: isScheduled ? null : jobFailure(service),
    }
  }
  const phase = phases[update?.State ?? '']
  const isUpdating = update?.State === 'updating' || update?.State === 'rollback_started'
  const completed = progress.tasks.filter(({ Status }) => Status.State === 'complete')
  // Just after an update, a slot may still have only the completed task of the former spec.
  const isStale = wasChanged && completed.some(({ ID }) => !upToDate.has(ID))
  const isDone = progress.isDone && !isUpdating && !isStale
  // As in Swarm, even an exit with code 0 pauses an update. That is harmless after the last slot.
  const hasCompleted =
    isDone &&
    completed.length > 0 &&
    progress.tasks.every((task) => completed.includes(task) && upToDate.has(task.ID))
  const failure =
    (hasCompleted && update?.State === 'paused' ? null : pausedError(service, tasks)) ??
    (wasChanged ? rolledBackError(service, tasks) : null) ??
    (progress.hasFailedPermanently && !isUpdating
      ? restartError(service.Spec.Name, progress)
      : null)
  const counts = hasCompleted ? 'completed' : `${progress.running}/${progress.desired} running`
  const isPhaseShown = phase !== undefined && (isUpdating || failure !== null)
  return {
    text: withError(isPhaseShown ? `${phase}, ${counts}` : counts),
    hasStarted: hasStarted || isDone,
    isDone,
    isUnplaced: progress.isUnplaced,
    failure,
  }
}

const phases: Readonly<Record<string, string>> = {
  updating: 'updating',
  paused: 'update paused',
  rollback_started: 'rolling back',
  rollback_paused: 'rollback paused',
  rollback_completed: 'rolled back',
}

/** The state of a service that failed without the cluster's involvement. */
export const failedState = (text: string, failure: CommandError): StackServiceState => ({
  text,
  hasStarted: false,
  isDone: false,
  isUnplaced: false,
  failure,
})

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
