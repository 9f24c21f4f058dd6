// A canary: a start-first update that keeps its old tasks until it is promoted. `src/manager/traffic`
// judges its traffic and ends its steps. This file starts and stops its tasks, and sets its share.
import { SeededRandom } from '#mesh/base/random.ts'
import { toJson } from '#model/catalog-object.ts'
import type { UpdateCause } from '#model/docker.ts'
import { rollBack } from '#model/rollback.ts'
import { serviceView, type ServiceView } from '#model/service.ts'
import {
  holdsSlot,
  hasEndedByItself,
  interruptedErr,
  taskName,
  type TaskView,
} from '#model/task.ts'
import {
  canaryOnTrial,
  isCanaryTask,
  withDecision,
  type CanaryState,
} from '#model/traffic/state.ts'
import { beginCanary, describeCanary, endStep, failCanary, stepOf } from '#model/traffic/canary.ts'
import type { ChangeSet } from './change-set.ts'
import { hasCurrentContainer } from './task-dirty.ts'
import { createTask, stopTask } from './task-lifecycle.ts'
import { deadlineMs } from './update-progress.ts'
import { describeCause, failUpdate, isUpdateSuspended, startUpdate } from './update.ts'

/**
 * Begins the canary of a new update, rolls back one that has failed, and stops the tasks of one that
 * was abandoned.
 *
 * @returns The service after the change.
 */
export function advanceCanary(
  changeSet: ChangeSet,
  stored: ServiceView,
  replicas: number,
): ServiceView {
  const { id } = stored
  let service = stored
  if (shouldBegin(changeSet, service)) {
    changeSet.replaceTraffic(id, beginCanary(changeSet.trafficOf(id), service.updateVersion))
    service = startUpdate(changeSet, service)
  }
  const onTrial = canaryOnTrial(changeSet.trafficOf(id), service)
  if (onTrial !== null) service = reviewTrial(changeSet, service, onTrial)
  const { Canary: canary } = changeSet.trafficOf(id)
  if (canary?.IsPromoted) followPromotion(changeSet, service, canary, replicas)
  else if (canary !== undefined) stopAbandonedTasks(changeSet, service, canary)
  return service
}

/** Without a running task of another container, there is nothing to protect or to compare with. */
function shouldBegin(changeSet: ChangeSet, service: ServiceView): boolean {
  const { mesh, updateStatus, body } = service
  if (mesh.traffic.canary === null || !body.PreviousSpec) return false
  const { Canary: earlier, Sleep } = changeSet.trafficOf(service.id)
  // The update of a sleeping service starts tasks of both versions.
  if (Sleep !== undefined && isUpdateSuspended(changeSet, service)) return earlier === undefined
  if (updateStatus !== null) return false
  const isStable = (task: TaskView): boolean =>
    earlier?.IsPromoted === true || !isCanaryTask(task, earlier)
  return changeSet
    .tasksOf(service.id)
    .some((task) => isRunning(task) && isStable(task) && !hasCurrentContainer(task, service))
}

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
    if (canary.Failure === undefined)
      changeSet.replaceTraffic(service.id, failCanary(state, canary, describeCause(failure), nowMs))
    return failUpdate(changeSet, service, { ...failure, Reason: `because ${failure.Reason}` })
  }
  if (stepOf(canary, service) === undefined) {
    const advance = { reason: 'its label no longer has this step', nowMs }
    changeSet.replaceTraffic(service.id, endStep(state, canary, service, advance))
  }
  return service
}

/** Unlike in a rolling update, one task is enough, however long it has run. */
function findTaskFailure(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
): UpdateCause | null {
  for (const task of tasksOfCanary(changeSet, service, canary)) {
    if (!holdsSlot(task)) continue
    const Err = changeSet.recordOf(task)?.err || task.body.Status.Err || task.state
    const name = `task ${task.id} (${taskName(task)}) of the canary`
    if (hasEndedByItself(task) && task.body.Status.Err !== interruptedErr)
      return { Reason: `${name} ended`, Err }
    if (!task.isRunnable || task.state === 'running') continue
    const dueAtMs = task.createdAtMs + deadlineMs(service)
    if (changeSet.nowMs >= dueAtMs) return { Reason: `${name} did not run in time`, Err }
    changeSet.requeueAt(service.id, dueAtMs)
  }
  return null
}

/** The share only rises while the other slots are updated, so no browser returns to the old version. */
function followPromotion(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
  replicas: number,
): void {
  if (canary.Version !== service.updateVersion || service.updateStatus?.State !== 'updating')
    return setCanary(changeSet, service, undefined)
  const running = tasksOfCanary(changeSet, service, canary).filter(isRunning).length
  const Percent = Math.min(100, Math.ceil((100 * running) / Math.max(1, replicas)))
  if (Percent > canary.Percent) setCanary(changeSet, service, { ...canary, Percent })
}

/** A canary that a rollback or a later update has ended keeps its state until its tasks are stopped. */
function stopAbandonedTasks(changeSet: ChangeSet, service: ServiceView, canary: CanaryState): void {
  const isOnTrial = canaryOnTrial({ Canary: canary }, service) !== null
  const abandoned = changeSet
    .tasksOf(service.id)
    .filter((task) => task.isRunnable && isCanaryTask(task, canary))
    .filter(({ body }) => !isOnTrial || body.Canary !== canary.Version)
  for (const task of abandoned) stopTask(changeSet, task, 'superseded')
  if (isOnTrial) return
  if (abandoned.length === 0 && !changeSet.isEdited(service.id))
    setCanary(changeSet, service, undefined)
  else if (canary.Percent > 0) setCanary(changeSet, service, { ...canary, Percent: 0 })
}

function setCanary(changeSet: ChangeSet, { id }: ServiceView, Canary?: CanaryState): void {
  changeSet.replaceTraffic(id, { ...changeSet.trafficOf(id), Canary })
}

/**
 * Returns the service as a rollback would make it. During a canary, the old tasks are restarted, moved
 * and added from it. Null if it needs a port, network, secret or config that it can no longer have.
 */
export function stableServiceOf(
  { catalog, timestamp }: ChangeSet,
  service: ServiceView,
  { Since }: CanaryState,
): ServiceView | null {
  const status = { State: 'completed', StartedAt: timestamp, Message: '' } as const
  const request = { id: service.id, catalog, random: new SeededRandom(0), status, isManual: false }
  const stable = rollBack(service.body, request)
  if (stable.kind === 'refused') return null
  const body = toJson({ ...stable.body, SpecVersion: { Index: Since - 1 } })
  return serviceView({ ...service, kind: 'service', claims: [], body })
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
  const wanted = Math.max(1, Math.ceil((step.percent * slots.size) / 100))
  const own = tasksOfCanary(changeSet, service, canary).filter(
    ({ isRunnable, body }) => isRunnable && body.IsLost !== true,
  )
  const taken = new Set(own.map(({ slot }) => slot))
  const free = [...slots].filter(([slot]) => !taken.has(slot)).sort(([a], [b]) => a - b)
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
