// The state machine of `Service.UpdateStatus`: start, complete, pause or roll back an update.
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { UpdateStatus } from '#model/docker.ts'
import { rollBack } from '#model/rollback.ts'
import type { ServiceView } from '#model/service.ts'
import { holdsSlot, taskName } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { isUpdating, type UpdateFailure, type UpdateProgress } from './update-progress.ts'

/**
 * Advances the update status of a service according to the progress of its slots.
 *
 * @returns The service after the change. After a rollback it has another spec version.
 */
export function advanceUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  slots: readonly UpdateProgress[],
): ServiceView {
  if (!isUpdating(service))
    return shouldStart(service, slots) ? startUpdate(changeSet, service) : service
  if (isUpdateSuspended(changeSet, service)) return service
  const failed = findFatalFailure(slots, service)
  if (failed !== null) return failUpdate(changeSet, service, describeFailure(changeSet, failed))
  const dueAtMs = completeAtMs(slots)
  if (dueAtMs !== null && dueAtMs <= changeSet.nowMs) return completeUpdate(changeSet, service)
  for (const { freeAtMs, deadlineAtMs } of slots) {
    for (const atMs of [freeAtMs, deadlineAtMs]) {
      if (atMs !== null && atMs > changeSet.nowMs) changeSet.requeueAt(service.id, atMs)
    }
  }
  if (dueAtMs !== null) changeSet.requeueAt(service.id, dueAtMs)
  return service
}

/**
 * Whether the service was stopped or scaled to zero during its update, or has had no task yet. The
 * update then goes on with the next tasks, so that an untried spec can still be rolled back.
 */
export const isUpdateSuspended = (changeSet: ChangeSet, { id, body }: ServiceView): boolean =>
  body.UpdateStatus?.State === 'updating' &&
  body.Amendment !== undefined &&
  !changeSet.tasksOf(id).some(holdsSlot)

const rolledBackPrefix = 'update rolled back'

/** Why the latest update was paused or rolled back. Null if it was not, or if a client requested that. */
export function failureOfUpdate({
  updateStatus,
}: ServiceView): { readonly isPaused: boolean; readonly reason: string } | null {
  if (updateStatus === null) return null
  const { State, Message } = updateStatus
  if (State.endsWith('paused')) return { isPaused: true, reason: Message }
  const at = Message.indexOf(rolledBackPrefix)
  return at < 0 ? null : { isPaused: false, reason: Message.slice(at) }
}

/** A paused update waits for the operator. */
function shouldStart({ updateStatus }: ServiceView, slots: readonly UpdateProgress[]): boolean {
  const isPaused = updateStatus?.State.endsWith('paused') === true
  return !isPaused && slots.some((slot) => slot.isWaiting)
}

/** Sets the status `updating`. */
export function startUpdate(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const StartedAt = formatRfc3339(changeSet.nowMs)
  const Message = 'update in progress'
  return setStatus(changeSet, service, { State: 'updating', StartedAt, Message })
}

/** Returns a failure if the share of failed slots exceeds `MaxFailureRatio`. */
function findFatalFailure(
  slots: readonly UpdateProgress[],
  { rollout }: ServiceView,
): UpdateFailure | null {
  if (rollout.failureAction === 'continue') return null
  const included = slots.filter((slot) => slot.isIncluded).length
  const failures = slots.flatMap((slot) => slot.failure ?? [])
  return failures.length > included * rollout.maxFailureRatio ? (failures.at(-1) ?? null) : null
}

/**
 * Pauses an update or rolls it back, as its failure action says.
 *
 * @param reason - Completes the sentence "update rolled back …".
 */
export function failUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  reason: string,
): ServiceView {
  const isRollback = service.updateStatus?.State === 'rollback_started'
  // A failed rollback pauses. It is never rolled back again.
  if (isRollback || service.rollout.failureAction !== 'rollback') {
    return pauseUpdate(changeSet, service, `${isRollback ? 'rollback' : 'update'} paused ${reason}`)
  }
  const message = `${rolledBackPrefix} ${reason}`
  const rolledBack = rollBack(service.body, {
    id: service.id,
    catalog: changeSet.catalog,
    random: changeSet.random,
    status: { ...statusOf(service, changeSet.nowMs), State: 'rollback_started', Message: message },
    isManual: false,
  })
  if (rolledBack.kind === 'rolled-back') {
    return changeSet.replaceService(service, rolledBack.body, rolledBack.claims)
  }
  const problem = `it cannot be rolled back: ${rolledBack.problem}`
  return pauseUpdate(changeSet, service, `update paused ${reason}; ${problem}`)
}

/** Uses Swarm's wording for an early termination. Swarm has no deadline. */
function describeFailure(changeSet: ChangeSet, { kind, task }: UpdateFailure): string {
  if (kind === 'ended-early') return `due to failure or early termination of task ${task.id}`
  const { Message = '' } = task.body.Status
  const err = changeSet.recordOf(task)?.err || task.body.Status.Err
  const name = `task ${task.id} (${taskName(task)})`
  return `because ${name} did not run in time: ${err ?? `${task.state}, ${Message}`}`
}

function pauseUpdate(changeSet: ChangeSet, service: ServiceView, Message: string): ServiceView {
  const status = statusOf(service, changeSet.nowMs)
  const State = status.State === 'rollback_started' ? 'rollback_paused' : 'paused'
  return setStatus(changeSet, service, { ...status, State, Message })
}

/** Returns when the last slot is done, or null if that is not known yet for some slot. */
function completeAtMs(slots: readonly UpdateProgress[]): number | null {
  let latest = Number.NEGATIVE_INFINITY
  for (const { doneAtMs } of slots) {
    if (doneAtMs === null) return null
    latest = Math.max(latest, doneAtMs)
  }
  return latest
}

function completeUpdate(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const status = statusOf(service, changeSet.nowMs)
  const isRollback = status.State === 'rollback_started'
  return setStatus(changeSet, service, {
    ...status,
    State: isRollback ? 'rollback_completed' : 'completed',
    CompletedAt: formatRfc3339(changeSet.nowMs),
    Message: isRollback ? rollbackCompleted(status.Message) : 'update completed',
  })
}

/** An automatic rollback keeps its reason in the final message. */
const rollbackCompleted = (message: string): string =>
  message.startsWith('update') ? `rollback completed: ${message}` : 'rollback completed'

const statusOf = ({ updateStatus }: ServiceView, nowMs: number): UpdateStatus =>
  updateStatus ?? { State: 'updating', StartedAt: formatRfc3339(nowMs), Message: '' }

const setStatus = (changeSet: ChangeSet, service: ServiceView, status: UpdateStatus): ServiceView =>
  changeSet.replaceService(service, { ...service.body, UpdateStatus: status })
