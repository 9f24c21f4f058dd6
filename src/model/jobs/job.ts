// Jobs: their stored status, how a run starts, and how Swarm's API shows their tasks. The task of a job is
// stored like any other task, so agents know nothing of jobs.
import { formatRfc3339, parseRfc3339 } from '../formats/rfc3339.ts'
import type {
  DesiredState,
  JobRun,
  JobStatus,
  Service,
  ServiceMode,
  ServiceSpec,
  Task,
} from '../docker.ts'
import { jsonEqual } from '../json-equal.ts'
import { nextRunMs, scheduleOf, type Schedule } from '../labels/schedule-labels.ts'

/** Whether a mode is `replicated-job` or `global-job`. */
export const isJob = (mode: ServiceMode | undefined): boolean =>
  mode?.ReplicatedJob !== undefined || mode?.GlobalJob !== undefined

/**
 * The most earlier runs that a job's status remembers. It also bounds the number of runs that may
 * overlap.
 */
export const maxEarlierRuns = 9

/** Lists the runs of a job that are remembered, newest first. */
export function runsOf(status: JobStatus): JobRun[] {
  const {
    EarlierRuns = [],
    IsRequested: _a,
    IsOutdated: _b,
    NextExecution: _c,
    Skipped: _d,
    ...latest
  } = status
  return latest.State === 'scheduled' ? [] : [latest, ...EarlierRuns]
}

/**
 * Returns the job's status with its runs replaced. The first run in the list becomes the latest.
 */
export function withRuns(
  status: JobStatus,
  [latest, ...EarlierRuns]: readonly JobRun[],
): JobStatus {
  if (latest === undefined) return status
  const { IsRequested, IsOutdated, NextExecution, Skipped } = status
  return {
    ...latest,
    ...(EarlierRuns.length > 0 && { EarlierRuns }),
    ...(IsRequested !== undefined && { IsRequested }),
    ...(IsOutdated !== undefined && { IsOutdated }),
    ...(NextExecution !== undefined && { NextExecution }),
    ...(Skipped !== undefined && { Skipped }),
  }
}

/** Whether a run still has work to do. */
export const isRunning = ({ State }: JobRun): boolean => State === 'running'

/** Whether the schedule's policy lets a new run start beside those that are running. */
export const mayOverlapRuns = (status: JobStatus, schedule: Schedule | null): boolean =>
  schedule?.concurrency === 'allow' && runsOf(status).filter(isRunning).length <= maxEarlierRuns

/** How a run starts. */
export interface RunStart {
  readonly nowMs: number
  readonly schedule: Schedule | null
  /** A client's request starts it, and not the schedule. */
  readonly isRequested: boolean
}

/**
 * Returns the job's status with a new run. It replaces the runs in progress, unless they may
 * overlap.
 */
export function startRun(status: JobStatus, { nowMs, schedule, isRequested }: RunStart): JobStatus {
  const mayOverlap = mayOverlapRuns(status, schedule)
  const earlier = runsOf(status).map((run): JobRun =>
    isRunning(run) && !mayOverlap ? { ...run, State: 'replaced' } : run,
  )
  const forgotten = earlier.length > maxEarlierRuns && earlier.findLast((run) => !isRunning(run))
  const latest: JobRun = {
    JobIteration: { Index: earlier.length === 0 ? 0 : status.JobIteration.Index + 1 },
    LastExecution: formatRfc3339(nowMs),
    State: 'running',
  }
  const { IsRequested: _a, IsOutdated: _b, ...rest } = status
  const runs = [latest, ...earlier.filter((run) => run !== forgotten)]
  return withRuns(isRequested ? { ...rest, IsRequested: true } : rest, runs)
}

/** Sets the next time of a schedule after `afterMs`, or removes it if there is none. */
export function withNextExecution(
  { NextExecution: _former, ...status }: JobStatus,
  schedule: Schedule | null,
  afterMs: number,
): JobStatus {
  const nextMs = schedule && nextRunMs(schedule, afterMs)
  return nextMs === null ? status : { ...status, NextExecution: formatRfc3339(nextMs) }
}

