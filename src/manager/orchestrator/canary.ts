// A canary: a start-first update that keeps its old tasks until it is promoted. `src/manager/traffic`
// judges its traffic and ends its steps. This file starts and stops its tasks, and sets its share.
import { toJson } from '#model/catalog-object.ts'
import type { StableVersion, UpdateCause } from '#model/docker.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import { rollbackSpecOf, serviceClaims, serviceView, type ServiceView } from '#model/service.ts'
import {
  hasEndedByItself,
  holdsSlot,
  runningAtMs,
  taskName,
  type TaskView,
  wasInterrupted,
} from '#model/task.ts'
import {
  canaryOnTrial,
  isCanaryTask,
  replicasOf,
  withDecision,
  type CanaryState,
} from '#model/traffic/state.ts'
import {
  beginCanary,
  cancelCanary,
  describeCanary,
  endStep,
  failCanary,
  returnToLastStep,
  stepOf,
} from '#model/traffic/canary.ts'
import { stablePortsOf } from '#model/traffic/stable-version.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { containerLabelPrefix } from '#model/labels/container-options.ts'
import { isSameContainer } from '#model/task-spec.ts'
import type { ChangeSet } from './change-set.ts'
import { hasContainerOf, hasCurrentContainer } from './task-dirty.ts'
import { createTask, stopTask } from './task-lifecycle.ts'
import { deadlineMs } from './update-progress.ts'
import { describeCause } from '#model/data-rollback.ts'
import { failUpdate, isUpdateSuspended, startUpdate } from './update.ts'

/** A version whose tasks have failed quickly this many times in a row is not a stable one. */
const maxStableRestarts = 3

/**
 * Begins the canary of a new update, rolls back one that has failed, and stops the tasks of one that
 * was abandoned.
 *
 * @returns The service after the change.
 */
export function advanceCanary(changeSet: ChangeSet, stored: ServiceView): ServiceView {
  const { id } = stored
  let service = stored
  if (shouldBegin(changeSet, service)) {
    service = withRunningTarget(changeSet, service)
    changeSet.replaceTraffic(id, beginCanary(changeSet.trafficOf(id), service.updateVersion))
    service = startUpdate(changeSet, service)
  }
  const onTrial = canaryOnTrial(changeSet.trafficOf(id), service)
  if (onTrial !== null) service = reviewTrial(changeSet, service, onTrial)
  service = syncStable(changeSet, service)
  const { Canary: canary } = changeSet.trafficOf(id)
  if (canary?.IsPromoted) followPromotion(changeSet, service, canary)
  else if (canary !== undefined) return stopAbandonedTasks(changeSet, service, canary)
  return service
}

/**
 * Whether an update of the service begins a canary now. Without a working version of another
 * container, there is nothing to protect or to compare with.
 */
function shouldBegin(changeSet: ChangeSet, service: ServiceView): boolean {
  const { mesh, updateStatus, body } = service
  if (mesh.traffic.canary === null || !body.PreviousSpec) return false
  const { Canary: earlier, Sleep } = changeSet.trafficOf(service.id)
  // The update of a sleeping service starts tasks of both versions.
  if (Sleep !== undefined && isUpdateSuspended(changeSet, service)) return earlier === undefined
  if (updateStatus !== null) return false
  return stableTasksOf(service, changeSet.tasksOf(service.id), earlier).length > 0
}

/**
 * Lists the tasks against which an update of `service` would be tried. If none runs just now, they are
 * those that are about to: of the stable version of a canary, or of a version that has run before.
 *
 * @param earlier - The canary before that update, if any.
 */
export function stableTasksOf(
  service: ServiceView,
  tasks: readonly TaskView[],
  earlier: CanaryState | undefined,
): TaskView[] {
  const isTrial = earlier !== undefined && earlier.IsPromoted !== true
  const stable = tasks.filter((task) => !isTrial || !isCanaryTask(task, earlier))
  const old = stable.filter((task) => task.isRunnable && !hasCurrentContainer(task, service))
  if (stable.some(isRunning)) return old.filter(isRunning)
  if (isTrial) return old
  const proven = stable.filter((task) => runningAtMs(task) !== null)
  return old.filter(
    ({ body }) =>
      (body.Restarts ?? 0) < maxStableRestarts &&
      proven.some((task) => isSameContainer(task.body.Spec, body.Spec)),
  )
}

/**
 * Makes the service's previous spec match the version that runs, which is the stable version. After
 * several updates that never completed, or after a restore, they may differ. The spec then takes
 * the container of the longest-running task.
 */
