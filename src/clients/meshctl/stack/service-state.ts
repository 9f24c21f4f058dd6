// Words how far one service of a stack has come.
import type { ApiTask } from '#model/responses/objects.ts'
import { errorKeyOf, isRunning, routineWaitOf } from '../output/progress.ts'
import { hasRouteLabels } from '../output/service-urls.ts'
import { errorsOf, unmonitoredText, type ServiceChange } from '../rollout/convergence.ts'
import type { ServiceState, ServiceWait } from '../rollout/service-wait.ts'

/** One line for the user. */
interface StatusLine {
  readonly text: string
  /** What stays equal when the task's error in `text` recurs. Absent if `text` has no such error. */
  readonly key?: string | undefined
}

/** Describes a service whose turn has come. */
export function statusOf(wait: ServiceWait): StatusLine {
  const { state, failure } = wait
  switch (failure?.kind) {
    case 'removed':
    case 'replaced':
      return { text: failure.kind }
    case 'timed-out':
      return { text: `timed out, ${failure.error.text.why}` }
    case 'tasks':
    case undefined:
      return state === null ? { text: 'starting' } : describeState(state, wait.goal.change)
  }
}

/** Describes the progress, with the first error of a task, or else with what a task waits for. */
function describeState(state: ServiceState, change: ServiceChange = 'update'): StatusLine {
  const { isDone, progress } = state.convergence
  if (hasRunEarlier(state, change)) return { text: 'not run again; its last run succeeded' }
  const text = state.job === undefined ? describeTasks(state) : describeJob(state)
  if (state.job !== undefined && isDone) return { text }

  const waits = progress.tasks.flatMap((task) => routineWaitOf(task) ?? [])
  const failed = progress.tasks.filter(hasUnusualError)
  const [error] = [...errorsOf(failed), ...waits]
  if (!error) return { text }
  return { text: `${text}: ${error}`, key: failed[0] && `${text}: ${errorKeyOf(failed[0])}` }
}

/** Whether a job or a service has completed a run that the command did not start. */
function hasRunEarlier(
  { service, convergence, job }: ServiceState,
  change: ServiceChange,
): boolean {
  if (job !== undefined) return job.run?.State === 'completed' && change === 'none'
  const isOld = ({ SpecVersion }: ApiTask): boolean => SpecVersion.Index < service.SpecVersion.Index
  const { hasCompleted = false, progress } = convergence
  return hasCompleted && (change === 'none' || progress.tasks.every(isOld))
}

/**
 * Whether an update has a new task that serves a route or a published port. In an update, a task runs only
 * once it is ready. A canary is left out, because its own lines say what it serves.
 *
 * @param elapsedMs - The time since the update was submitted. An older task is not new: after a rollback
 *   between the requests of one poll, it counts as up to date.
 */
export function servesNewVersion({ service, current }: ServiceState, elapsedMs: number): boolean {
  const hasClients = hasRouteLabels(service) || Boolean(service.Endpoint?.Ports?.length)
  const isUpdate =
    service.UpdateStatus?.State === 'updating' && service.Traffic?.Canary === undefined
  const started = current.filter(({ UptimeMs = 0 }) => UptimeMs <= elapsedMs)
  return hasClients && isUpdate && started.some((task) => isRunning(task) && !task.Status.Err)
}

/** Whether a task has an error that is not only the normal wait for a volume or for its port. */
export const hasUnusualError = (task: ApiTask): boolean =>
  Boolean(task.Status.Err) && routineWaitOf(task) === null

function describeTasks(state: ServiceState): string {
  const { service, convergence } = state
  const { hasCompleted, isUpdating, failure } = convergence
  const counts = hasCompleted ? 'completed' : describeCounts(state)
  const phase = isUpdating || failure ? phases[service.UpdateStatus?.State ?? ''] : undefined
  return phase === undefined ? counts : `${phase}, ${counts}`
}

/** Counts the tasks that run, as in `2/3 running`, or in `0/3 updated, 2 running` while an update has old tasks. */
function describeCounts({ tasks, convergence }: ServiceState): string {
  const { running: upToDate, desired } = convergence.progress
  const running = tasks.filter((task) => isRunning(task) && !task.IsLost).length
  return convergence.isUpdating && running > upToDate
    ? `${upToDate}/${desired} updated, ${running} running`
    : `${upToDate}/${desired} running`
}

const phases: Readonly<Record<string, string>> = {
  updating: 'updating',
  paused: 'update paused',
  rollback_started: 'rolling back',
  rollback_paused: 'rollback paused',
  rollback_completed: 'rolled back',
}

function describeJob({ service: { Spec, JobStatus }, job }: ServiceState): string {
  if (job?.run) return job.run.State
  if (Spec.Labels?.['mesh.job.schedule'] === undefined) return 'not started'
  const next = JobStatus?.NextExecution
  return next === undefined ? 'scheduled' : `scheduled, next run at ${next}`
}

/** Describes a service for a timeout. Between two attempts, only the failed task has the cause. */
export function describeLastState(state: ServiceState | null): string {
  if (state === null) return 'the cluster is not responding'
  const { lastError, progress, isDone } = state.convergence
  const { text } = describeState(state)
  const cause = lastError ?? (isDone ? unmonitoredText : undefined)
  const hasCause = errorsOf(progress.tasks).length > 0
  return cause === undefined || hasCause ? text : `${text}: ${cause}`
}
