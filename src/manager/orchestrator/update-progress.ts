// Derives the progress of an update in one slot from its tasks alone, so any leader can continue.
import { restartsAsServer } from '#model/default-restart.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { defaultUpdateDeadlineMs } from '#model/labels/service-labels.ts'
import type { ServiceView } from '#model/service.ts'
import {
  compareTaskStates,
  endedAtMs,
  hasEndedByItself,
  newestFirst,
  runningAtMs,
  runTimeMs,
  type TaskView,
  wasInterrupted,
} from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { isTaskDirty } from './task-dirty.ts'
import { followsDeploy, releasedAtMs } from './deploys/gates.ts'
import { copiedAtMs } from './restore-points/gates.ts'
import { classifyTaskMounts, writesData } from '#model/volumes/mounts.ts'

/** The progress of an update in one slot. For a global service, a node is a slot. */
export interface UpdateProgress {
  /** The slot's dirty task, running or terminated, has yet to be replaced. */
  readonly isWaiting: boolean
  /** The slot is or was part of this update. */
  readonly isIncluded: boolean
  /** The slot counts against the parallelism. */
  readonly isBusy: boolean
  /** When the slot stops counting against the parallelism. Null if that is not known yet. */
  readonly freeAtMs: number | null
  /** When the update no longer waits for this slot. Null if that is not known yet. */
  readonly doneAtMs: number | null
  readonly failure: UpdateFailure | null
  /** When the slot fails for lack of progress. */
  readonly deadlineAtMs: number | null
}

/** A new task terminated within the monitor period, did not run before the deadline, or kept answering 404 or 500. */
export interface UpdateFailure {
  readonly kind: 'ended-early' | 'no-progress' | 'refused'
  readonly task: TaskView
}

/** The tasks of a slot, classified for an update. */
export interface SlotTasks {
  readonly tasks: readonly TaskView[]
  /** Runnable tasks that must be replaced. */
  readonly dirty: readonly TaskView[]
  /** The task that replaces or has replaced the dirty tasks. */
  readonly successor: TaskView | null
  /** No successor can be created now. */
  readonly isBlocked?: boolean
}

/** Whether an update or a rollback is in progress and not paused. */
export function isUpdating({ updateStatus }: ServiceView): boolean {
  return updateStatus?.State === 'updating' || updateStatus?.State === 'rollback_started'
}

/** Whether an update or a rollback has failed, and waits for the operator. */
export function isUpdatePaused({ updateStatus }: ServiceView): boolean {
  return updateStatus?.State === 'paused' || updateStatus?.State === 'rollback_paused'
}

/** Computes the progress of the service's update in one slot. */
export function slotProgress(
  slot: SlotTasks,
  service: ServiceView,
  changeSet: ChangeSet,
): UpdateProgress {
  const { nowMs, leadsSinceMs } = changeSet
  const { tasks, dirty, successor } = slot
  const created = tasks.filter((task) => isCreatedByUpdate(task, service))
  const isEmpty = tasks.every((task) => !task.isRunnable)
  const isVacant = isEmpty && awaitsFirstAttempt(tasks, service)
  // A dirty task beside a running successor is stopped in this same pass.
  const isWaiting = isVacant || (dirty.length > 0 && successor?.state !== 'running')
  const isChanging = isWaiting && successor !== null
  // This also holds after a later spec change, such as a scale, that left the successor clean.
  const isStarting = successor?.body.IsUpdate === true && successor.state !== 'running'
  // While the update is paused, a vacant slot gets a plain restart, which must not hold up a drain.
  const isRefilledByUpdate = isVacant && !isUpdatePaused(service)
  const hasStarted = created.length > 0 || isRefilledByUpdate || isChanging || isStarting

  const pending = pendingSince(slot, service, { hasStarted, isVacant })
  // The time for a restore point, or for a job, is not the task's.
  const isPrepared = pending !== null && compareTaskStates(pending.task.state, 'ready') >= 0
  const heldUntilMs = isPrepared
    ? [copiedAtMs, releasedAtMs].map((it) => it(changeSet, service))
    : []
  const earliestMs = Math.max(leadsSinceMs, ...heldUntilMs)
  const deadlineAtMs =
    pending === null ? null : Math.max(pending.sinceMs, earliestMs) + deadlineMs(service)
  const failed = created.find((task) => isFailedAttempt(task, service))
  let failure: UpdateFailure | null = failed ? { kind: 'ended-early', task: failed } : null
  if (pending !== null && nowMs >= (deadlineAtMs ?? Infinity)) {
    failure ??= { kind: 'no-progress', task: pending.task }
  }
  if (pending !== null && isRefused(changeSet, pending.task, service)) {
    failure ??= { kind: 'refused', task: pending.task }
  }
  const isRetrying = isChanging && failure?.kind === 'ended-early'

  const { delayMs, monitorMs } = service.rollout
  // When a wait ends that begins with the slot's outcome. Null until there is an outcome.
  const afterOutcome = (afterFailureMs: number, afterRunningMs: number): number | null => {
    if (!hasStarted) return 0
    if (failure !== null) return failedAtMs(failure) + afterFailureMs
    if (successor === null) return isVacant ? null : 0
    return successor.state === 'running' ? runningSinceMs(successor) + afterRunningMs : null
  }
  const freeAtMs = afterOutcome(delayMs, delayMs)

  return {
    isWaiting,
    isIncluded: hasStarted || isWaiting,
    isBusy: freeAtMs === null || nowMs < freeAtMs || isRetrying,
    freeAtMs,
    doneAtMs: isWaiting ? null : afterOutcome(monitorMs, Math.max(delayMs, monitorMs)),
    failure,
    deadlineAtMs: failure === null ? deadlineAtMs : null,
  }
}

