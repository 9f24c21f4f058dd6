import { mayBeScript } from '#model/default-restart.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { shortenPortList } from '#model/formats/port-list.ts'
import { bySlot, slotOf } from './task-listing.ts'

/** A service's progress towards its desired state, at one poll. */
export interface ServiceProgress {
  readonly desired: number
  readonly running: number
  /** The current task of each slot or node, in order. */
  readonly tasks: readonly ApiTask[]
  readonly isDone: boolean
  /** Whether tasks have failed and the restart policy will not replace them. */
  readonly hasFailedPermanently: boolean
  /** Whether no task has been assigned to a node. */
  readonly isUnplaced: boolean
}

/**
 * Computes the progress of a service from its tasks.
 *
 * @param upToDate - The ids of the tasks that match the current spec. Only those count as
 *   running.
 */
export function progressOf(
  service: ApiService,
  tasks: readonly ApiTask[],
  upToDate: ReadonlySet<string>,
): ServiceProgress {
  const current = newestPerSlot(tasks.filter(({ IsVacated }) => IsVacated !== true))
  const live = current.filter(isLive)
  const finished = current.filter((task) => !isLive(task) && task.Status.State === 'complete')
  const failed = current.filter((task) => !isLive(task) && hasFailed(task))

  const hasFixedCount = service.Spec.Mode?.Global === undefined && !isStopped(service.Spec.Labels)
  const desired = hasFixedCount
    ? (service.Spec.Mode?.Replicated?.Replicas ?? 1)
    : (service.ServiceStatus?.DesiredTasks ?? live.length)
  const running = live.filter(
    (task) => task.Status.State === 'running' && upToDate.has(task.ID),
  ).length

  // An update goes on without the replicas of a lost node that fit nowhere else, and so does a deploy.
  const lostSlots = new Set(
    tasks.filter((it) => it.IsLost && it.DesiredState === 'running').map(slotOf),
  )
  const skipped = live.filter((task) => task.NodeID === undefined && lostSlots.has(slotOf(task)))
  const settled = running > 0 ? running + skipped.length : 0

  // Surplus tasks must be shutting down. A task that completed and is not restarted counts as done.
  const isComplete = finished.length > 0 && running + finished.length >= desired
  const restartCondition = service.Spec.TaskTemplate.RestartPolicy?.Condition ?? 'any'
  const staysDown = ({ Status }: ApiTask): boolean =>
    restartCondition === 'none' || (mayBeScript(service) && Status.State === 'failed')
  return {
    desired,
    running,
    tasks: [...live, ...finished, ...failed].sort(bySlot),
    isDone: live.length === settled && (settled === desired || isComplete),
    hasFailedPermanently: failed.some(staysDown) && live.length === running,
    isUnplaced: desired > 0 && live.every((task) => task.NodeID === undefined),
  }
}

/** Computes the progress of one run of a job. Its completed tasks count as `running`. */
export function jobProgressOf({ Spec }: ApiService, tasks: readonly ApiTask[]): ServiceProgress {
  const current = newestPerSlot(tasks).sort(bySlot)
  const desired = Spec.Mode?.ReplicatedJob?.TotalCompletions ?? current.length
  const completed = current.filter(({ Status }) => Status.State === 'complete').length
  return {
    desired,
    running: completed,
    tasks: current,
    isDone: completed >= desired,
    hasFailedPermanently: false,
    isUnplaced: current.every((task) => task.NodeID === undefined),
  }
}

const isLive = ({ DesiredState, IsLost }: ApiTask): boolean =>
  DesiredState !== 'shutdown' && DesiredState !== 'remove' && IsLost !== true

/** Whether a task runs, and is meant to keep running. */
export const isRunning = (task: ApiTask): boolean => isLive(task) && task.Status.State === 'running'

/** Whether a task has ended with an error. */
export const hasFailed = (task: ApiTask): boolean =>
  task.Status.State === 'failed' || task.Status.State === 'rejected'

function newestPerSlot(tasks: readonly ApiTask[]): ApiTask[] {
  const newest = new Map<string, ApiTask>()
  for (const task of tasks) {
    const other = newest.get(slotOf(task))
    if (other === undefined || isNewer(task, other)) newest.set(slotOf(task), task)
  }
  return [...newest.values()]
}

/**
 * Whether `task` is a more current task of its slot than `other`. A task that is meant to run wins
 * over a task that is not, regardless of their age.
 */
function isNewer(task: ApiTask, other: ApiTask): boolean {
  if (isLive(task) !== isLive(other)) return isLive(task)
  if (task.CreatedAt !== other.CreatedAt) return task.CreatedAt > other.CreatedAt
  return task.Version.Index > other.Version.Index
}

/**
 * Returns what a task waits for, if its error is only a normal wait for a volume or for its port.
 * Otherwise returns null.
 */
export function routineWaitOf({
  Status: { State, Cause },
}: Pick<ApiTask, 'Status'>): string | null {
  if (Cause?.Code === 'volume-wait') return Cause.Reason
  if (Cause?.Code !== 'ports-closed' || State !== 'starting') return null
  const instead = Cause.Listeners.length > 0 ? `; it listens on ${Cause.Listeners.join(', ')}` : ''
  return `waiting for port ${shortenPortList(Cause.Ports)}${instead}`
}

const wordWithDigit = /\b\w*\d\w*/g
const objectId = /\b(?=[a-z]*\d)[a-z\d]{25,}/g
/** The local port in a network error of Go, as in `read udp 10.0.0.1:41234->10.0.0.2:53`. */
const sourcePort = /:\d+(?=->)/g

/** Returns a line without the ids and source ports, which differ when an error recurs. */
export const repetitionKey = (line: string): string =>
  line.replaceAll(objectId, '').replaceAll(sourcePort, '')

/** Returns what stays equal when a task's error recurs, also in the task that waits to replace it. */
export function errorKeyOf({
  Status,
  PreviousErr,
  PreviousCause,
}: Pick<ApiTask, 'Status' | 'PreviousErr' | 'PreviousCause'>): string {
  const isRestarting = Status.Cause?.Code === 'restarting'
  const { Err = '', Cause } = isRestarting ? { Err: PreviousErr, Cause: PreviousCause } : Status

  // The numbers in a task's output, such as times, differ in each run.
  const hasOutput = Cause?.Code === 'exited' || Cause?.Code === 'unhealthy'
  return hasOutput ? JSON.stringify([Cause, Err.replaceAll(wordWithDigit, '')]) : repetitionKey(Err)
}
