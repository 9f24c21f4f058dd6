// The state machine of `Service.UpdateStatus`: start, complete, pause or roll back an update.
import type { UpdateCause, UpdateStatus } from '#model/docker.ts'
import { maxRefusalBeforeUndoMs, maxRefusalMs } from '#model/observed.ts'
import { formerSpecOf } from '#model/releases/by-hand.ts'
import { isBeingChecked } from '#model/service-deploy.ts'
import type { ServiceView } from '#model/service.ts'
import { holdsSlot, taskName } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import type { SlotInProgress } from './update-parallelism.ts'
import {
  isUpdatePaused,
  isUpdating,
  undoFitsIntoWait,
  type UpdateFailure,
  type UpdateProgress,
} from './update-progress.ts'
import { describeCause } from '#model/data-rollback.ts'
import { followsDeploy, needsComparison } from './deploys/gates.ts'
import { beginCheck, withDeploy } from './deploys/members.ts'
import { writeRollback } from './specs/store-spec.ts'

/**
 * Advances the update status of a service according to the progress of its slots.
 *
 * @returns The service after the change. After a rollback it has another spec version.
 */
export function advanceUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  all: readonly SlotInProgress[],
): ServiceView {
  const slots = all.map(({ progress }) => progress)
  if (!isUpdating(service)) {
    return shouldStart(service, slots) ? startUpdate(changeSet, service) : service
  }
  if (isUpdateSuspended(changeSet, service)) return service
  const failed = findFatalFailure(slots, service)
  if (failed !== null) return failUpdate(changeSet, service, causeOf(changeSet, failed, service))
  // When the last slot is done. Infinity if that is not known yet for some slot.
  const dueAtMs = slots.reduce((last, it) => Math.max(last, it.doneAtMs ?? Infinity), -Infinity)
  if (dueAtMs <= changeSet.nowMs) return completeUpdate(changeSet, service)
  for (const { freeAtMs, deadlineAtMs } of slots) {
    for (const atMs of [freeAtMs, deadlineAtMs]) {
      if (atMs !== null && atMs > changeSet.nowMs) changeSet.requeueAt(service.id, atMs)
    }
  }
  if (dueAtMs < Infinity) changeSet.requeueAt(service.id, dueAtMs)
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

/** Why the latest update was paused or rolled back. Null if it was not, or if a client requested that. */
export function failureOfUpdate({
  updateStatus,
}: ServiceView): { readonly isPaused: boolean; readonly cause: UpdateCause } | null {
  if (updateStatus === null) return null
  const { State, Cause } = updateStatus
  const isPaused = State.endsWith('paused')
  const isAutomatic = Cause !== undefined
  if (!isPaused && !(State.startsWith('rollback') && isAutomatic)) return null
  return { isPaused, cause: Cause ?? { Reason: 'due to a failure' } }
}

/**
 * Whether an update starts, because a slot has a task to replace. A paused update waits for the
 * operator.
 */
function shouldStart(service: ServiceView, slots: readonly UpdateProgress[]): boolean {
  return !isUpdatePaused(service) && slots.some((slot) => slot.isWaiting)
}

/** Sets the status `updating`. */
export function startUpdate(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const StartedAt = changeSet.timestamp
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

/** Pauses an update or rolls it back, as its failure action or its deploy says. */
export function failUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  Cause: UpdateCause,
): ServiceView {
  // A failed rollback pauses. It is never rolled back again.
  if (service.updateStatus?.State === 'rollback_started') {
    return pauseUpdate(changeSet, service, Cause)
  }

  if (followsDeploy(service)) {
    const { Deploy } = service.body
    if (Deploy.IsNew) {
      return pauseUpdate(
        changeSet,
        withDeploy(changeSet, service, { ...Deploy, State: 'failed' }),
        Cause,
      )
    }
    if (Deploy.HadEnded || needsComparison(changeSet, service)) {
      return beginCheck(changeSet, service, 'failing', Cause)
    }
  } else if (service.rollout.failureAction !== 'rollback') {
    return pauseUpdate(changeSet, service, Cause)
  }

  const Obstacle = rollBackUpdate(changeSet, service, Cause)
  if (Obstacle !== null) return pauseUpdate(changeSet, service, { ...Cause, Obstacle })
  return changeSet.service(service.id) ?? service
}

/** Gives a service its former spec. Returns why that is not possible, or null. */
export function rollBackUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  Cause: UpdateCause,
): string | null {
  const { StartedAt } = isUpdating(service) ? statusOf(service, changeSet) : newStatus(changeSet)
  const Message = `update rolled back ${describeCause(Cause)}`
  const status = { State: 'rollback_started', StartedAt, Message, Cause } as const

  // The update of a restart or a rotation follows its own rules once the service's part has ended.
  const { Deploy } = service.body
  const isPart = Deploy?.State === 'updating' || isBeingChecked(Deploy)
  const target = isPart ? formerSpecOf(changeSet.catalog, service.body) : undefined
  return writeRollback(changeSet, service, { status, isManual: false, ...(target && { target }) })
}

/**
 * Words the cause of an update's failure. An early termination has Swarm's wording; Swarm has no
 * deadline.
 */
function causeOf(
  changeSet: ChangeSet,
  { kind, task }: UpdateFailure,
  service: ServiceView,
): UpdateCause {
  if (kind === 'ended-early') {
    return { Reason: `due to failure or early termination of task ${task.id}` }
  }
  const { Message = '' } = task.body.Status
  const err = changeSet.recordOf(task)?.err || task.body.Status.Err
  const refusalMs = undoFitsIntoWait(task, service) ? maxRefusalBeforeUndoMs : maxRefusalMs
  const fact =
    kind === 'refused'
      ? `was refused for ${refusalMs / 1000} s (the label mesh.update.deadline sets another limit)`
      : 'did not run in time'
  return {
    Reason: `because task ${task.id} (${taskName(task)}) ${fact}`,
    Err: err ?? `${task.state}, ${Message}`,
  }
}

/** Sets the status `paused`, or in a rollback `rollback_paused`. */
export function pauseUpdate(
  changeSet: ChangeSet,
  service: ServiceView,
  Cause: UpdateCause,
): ServiceView {
  const status = statusOf(service, changeSet)
  const isRollback = status.State === 'rollback_started'
  const State = isRollback ? 'rollback_paused' : 'paused'
  const Message = `${isRollback ? 'rollback' : 'update'} paused ${describeCause(Cause)}`
  return setStatus(changeSet, service, { ...status, State, Message, Cause })
}

function completeUpdate(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const status = statusOf(service, changeSet)
  const isRollback = status.State === 'rollback_started'
  return setStatus(changeSet, service, {
    ...status,
    State: isRollback ? 'rollback_completed' : 'completed',
    CompletedAt: changeSet.timestamp,
    Message: isRollback ? rollbackCompleted(status) : 'update completed',
  })
}

/** Returns the final message of a rollback. An automatic rollback keeps its reason in it. */
const rollbackCompleted = ({ Cause, Message }: UpdateStatus): string =>
  Cause ? `rollback completed: ${Message}` : 'rollback completed'

const newStatus = ({ timestamp }: ChangeSet): UpdateStatus => ({
  State: 'updating',
  StartedAt: timestamp,
  Message: '',
})

const statusOf = ({ updateStatus }: ServiceView, changeSet: ChangeSet): UpdateStatus =>
  updateStatus ?? newStatus(changeSet)

const setStatus = (changeSet: ChangeSet, service: ServiceView, status: UpdateStatus): ServiceView =>
  changeSet.replaceService(service, { ...service.body, UpdateStatus: status })