/**
 * Whether a waiting task fails the update before the default deadline. A program that is slow to start
 * answers 503 or nothing, so a lasting 404 or 500 means that it has started and is broken.
 */
const isRefused = (changeSet: ChangeSet, task: TaskView, service: ServiceView): boolean =>
  service.mesh.updateDeadlineMs === null &&
  task.isRunnable &&
  Boolean(task.body.ProbeRequests?.length) &&
  changeSet.recordOf(task)?.failedProbe?.[
    undoFitsIntoWait(task, service) ? 'isDueForUndo' : 'isOverdue'
  ] === true

/** Whether visitors wait for a new task, and get the old version in time if that task is refused early. */
export const undoFitsIntoWait = (task: TaskView, service: ServiceView): boolean =>
  service.rollout.order === 'stop-first' &&
  (followsDeploy(service) ||
    (service.rollout.failureAction === 'rollback' &&
      !classifyTaskMounts(task, service).some(writesData)))

const isCreatedByUpdate = (task: TaskView, service: ServiceView): boolean =>
  task.body.IsUpdate === true && task.specVersion >= service.updateVersion

/**
 * Whether a task has completed in a service that runs once, as a stack's service without `restart` and
 * ports may. An update that replaces a server, or that can be undone, still fails by such an exit.
 */
const isMeantToComplete = (
  task: TaskView,
  { template, rollout, ports, body }: ServiceView,
): boolean =>
  task.state === 'complete' &&
  !restartsAsServer(body) &&
  (body.Deploy
    ? template.restart.condition !== 'any'
    : template.restart.condition === 'on-failure') &&
  rollout.order === 'stop-first' &&
  rollout.failureAction === 'pause' &&
  ports.length === 0 &&
  !task.body.RoutePorts?.length

/** Whether a task shows that the update failed in its slot. The reaper keeps one such task. */
export const isFailedAttempt = (task: TaskView, service: ServiceView): boolean =>
  isCreatedByUpdate(task, service) &&
  hasEndedByItself(task) &&
  !wasInterrupted(task) &&
  !isMeantToComplete(task, service) &&
  (runningAtMs(task) === null || runTimeMs(task) < service.rollout.monitorMs)

/**
 * Whether a task of the running update has neither answered its first request nor failed. If its node is
 * lost or drained, the next task must answer instead, or a release that answers 500 would complete.
 */
export const awaitsFirstAnswer = (task: TaskView, service: ServiceView): boolean =>
  isUpdating(service) &&
  isCreatedByUpdate(task, service) &&
  task.body.ProbeRequests !== undefined &&
  runningAtMs(task) === null &&
  !hasEndedByItself(task)

/**
 * Whether the slot's next task is the first real attempt with the current spec: the last task was
 * replaced by the update, was interrupted, has lost its node before it answered, or is dirty.
 */
export function awaitsFirstAttempt(tasks: readonly TaskView[], service: ServiceView): boolean {
  const [newest] = newestFirst(tasks)
  // After a rollback, the newest task may be the failed one, which never held the slot.
  if (newest === undefined || service.updateStatus?.State === 'rollback_completed') return false
  if (awaitsFirstAnswer(newest, service)) return true
  if (isUpdating(service) && isCreatedByUpdate(newest, service) && wasInterrupted(newest)) {
    return true
  }
  return newest.stopCause === 'updated' || isTaskDirty(newest, service, undefined)
}

interface Pending {
  readonly task: TaskView
  readonly sinceMs: number
}

/** Returns the task on which the slot is waiting, and since when. Null if it is not waiting. */
function pendingSince(
  { tasks, dirty, successor, isBlocked = false }: SlotTasks,
  service: ServiceView,
  { hasStarted, isVacant }: { readonly hasStarted: boolean; readonly isVacant: boolean },
): Pending | null {
  const [newest] = newestFirst(tasks)
  if (isVacant && newest !== undefined) {
    return { task: newest, sinceMs: Math.max(newest.updatedAtMs, startedAtMs(service)) }
  }
  if (hasStarted && successor !== null && successor.state !== 'running') {
    // The update may have skipped the slot for longer than the deadline.
    const sinceMs = parseRfc3339(successor.body.AssignedAt ?? '') ?? successor.createdAtMs
    return { task: successor, sinceMs: Math.max(sinceMs, startedAtMs(service)) }
  }
  const [first] = dirty
  if (!isBlocked || first === undefined || successor !== null) return null
  return { task: first, sinceMs: startedAtMs(service) }
}

/** How long a new task of `service` may take to run. */
export const deadlineMs = (service: ServiceView): number =>
  service.mesh.updateDeadlineMs ?? defaultUpdateDeadlineMs

/**
 * Returns when a slot's update failed. For a task that has not ended that is the distant past, so that the
 * task delays the update no further.
 */
const failedAtMs = ({ kind, task }: UpdateFailure): number =>
  kind === 'ended-early' ? endedAtMs(task) : Number.NEGATIVE_INFINITY

const runningSinceMs = (task: TaskView): number => runningAtMs(task) ?? task.createdAtMs

function startedAtMs(service: ServiceView): number {
  const started = parseRfc3339(service.updateStatus?.StartedAt ?? '')
  return started ?? service.updatedAtMs
}
