// Sums up the state of a node, a service, a task or a certificate in a word and a colour.
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import { isLocalhostName } from '#model/certificates/localhost.ts'
import type { NodeSummary, ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ReplicaOutlier, ServiceStats, ServingState } from '#model/stats/stats-api.ts'
import { failingSlots } from './task-failures.ts'

/** The meaning of a colour. `busy`: a change is in progress. `idle`: off on purpose. */
export type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'idle'

/** A state for display. The text always carries the meaning; the colour only repeats it. */
export interface HealthLabel {
  readonly tone: Tone
  readonly text: string
}

/** Whether a state is amber or red. */
export const isProblem = ({ tone }: HealthLabel): boolean => tone === 'warn' || tone === 'bad'

const severityOf = (health: HealthLabel): number =>
  health.tone === 'bad' ? 2 : Number(isProblem(health))

/** Orders red states first, and then amber states. */
export const bySeverity = (a: HealthLabel, b: HealthLabel): number => severityOf(b) - severityOf(a)

/** Returns the state of a node. */
export function healthOfNode(node: NodeSummary): HealthLabel {
  if (node.State === 'down') return { tone: 'bad', text: 'Down' }
  if (node.State !== 'ready') return { tone: 'warn', text: 'Unknown' }
  if (node.ManagerStatus === 'unreachable') return { tone: 'warn', text: 'Unreachable' }
  if (node.Availability === 'drain') return { tone: 'idle', text: 'Drain' }
  if (node.Availability === 'pause') return { tone: 'idle', text: 'Pause' }
  return { tone: node.Problems.length > 0 || node.Message ? 'warn' : 'good', text: 'Ready' }
}

/** Whether the service is a job. */
export const isJobService = ({ Mode }: ServiceSummary): boolean => Mode.endsWith('-job')

/** Whether an update or a rollback has begun and is not complete. */
export const hasRollout = (service: ServiceSummary): boolean =>
  !isJobService(service) && service.UpdateStatus?.State.endsWith('completed') === false

const jobStates = {
  scheduled: { tone: 'idle', text: 'Scheduled' },
  running: { tone: 'busy', text: 'Running' },
  completed: { tone: 'idle', text: 'Completed' },
  failed: { tone: 'bad', text: 'Failed' },
  replaced: { tone: 'idle', text: 'Replaced' },
} as const

/**
 * How late a job's run may be before it is shown as overdue. It allows for a browser whose clock
 * differs from the cluster's.
 */
const overdueAfterMs = 5 * 60_000

/** Whether the next run of a job should have started by `nowMs`. */
export const isOverdue = ({ Job, IsStopped }: ServiceSummary, nowMs: number): boolean =>
  !IsStopped && nowMs > Date.parse(Job?.NextExecution ?? '') + overdueAfterMs

/** Returns the state of a service that has no tasks on purpose, or null for any other. */
export function idleStateOf(service: ServiceSummary): HealthLabel | null {
  if (service.IsStopped) return { tone: 'idle', text: 'Stopped' }
  if (service.Traffic?.IsAsleep) return { tone: 'idle', text: 'Asleep' }
  const isScaledToZero = service.Mode === 'replicated' && service.DesiredTasks === 0
  return isScaledToZero ? { tone: 'idle', text: 'Scaled to 0' } : null
}

/** Returns the state of a service. Its `tasks` show whether they keep failing. */
export function healthOfService(
  service: ServiceSummary,
  nowMs: number = Date.now(),
  tasks: readonly TaskSummary[] = [],
): HealthLabel {
  return (
    idleStateOf(service) ??
    healthOfJob(service, nowMs) ??
    healthOfRollout(service) ??
    healthOfReplicas(service, nowMs, tasks)
  )
}

const servingStates = {
  served: null,
  degraded: { tone: 'warn', text: 'Some requests fail' },
  unanswered: { tone: 'warn', text: 'Clients give up' },
  failing: { tone: 'bad', text: 'Requests fail' },
} as const

/** Returns what is wrong with the latest requests of a service, a route or a port, or else null. */
export const healthOfServing = (state: ServingState | null | undefined): HealthLabel | null =>
  state ? servingStates[state] : null

/** Returns the state of a service or a route that has outliers, or else null. */
export function healthOfOutliers(outliers: readonly ReplicaOutlier[] = []): HealthLabel | null {
  if (outliers.length === 0) return null
  const isFailing = outliers.some(({ Kind }) => Kind === 'failing')
  return { tone: 'warn', text: isFailing ? 'Failing replica' : 'Slow replica' }
}

/**
 * Corrects the state of a service by what its clients get, because running tasks do not show that they
 * are served. A state that is as bad stays, since it names the cause.
 */
export function withServing(
  health: HealthLabel,
  stats: Pick<ServiceStats, 'Serving' | 'HasClosedRoute' | 'Outliers'> | undefined,
): HealthLabel {
  if (health.tone === 'idle' || health.tone === 'bad') return health
  if (stats?.HasClosedRoute) return { tone: 'bad', text: 'Route closed' }
  const serving = healthOfServing(stats?.Serving) ?? healthOfOutliers(stats?.Outliers)
  return serving !== null && (serving.tone === 'bad' || health.tone === 'good') ? serving : health
}

