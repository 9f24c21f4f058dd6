// What is wrong with a job, for `doctor`, the metrics and the dashboard.
import type { Problem } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { parseRfc3339 } from '../formats/rfc3339.ts'
import type { JobStatus } from '../docker.ts'
import type { ServiceView } from '../service.ts'
import { tasksOfService } from '../task.ts'
import { isRunning, runsOf } from './job.ts'
import { missedAfterMs } from '../labels/schedule-labels.ts'

/**
 * What is wrong with one job. Each field is null unless the job has that problem. `what` completes
 * a sentence that begins with the name of the job. The `why` of a failure may hold the output of a
 * task.
 */
export interface JobProblems {
  /** The latest run that has ended did not complete, or the tasks of a run keep failing. */
  readonly failed: Problem | null
  /** The run that is due has not begun. */
  readonly overdue: Problem | null
  /** The latest time of the schedule started no run. */
  readonly skipped: Problem | null
}

/**
 * Finds out whether a job has failed, is overdue or has skipped a run. Returns null for a service
 * that is not a job, or is stopped.
 */
export function problemsOfJob(
  catalog: CatalogReader,
  service: ServiceView,
  nowMs: number,
): JobProblems | null {
  const status = service.body.JobStatus
  if (status === undefined || service.mesh.isStopped) return null
  const wait = findWait(catalog, service)
  return {
    failed: describeFailedRun(status) ?? describeRetries(catalog, service),
    overdue: describeOverdue(catalog, service, wait, nowMs),
    skipped: service.mesh.schedule === null ? null : describeSkip(status, wait),
  }
}

function describeFailedRun(status: JobStatus): Problem | null {
  const [last, before] = runsOf(status).filter((run) => !isRunning(run))
  if (last?.State === 'failed') {
    return { what: `failed in run ${last.JobIteration.Index}`, why: last.Message ?? '' }
  }
  const isNeverDone =
    status.NextExecution !== undefined &&
    last?.State === 'replaced' &&
    before?.State !== 'completed' &&
    before !== undefined
  return isNeverDone ? { what: 'does not complete before its next run replaces it' } : null
}

/**
 * The number of failures in a row at which the task of a job is reported. The default restart
 * policy retries without end, so such a run never counts as failed.
 */
const maxQuietRetries = 3

function describeRetries(catalog: CatalogReader, { id }: ServiceView): Problem | null {
  const { Restarts, PreviousErr = 'no error' } =
    tasksOfService(catalog, id).find(
      ({ isRunnable, body }) => isRunnable && (body.Restarts ?? 0) >= maxQuietRetries,
    )?.body ?? {}
  return Restarts === undefined
    ? null
    : { what: `has failed ${Restarts} times in a row`, why: PreviousErr }
}

/** Returns why the scheduler has placed none of the tasks that should run now, or null if it has. */
function findWait(catalog: CatalogReader, { id }: ServiceView): string | null {
  const open = tasksOfService(catalog, id).filter((it) => it.isRunnable && !it.hasEnded)
  return open.some(({ node }) => node !== null) ? null : (open[0]?.body.Status.Err ?? null)
}

function describeOverdue(
  catalog: CatalogReader,
  service: ServiceView,
  wait: string | null,
  nowMs: number,
): Problem | null {
  const { NextExecution, State, LastExecution, JobIteration } = service.body.JobStatus ?? {}
  const what = 'is overdue'
  const isLate = (time = ''): boolean => nowMs > (parseRfc3339(time) ?? Infinity) + missedAfterMs
  if (isLate(NextExecution)) return { what, why: `its run of ${NextExecution} has not started` }
  if (State !== 'running' || !isLate(LastExecution)) return null
  const why = `its run of ${LastExecution} waits for a node`
  if (wait !== null) return { what, why: `${why}: ${wait}` }
  const hasNode = tasksOfService(catalog, service.id).some(
    ({ node, body }) => node !== null && body.JobIteration?.Index === JobIteration?.Index,
  )
  return hasNode ? null : { what, why }
}

/**
 * Describes the last run that the schedule has skipped. Returns null if there is none, or if a run
 * has started since.
 */
function describeSkip(status: JobStatus, wait: string | null): Problem | null {
  const { Skipped } = status
  if (Skipped?.AfterRun !== (runsOf(status)[0]?.JobIteration.Index ?? -1)) return null
  const why = wait === null ? '' : `a run waits for a node: ${wait}`
  return { what: `skipped its run of ${Skipped.At}, because ${Skipped.Reason}`, why }
}