function withRunningTarget(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const { id, body } = service
  const tasks = stableTasksOf(service, changeSet.tasksOf(id), changeSet.trafficOf(id).Canary)
  const target = rollbackSpecOf(body)
  const [oldest] = tasks
  if (target === undefined || oldest === undefined) return service
  if (tasks.some((task) => hasContainerOf(task, target))) return service
  const Labels = Object.fromEntries([
    ...Object.entries(target.Labels ?? {}).filter((entry) => !isOfContainer(entry)),
    ...Object.entries(oldest.body.Labels ?? {}).filter(isOfContainer),
  ])
  return changeSet.replaceService(service, {
    ...body,
    PreviousSpec: { ...target, Labels, TaskTemplate: oldest.body.Spec },
    ...(body.Amendment && { Amendment: { SinceVersion: body.Amendment.SinceVersion } }),
  })
}

const isOfContainer = ([label]: [string, string]): boolean => label.startsWith(containerLabelPrefix)

const isRunning = ({ isRunnable, state, body }: TaskView): boolean =>
  isRunnable && state === 'running' && body.IsLost !== true

const tasksOfCanary = (changeSet: ChangeSet, { id }: ServiceView, { Version }: CanaryState) =>
  changeSet.tasksOf(id).filter(({ body }) => body.Canary === Version)

function reviewTrial(changeSet: ChangeSet, service: ServiceView, canary: CanaryState): ServiceView {
  const { nowMs } = changeSet
  const state = changeSet.trafficOf(service.id)
  const failure =
    canary.Failure === undefined
      ? findTaskFailure(changeSet, service, canary)
      : { Reason: canary.Failure }
  if (failure !== null) {
    if (canary.Failure === undefined) {
      changeSet.replaceTraffic(service.id, failCanary(state, canary, describeCause(failure), nowMs))
    }
    const Reason = `because ${failure.Reason}`
    return failUpdate(changeSet, service, { ...failure, Reason, IsCanary: true })
  }
  if (stepOf(canary, service) !== undefined) return service
  // The API refuses to remove the label, except from a canary that it did not expect.
  const after =
    returnToLastStep(state, canary, service) ??
    endStep(state, canary, service, { reason: 'its label was removed', nowMs })
  changeSet.replaceTraffic(service.id, after)
  return service
}

/**
 * Returns the failure of a canary's task that has ended or did not run in time, or null. Unlike in
 * a rolling update, one task is enough, however long it has run.
 */
function findTaskFailure(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
): UpdateCause | null {
  for (const task of tasksOfCanary(changeSet, service, canary)) {
    if (!holdsSlot(task)) continue
    const Err = changeSet.recordOf(task)?.err || task.body.Status.Err || task.state
    const name = `task ${task.id} (${taskName(task)}) of the canary`
    if (hasEndedByItself(task) && !wasInterrupted(task)) {
      return { Reason: `${name} ended`, Err }
    }
    if (!task.isRunnable || task.state === 'running') continue
    const dueAtMs = Math.max(task.createdAtMs, changeSet.leadsSinceMs) + deadlineMs(service)
    if (changeSet.nowMs >= dueAtMs) return { Reason: `${name} did not run in time`, Err }
    changeSet.requeueAt(service.id, dueAtMs)
  }
  return null
}

/**
 * Raises the share of a promoted canary as the other slots are updated, and ends the canary with
 * the update. The share only rises, so no browser returns to the old version.
 */
function followPromotion(changeSet: ChangeSet, service: ServiceView, canary: CanaryState): void {
  if (canary.Version !== service.updateVersion || service.updateStatus?.State !== 'updating') {
    return setCanary(changeSet, service, undefined)
  }
  const running = tasksOfCanary(changeSet, service, canary).filter(isRunning).length
  const replicas = replicasOf(changeSet.trafficOf(service.id), service)
  const Percent = Math.min(100, Math.ceil((100 * running) / Math.max(1, replicas)))
  if (Percent > canary.Percent) setCanary(changeSet, service, { ...canary, Percent })
}

/**
 * Stops the tasks of a canary that a rollback or a later update has ended. The canary's state is
 * cleared only once they are stopped.
 */
