// What is wrong with a job, for `doctor`, the metrics and the dashboard.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { parseRfc3339 } from '../formats/rfc3339.ts'
import type { JobStatus } from '../docker.ts'
import type { ServiceView } from '../service.ts'
import { tasksOfService } from '../task.ts'
import { isRunning, runsOf } from './job.ts'
import { missedAfterMs } from '../labels/schedule-labels.ts'

/** Each field is null, or completes a sentence that begins with the name of the job. */
export interface JobProblems {
  /** The latest run that has ended did not complete, or the tasks of a run keep failing. */
  readonly failed: string | null
  /** The run that is due has not begun. */
  readonly overdue: string | null
  /** The latest time of the schedule started no run. */
  readonly skipped: string | null
}

/** Returns null for a service that is not a job, or is stopped. */
export function problemsOfJob(
  catalog: CatalogReader,
  service: ServiceView,
  nowMs: number,
): JobProblems | null {
  const status = service.body.JobStatus
  if (status === undefined || service.mesh.isStopped) return null
  return {
    failed: describeFailedRun(status) ?? describeRetries(catalog, service),
    overdue: describeOverdue(catalog, service, nowMs),
    skipped: service.mesh.schedule === null ? null : describeSkip(status),
  }
}

function describeFailedRun(status: JobStatus): string | null {
  const [last, before] = runsOf(status).filter((run) => !isRunning(run))
  if (last?.State === 'failed') return `failed in run ${last.JobIteration.Index}: ${last.Message}`
  const isNeverDone =
    status.NextExecution !== undefined &&
    last?.State === 'replaced' &&
    before?.State !== 'completed' &&
    before !== undefined
  return isNeverDone ? 'does not complete before its next run replaces it' : null
}

/** The default restart policy retries without end, so such a run never counts as failed. */
const maxQuietRetries = 3

function describeRetries(catalog: CatalogReader, { id }: ServiceView): string | null {
  const { Restarts, PreviousErr = 'no error' } =
    tasksOfService(catalog, id).find(
      ({ isRunnable, body }) => isRunnable && (body.Restarts ?? 0) >= maxQuietRetries,
    )?.body ?? {}
  return Restarts === undefined ? null : `has failed ${Restarts} times in a row: ${PreviousErr}`
}

function describeOverdue(
  catalog: CatalogReader,
  service: ServiceView,
  nowMs: number,
): string | null {
  const { NextExecution, State, LastExecution, JobIteration } = service.body.JobStatus ?? {}
  const isLate = (time = ''): boolean => nowMs > (parseRfc3339(time) ?? Infinity) + missedAfterMs
  if (isLate(NextExecution)) return `is overdue: its run of ${NextExecution} has not started`
  if (State !== 'running' || !isLate(LastExecution)) return null
  const hasNode = tasksOfService(catalog, service.id).some(
    ({ node, body }) => node !== null && body.JobIteration?.Index === JobIteration?.Index,
  )
  return hasNode ? null : `is overdue: its run of ${LastExecution} waits for a node`
}

/** Returns null if a run has started since the last skipped one. */
function describeSkip(status: JobStatus): string | null {
  const { Skipped } = status
  if (Skipped?.AfterRun !== (runsOf(status)[0]?.JobIteration.Index ?? -1)) return null
  return `skipped its run of ${Skipped.At}, because ${Skipped.Reason}`
}