/** Returns the state of a job, or null for any other service. */
function healthOfJob(service: ServiceSummary, nowMs: number): HealthLabel | null {
  const { Job, RunningTasks: running } = service
  if (Job === undefined) return null
  if (isOverdue(service, nowMs)) return { tone: 'bad', text: 'Overdue' }
  if (Job.Failed !== undefined) return jobStates.failed
  if (Job.Skipped !== undefined) return { tone: 'warn', text: 'Skips runs' }
  if (Job.State === 'running' && running === 0) return { tone: 'warn', text: 'Waiting' }
  return jobStates[Job.State]
}

/** Returns the state of a canary, an update or a rollback in progress, or null if there is none. */
function healthOfRollout({ Traffic, UpdateStatus }: ServiceSummary): HealthLabel | null {
  if (Traffic?.IsCanaryHeld) return { tone: 'warn', text: 'Canary waits' }
  const canaryPercent = Traffic?.CanaryPercent
  if (canaryPercent !== undefined) return { tone: 'busy', text: `Canary ${canaryPercent}%` }
  if (UpdateStatus?.State === 'updating') return { tone: 'busy', text: 'Updating' }
  if (UpdateStatus?.State === 'rollback_started') return { tone: 'busy', text: 'Rolling back' }
  return null
}

/** Returns the state of a service from its tasks, and from how its last update has ended. */
function healthOfReplicas(
  service: ServiceSummary,
  nowMs: number,
  tasks: readonly TaskSummary[],
): HealthLabel {
  const { RunningTasks: running, DesiredTasks: desired } = service
  const update = service.UpdateStatus?.State

  const isFailing = failingSlots(service, tasks).length > 0
  if (running === 0 && desired > 0) {
    return { tone: 'bad', text: isFailing ? 'Failing' : 'Not running' }
  }
  if (update === 'paused') return { tone: 'warn', text: 'Update paused' }
  if (update === 'rollback_paused') return { tone: 'warn', text: 'Rollback paused' }
  if (isFailing) return { tone: 'bad', text: 'Failing' }

  const hasError = tasks.some((task) => task.State === 'running' && isWanted(task) && task.Err)
  if (running < desired && !hasError && running + countNewReplicas(tasks, nowMs) >= desired) {
    return { tone: 'busy', text: 'Scaling up' }
  }
  if (running < desired || hasError) return { tone: 'warn', text: 'Degraded' }
  if (desired === 0) return { tone: 'idle', text: 'No tasks' }
  const hasFailedUpdate = update === 'rollback_completed' && !service.IsManualRollback
  if (hasFailedUpdate) return { tone: 'warn', text: 'Rolled back' }
  return { tone: 'good', text: 'Running' }
}

/** How long a new replica may take to start before its service counts as degraded. */
const maxStartMs = 5 * 60_000

/** Counts the tasks that are starting without trouble, and that replace no other task. */
function countNewReplicas(tasks: readonly TaskSummary[], nowMs: number): number {
  const isStarting = (task: TaskSummary): boolean =>
    isWanted(task) &&
    !hasEnded(task) &&
    task.State !== 'running' &&
    !task.Err &&
    nowMs - task.CreatedAtMs < maxStartMs
  const kept = tasks.filter(({ DesiredState }) => DesiredState !== 'remove')
  const slots = Map.groupBy(kept, ({ Slot, NodeID }) => Slot ?? NodeID)
  return [...slots.values()].filter((slot) => slot.every(isStarting)).length
}

const endStates = new Set(['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'])

/** Whether a task has terminated. */
export const hasEnded = ({ State }: TaskSummary): boolean => endStates.has(State)

/** Whether the orchestrator wants the task to run, now or after a delay. */
export const isWanted = ({ DesiredState }: TaskSummary): boolean =>
  DesiredState !== 'shutdown' && DesiredState !== 'remove'

/**
 * Returns the state of a task. It needs the `node`, because a task on a node that is down keeps its
 * last state in the API.
 */
export function healthOfTask(task: TaskSummary, node: NodeSummary | undefined): HealthLabel {
  const { State: text } = task
  if (text === 'failed' || text === 'rejected') return { tone: 'bad', text }
  if (hasEnded(task)) return { tone: 'idle', text }
  if (node?.State === 'down') return { tone: 'bad', text: 'node down' }
  if (!isWanted(task)) return { tone: 'idle', text: 'stopping' }
  if (text === 'running') return { tone: task.Err ? 'warn' : 'good', text }
  return { tone: text === 'pending' || task.Err ? 'warn' : 'busy', text }
}

const expiryWarningMs = 14 * 24 * 3_600_000

/** Returns the state of a certificate. It is a warning in its last 14 days, unless renewal is ahead. */
export function healthOfCertificate(report: CertificateReport, nowMs: number): HealthLabel {
  const { Status: text, NotAfter = '', RenewAt = '' } = report
  if (text === 'expired' || text === 'failed') return { tone: 'bad', text }
  if (text === 'ordering' || text === 'renewing') return { tone: 'busy', text }
  if (text === 'unused') return { tone: 'idle', text }
  if (text === 'none') {
    // No CA issues a certificate for such a name, so there is nothing to correct.
    return { tone: report.Names.every(isLocalhostName) ? 'idle' : 'warn', text: 'no certificate' }
  }
  if (text === 'not yet valid') return { tone: 'warn', text }
  const isExpiring =
    Date.parse(NotAfter) - nowMs < expiryWarningMs && !(Date.parse(RenewAt) > nowMs)
  return isExpiring ? { tone: 'warn', text: 'expires soon' } : { tone: 'good', text }
}