function stopAbandonedTasks(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
): ServiceView {
  const isOnTrial = canaryOnTrial({ Canary: canary }, service) !== null
  const abandoned = changeSet
    .tasksOf(service.id)
    .filter((task) => task.isRunnable && isCanaryTask(task, canary))
    .filter(({ body }) => !isOnTrial || body.Canary !== canary.Version)
  for (const task of abandoned) stopTask(changeSet, task, 'superseded')
  if (isOnTrial) return service
  if (abandoned.length > 0 || changeSet.isEdited(service.id)) {
    if (canary.Percent > 0) setCanary(changeSet, service, { ...canary, Percent: 0 })
    return service
  }
  const state = changeSet.trafficOf(service.id)
  changeSet.replaceTraffic(service.id, cancelCanary(state, canary, service, changeSet.nowMs))
  // A deploy of the stable version replaces no task, but its client waits for the end of an update.
  return service.updateStatus === null ? startUpdate(changeSet, service) : service
}

function setCanary(changeSet: ChangeSet, { id }: ServiceView, Canary?: CanaryState): void {
  changeSet.replaceTraffic(id, { ...changeSet.trafficOf(id), Canary })
}

/**
 * Keeps `Service.Stable` in line with the canary. The API sets it, so that no route changes before the
 * first pass. Where it has not, the new spec is already in effect, and stays so.
 */
function syncStable(changeSet: ChangeSet, service: ServiceView): ServiceView {
  const { Stable: before, ...rest } = service.body
  const { Canary: canary } = changeSet.trafficOf(service.id)
  const isCurrent =
    canary?.Version === service.updateVersion && service.updateStatus?.State === 'updating'
  const spec = isCurrent ? rollbackSpecOf(service.body) : undefined
  const isOwn = (claim: string): boolean => changeSet.catalog.holder(claim)?.id === service.id
  const isSuperseded = before === undefined || before.IsSuperseded || canary?.IsPromoted
  const Stable: StableVersion | undefined = spec && {
    Ports: stablePortsOf(spec, [...(before?.Ports ?? []), ...(rest.Endpoint.Ports ?? [])], isOwn),
    ...(isSuperseded && { IsSuperseded: true }),
  }
  if (jsonEqual(Stable, before)) return service
  const body = { ...rest, ...(Stable && { Stable }) }
  return changeSet.replaceService(service, body, serviceClaims(body))
}

/**
 * Returns the service from which the old tasks are restarted, moved and added during a canary. Null if
 * it needs a network, secret or config that was removed before the canary began.
 */
export function stableServiceOf(
  { catalog, timestamp }: ChangeSet,
  { stable }: ServiceView,
  { Since }: CanaryState,
): ServiceView | null {
  if (stable === null || findRollbackObstacle(catalog, stable.body.Spec) !== null) return null
  const { Amendment: _ofUpdate, ...rest } = stable.body
  const UpdateStatus = { State: 'completed', StartedAt: timestamp, Message: '' }
  const body = toJson({ ...rest, UpdateStatus, SpecVersion: { Index: Since - 1 } })
  return serviceView({ ...stable, kind: 'service', claims: [], body })
}

/**
 * Gives as many slots a task of the canary as its step needs, and raises the share once they run.
 *
 * @param slots - The tasks of both versions, by slot number.
 */
export function fillCanary(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
  slots: ReadonlyMap<number, readonly TaskView[]>,
): void {
  const step = stepOf(canary, service)
  if (step === undefined || slots.size === 0) return

  // Where the old version finds no node, the new version would miss its deadline for the same reason.
  const placed = [...slots].filter(([, tasks]) => tasks.some((it) => it.isRunnable && it.node))
  const usable = placed.length > 0 ? placed : [...slots]
  const wanted = Math.max(1, Math.ceil((step.percent * usable.length) / 100))
  const own = tasksOfCanary(changeSet, service, canary).filter(
    ({ isRunnable, body }) => isRunnable && body.IsLost !== true,
  )
  const taken = new Set(own.map(({ slot }) => slot))
  const free = usable.filter(([slot]) => !taken.has(slot)).sort(([a], [b]) => a - b)
  for (const [slot, history] of free.slice(0, Math.max(0, wanted - taken.size))) {
    if (changeSet.isFull) break
    createTask(changeSet, service, { slot, start: { kind: 'now' }, isUpdate: true, history })
  }

  const hasShare = canary.StartedAt !== undefined && canary.Percent === step.percent
  if (hasShare || own.filter(isRunning).length < wanted) return
  const Canary = { ...canary, Percent: step.percent, StartedAt: changeSet.timestamp }
  const state = { ...changeSet.trafficOf(service.id), Canary }
  const text = describeCanary(Canary, service)
  changeSet.replaceTraffic(service.id, withDecision(state, 'canary-step', text, changeSet.nowMs))
}
