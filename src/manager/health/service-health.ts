// Sums up the rules for a service or a job in one state, for a client to show.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { healthOfFinding, type Finding } from '#model/diagnosis/report.ts'
import type { ApiHealth } from '#model/health.ts'
import type { JobStatus } from '#model/docker.ts'
import { problemsOfJob, type JobProblems } from '#model/jobs/job-problems.ts'
import { hasProcess, taskRecordOf, type ClusterView } from '#model/observed.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import type { ServiceView } from '#model/service.ts'
import { hasEndedByItself, holdsSlot, tasksOfService, type TaskView } from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { reportedError } from '../orchestrator/task-status.ts'
import { checkJob } from './job-rules.ts'
import { unknownNode } from './reference-rules.ts'
import { checkService, type ServiceContext } from './service-rules.ts'

/** What the caller has already derived about a service. */
interface ServiceCounts {
  readonly desiredTasks: number
  readonly isAsleep: boolean
}

/** A rule's finding, if it has one, with the name of the state that it gives. */
type NamedFinding = readonly [text: string, finding: Finding | null | undefined]

/** Returns the state of a service or a job. It is `ok` only if a live node reports a process for each task. */
export function healthOfService(
  context: ServiceContext,
  service: ServiceView,
  { desiredTasks, isAsleep }: ServiceCounts,
): ApiHealth {
  const { view, nowMs } = context
  const { Inactive, JobStatus } = service.body
  if (Inactive !== undefined) return { Level: 'idle', Text: 'Stopped', Problem: Inactive }
  if (service.mesh.isStopped) return { Level: 'idle', Text: 'Stopped' }
  if (isAsleep) return { Level: 'idle', Text: 'Asleep' }

  const problems = problemsOfJob(view.catalog, service, nowMs)
  if (JobStatus && problems) return healthOfJob(view, service, JobStatus, problems)
  if (isScaledToZero(service.mode)) return { Level: 'idle', Text: 'Scaled to 0' }

  const found = checkService(context, service)
  const tasks = healthOfTasks(view, service, desiredTasks)
  const rollout = healthOfRollout(view.catalog, service)
  // The alert about a service without a ready task waits for its start too.
  const isComingUp = tasks.Level === 'changing'
  const findings: NamedFinding[] = [
    ['Failing', found.failing],
    ['Cannot be placed', found.unplaced ?? unknownNode(view.catalog, service)],
    ['Not serving', isComingUp ? null : found.notServing],
    [nameOfFailedUpdate(service), rollout ? null : found.failedUpdate],
    ['Canary waits', found.heldCanary],
  ]
  return worstOf(findings) ?? rollout ?? tasks
}

function worstOf(findings: readonly NamedFinding[]): ApiHealth | undefined {
  const healths = findings.flatMap(([text, it]) => (it ? healthOfFinding(text, it) : []))
  return healths.find(({ Level }) => Level === 'error') ?? healths[0]
}

function nameOfFailedUpdate({ updateStatus }: ServiceView): string {
  if (updateStatus?.State === 'paused') return 'Update paused'
  return updateStatus?.State === 'rollback_paused' ? 'Rollback paused' : 'Rolled back'
}

/** Returns the state of a canary, an update or a rollback in progress, or null if there is none. */
function healthOfRollout(catalog: CatalogReader, service: ServiceView): ApiHealth | null {
  const canary = canaryOnTrial(trafficStateOf(catalog, service.id), service)
  if (canary) return { Level: 'changing', Text: `Canary ${canary.Percent}%` }
  const state = service.updateStatus?.State
  if (state === 'updating') return { Level: 'changing', Text: 'Updating' }
  return state === 'rollback_started' ? { Level: 'changing', Text: 'Rolling back' } : null
}

/** Whether a task is on its way to run. The successor of a crashed task is a repair, and does not count. */
const isStarting = (task: TaskView): boolean =>
  task.state !== 'running' && !task.hasEnded && !task.body.Restarts

/** Returns the state of a service without a finding, from what its nodes report. */
function healthOfTasks(
  { catalog, observed }: ClusterView,
  { id }: ServiceView,
  desired: number,
): ApiHealth {
  const tasks = tasksOfService(catalog, id)
  const wanted = tasks.filter((it) => it.isRunnable && holdsSlot(it) && it.body.IsLost !== true)
  const hasError = (task: TaskView): boolean => {
    const record = taskRecordOf(observed, task)
    return Boolean(record ? reportedError(record) : task.body.Status.Err)
  }
  const isUp = (task: TaskView): boolean => task.state === 'running' && hasProcess(observed, task)
  const up = wanted.filter(isUp)

  if (desired === 0) return { Level: 'idle', Text: 'No tasks' }
  if (up.length >= desired && !up.some(hasError)) return { Level: 'ok', Text: 'Running' }

  const isOrderly = (task: TaskView): boolean => !hasError(task) && (isUp(task) || isStarting(task))
  const hasLost = tasks.some((it) => !it.hasEnded && it.body.IsLost === true)
  const hasEnded =
    wanted.length < desired && tasks.some((it) => holdsSlot(it) && hasEndedByItself(it))
  if (wanted.every(isOrderly) && !hasLost && !hasEnded) {
    return { Level: 'changing', Text: up.length === 0 ? 'Starting' : 'Scaling up' }
  }
  const isReported = wanted.every((it) => it.state !== 'running' || isUp(it))
  if (!isReported) return { Level: 'unconfirmed', Text: 'Not known to run' }
  return { Level: 'unconfirmed', Text: up.length === 0 ? 'Not running' : 'Degraded' }
}

const jobStates: Readonly<Record<JobStatus['State'], ApiHealth>> = {
  scheduled: { Level: 'idle', Text: 'Scheduled' },
  running: { Level: 'changing', Text: 'Running' },
  completed: { Level: 'idle', Text: 'Completed' },
  failed: { Level: 'error', Text: 'Failed' },
  replaced: { Level: 'idle', Text: 'Replaced' },
}

function healthOfJob(
  { catalog }: ClusterView,
  service: ServiceView,
  { State }: JobStatus,
  problems: JobProblems,
): ApiHealth {
  const { overdue, failed, skipped } = checkJob(service, problems)
  const worst = worstOf([
    ['Overdue', overdue],
    ['Failed', failed],
    ['Skips runs', skipped],
    ['Cannot be placed', unknownNode(catalog, service)],
  ])
  if (worst !== undefined) return worst

  const hasTask = tasksOfService(catalog, service.id).some((it) => it.state === 'running')
  return State === 'running' && !hasTask
    ? { Level: 'unconfirmed', Text: 'Waiting' }
    : jobStates[State]
}
