// Reconciles the runs of a job, and starts those that its schedule makes due. The write that starts a
// scheduled run also advances `NextExecution`, and is conditional on the service's version. So a time starts
// at most one run, under any leader.
import { isInFuture } from '#mesh/base/clock.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import type { JobRun, JobStatus } from '#model/docker.ts'
import {
  isRunning,
  jobStatusAfterChange,
  mayOverlapRuns,
  runsOf,
  startRun,
  withNextExecution,
  withRuns,
} from '#model/jobs/job.ts'
import { holdsSlot } from '#model/task.ts'
import {
  correctedDueMs,
  missedAfterMs,
  nextRunMs,
  type Schedule,
} from '#model/labels/schedule-labels.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { jobTimeoutLabel } from '#model/labels/service-labels.ts'
import type { ServiceView } from '#model/service.ts'
import type { Explanation } from '../../scheduler/explain.ts'
import type { Scheduler } from '../../scheduler/scheduler.ts'
import type { ChangeSet } from '../change-set.ts'
import { dependencies } from '../queue/work-queue.ts'
import { removeTask, stopTask } from '../task-lifecycle.ts'
import { reconcileRun } from './job-run.ts'

/**
 * Reconciles a service in one of the job modes.
 *
 * @returns Why nodes of a global job lack a task, or null.
 */
export function reconcileJob(
  changeSet: ChangeSet,
  service: ServiceView,
  scheduler: Scheduler,
): Explanation | null {
  const { nowMs } = changeSet
  const { Spec, JobStatus: stored = jobStatusAfterChange(Spec, null, { nowMs }) } = service.body
  const save = (JobStatus: JobStatus): ServiceView => {
    const current = changeSet.service(service.id) ?? service
    if (jsonEqual(current.body.JobStatus, JobStatus)) return current
    return changeSet.replaceService(current, { ...current.body, JobStatus })
  }
  // The status is written before the tasks of its run, because a full pass drops its last changes.
  const { status, explanation } = reconcileRuns(changeSet, scheduler, save(stored), stored)
  const next = followSchedule(changeSet, status, service)
  const saved = save(next)
  return next === status ? explanation : reconcileJob(changeSet, saved, scheduler)
}

function reconcileRuns(
  changeSet: ChangeSet,
  scheduler: Scheduler,
  service: ServiceView,
  status: JobStatus,
): { readonly status: JobStatus; readonly explanation: Explanation | null } {
  const { mode } = service
  const lastSlot = mode.kind === 'replicated-job' ? mode.completions : 0
  for (const task of changeSet.tasksOf(service.id)) {
    if (task.slot > lastSlot) removeTask(changeSet, task)
  }

  // Find the runs that are still open, and stop the tasks of all others.
  const reachesLaterNodes =
    mode.kind === 'global-job' &&
    status.IsRequested === true &&
    status.IsTimedOut !== true &&
    service.mesh.schedule === null
  const runs = runsOf(status)
  const open = runs.filter((run, at) => isRunning(run) || (at === 0 && reachesLaterNodes))
  const tasksByRun = Map.groupBy(changeSet.tasksOf(service.id).filter(holdsSlot), (task) =>
    open.find(({ JobIteration }) => JobIteration.Index === task.body.JobIteration?.Index),
  )
  for (const task of tasksByRun.get(undefined) ?? []) {
    if (task.isRunnable) stopTask(changeSet, task, 'updated')
  }

  let explanation: Explanation | null = null
  const updated = runs.map((run): JobRun => {
    if (!open.includes(run)) return run
    const progress = reconcileRun({ changeSet, scheduler, service, run }, tasksByRun.get(run) ?? [])
    if (explanation !== null && progress.explanation !== null) {
      // The service waits for what its explanation names, and that covers only one run.
      for (const dependency of dependencies) changeSet.waitFor(service.id, dependency)
    }
    explanation ??= progress.explanation
    const isResumed = !isRunning(run) && isRunning(progress.run)
    const next = isResumed ? { ...progress.run, ResumedAt: changeSet.timestamp } : progress.run
    return isRunning(next) ? enforceTimeout(changeSet, service, next) : next
  })
  return { status: withRuns(status, updated), explanation }
}

/** Fails a run that has exceeded `mesh.job.timeout`, and stops its tasks. */
function enforceTimeout(changeSet: ChangeSet, service: ServiceView, run: JobRun): JobRun {
  const { jobTimeoutMs } = service.mesh
  const field = run.ResumedAt === undefined ? 'LastExecution' : 'ResumedAt'
  const startedMs = parseRfc3339(run[field] ?? '')
  if (jobTimeoutMs === null || startedMs === null) return run
  const isAhead = isInFuture(startedMs, changeSet.nowMs)
  const sinceMs = isAhead ? changeSet.nowMs : Math.max(startedMs, changeSet.leadsSinceMs)
  const deadlineMs = sinceMs + jobTimeoutMs
  if (changeSet.nowMs < deadlineMs) {
    changeSet.requeueAt(service.id, deadlineMs)
    return isAhead ? { ...run, [field]: changeSet.timestamp } : run
  }
  for (const task of changeSet.tasksOf(service.id)) {
    const isOwn = task.body.JobIteration?.Index === run.JobIteration.Index
    if (isOwn && task.isRunnable) stopTask(changeSet, task, 'timed-out')
  }
  const Message = `timed out after ${service.labels[jobTimeoutLabel]} (${jobTimeoutLabel})`
  return { ...run, State: 'failed', Message, IsTimedOut: true }
}

/**
 * Starts or skips the run that is due, or corrects its time. Returns `status` itself if there is
 * nothing to do.
 */
function followSchedule(
  changeSet: ChangeSet,
  status: JobStatus,
  { id, mesh: { schedule } }: ServiceView,
): JobStatus {
  const { nowMs } = changeSet
  const dueMs = parseRfc3339(status.NextExecution ?? '')
  if (schedule === null || dueMs === null) return status
  if (nowMs < dueMs) {
    const correctedMs = correctedDueMs(schedule, dueMs, nowMs)
    if (correctedMs !== dueMs) return { ...status, NextExecution: formatRfc3339(correctedMs) }
    changeSet.requeueAt(id, dueMs)
    return status
  }

  const advanced = withNextExecution(status, schedule, nowMs)
  const Reason = reasonToSkip(status, schedule, nowMs)
  if (Reason === null) return startRun(advanced, { nowMs, schedule, isRequested: false })
  const Count = (status.Skipped?.Count ?? 0) + 1
  return {
    ...advanced,
    Skipped: {
      Count,
      At: formatRfc3339(dueMs),
      Reason,
      AfterRun: runsOf(status)[0]?.JobIteration.Index ?? -1,
    },
  }
}

function reasonToSkip(status: JobStatus, schedule: Schedule, nowMs: number): string | null {
  if (schedule.missed === 'skip') {
    const recentMs = nextRunMs(schedule, nowMs - missedAfterMs)
    if (recentMs === null || recentMs > nowMs) return 'the cluster had no leader at that time'
  }
  if (schedule.concurrency === 'replace' || mayOverlapRuns(status, schedule)) return null
  return runsOf(status).some(isRunning) ? 'an earlier run was still running' : null
}