/** Whether a change from the spec `before` to `spec` runs a job without being forced to. */
export const runsOnChange = (spec: ServiceSpec, before: ServiceSpec | undefined): boolean =>
  isJob(spec.Mode) && scheduleOf(spec.Labels) === null && scheduleOf(before?.Labels) === null

/** How the spec of a job changes. */
interface JobChange {
  readonly nowMs: number
  readonly isRollback?: boolean
  /** The change starts no run, and ends that of a job without a schedule. */
  readonly startsNoRun?: boolean
}

const withoutRunningRuns = (status: JobStatus): JobStatus =>
  withRuns(
    status,
    runsOf(status).map((run) => (isRunning(run) ? { ...run, State: 'replaced' } : run)),
  )

/**
 * Returns the status of a job whose spec is created or changed. As in Swarm, every change runs the
 * job again. A job that has or had a schedule runs only if `ForceUpdate` was raised.
 */
export function jobStatusAfterChange(
  spec: ServiceSpec,
  before: Pick<Service, 'Spec' | 'JobStatus'> | null,
  { nowMs, isRollback = false, startsNoRun = false }: JobChange,
): JobStatus {
  const schedule = scheduleOf(spec.Labels)
  const former = scheduleOf(before?.Spec.Labels)
  const { IsRequested: _former, ...current } = before?.JobStatus ?? neverRun
  // Another manager's clock may have been ahead, and the same time must not be due twice.
  // The leader corrects a time that is too far ahead.
  const afterMs = Math.max(nowMs, parseRfc3339(current.LastExecution ?? '') ?? 0)
  const isSameTimes = jsonEqual(timesOf(schedule), timesOf(former))
  const status = isSameTimes ? current : withNextExecution(current, schedule, afterMs)
  if (startsNoRun) return schedule === null ? withoutRunningRuns(status) : status

  const isForced = before !== null && !isRollback && forceOf(spec) > forceOf(before.Spec)
  if (!runsOnChange(spec, before?.Spec) && !isForced) return status
  return startRun(status, { nowMs, schedule, isRequested: true })
}

/**
 * Returns the status of a job whose secret or config is rotated. That starts no run, so a job without
 * a schedule is marked for the next `stack deploy`.
 */
export const jobStatusAfterRotation = (spec: ServiceSpec, status: JobStatus): JobStatus =>
  scheduleOf(spec.Labels) === null ? { ...status, IsOutdated: true } : status

const neverRun: JobStatus = { JobIteration: { Index: 0 }, State: 'scheduled' }
const timesOf = (schedule: Schedule | null): string[] =>
  schedule === null ? [] : [schedule.pattern, schedule.timeZone]
const forceOf = (spec: ServiceSpec): number => spec.TaskTemplate.ForceUpdate ?? 0

/** A task's slot as users see it. Swarm numbers the slots of a job from 0; they are stored from 1. */
export const visibleSlot = ({ Slot, JobIteration }: Task): number | undefined =>
  Slot !== undefined && JobIteration !== undefined ? Slot - 1 : Slot

/** A task's desired state as users see it. Swarm wants the task of a job to be `complete`. */
export function visibleDesiredState({
  DesiredState,
  JobIteration,
  Status,
}: Task): DesiredState | 'complete' {
  const hasCompleted = DesiredState === 'shutdown' && Status.State === 'complete'
  const isMeantToComplete = DesiredState === 'running' || hasCompleted
  return JobIteration !== undefined && isMeantToComplete ? 'complete' : DesiredState
}

/** Whether a task belongs to the latest run of a job. True for every task of another service. */
export const isInLatestRun = (task: Task, service: Service | undefined): boolean =>
  task.JobIteration?.Index === service?.JobStatus?.JobIteration.Index
