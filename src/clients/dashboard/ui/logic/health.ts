// Shows a state as a word and a colour. The API judges releases, services, jobs, backups and certificates.
import type { NodeSummary, ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'
import type { ApiHealth } from '#model/health.ts'
import type { ReplicaOutlier, ServiceStats, ServingState } from '#model/stats/stats-api.ts'

/** The meaning of a colour. `busy`: a change is in progress. `idle`: off on purpose. */
export type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'idle'

/** A state for display. The text always carries the meaning; the colour only repeats it. */
export interface HealthLabel {
  readonly tone: Tone
  readonly text: string
}

const tones: Readonly<Record<ApiHealth['Level'], Tone>> = {
  ok: 'good',
  changing: 'busy',
  idle: 'idle',
  unconfirmed: 'warn',
  warning: 'warn',
  error: 'bad',
}

/** Gives a state from the API its colour. */
export const labelOf = ({ Level, Text }: ApiHealth): HealthLabel => ({
  tone: tones[Level],
  text: Text,
})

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

/** Returns the state of a service that has no tasks on purpose, or null for any other. */
export const idleStateOf = (service: ServiceSummary): HealthLabel | null =>
  service.Health.Level === 'idle' && !isJobService(service) ? labelOf(service.Health) : null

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
