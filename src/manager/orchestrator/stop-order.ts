// Keeps a task in service until the tasks that depend on it have stopped, if they stop together: in a
// drain, a move, a restore, or a rollback of data. A stopped task leaves DNS and its virtual IP at once,
// so its node could not keep that order.
import { isInFuture } from '#mesh/base/clock.ts'
import { dependsOn } from '#model/dependencies.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { servicesInStack, stackOfService } from '#model/service.ts'
import { isUnstarted, tasksOfService, type TaskView } from '#model/task.ts'
import { isHeld } from '#model/volumes/volume.ts'
import { staysForVolume } from '../homes/bind-tasks.ts'
import type { ChangeSet } from './change-set.ts'
import { isSuspended } from './restore-points/gates.ts'

/** Longest wait of a task for its dependents. A backup and a rollback give up after twice this time. */
export const maxStopDelayMs: number = 5 * 60_000

/** Whether a task that is due to stop must go on running for now. */
export const awaitsDependents = (changeSet: ChangeSet, task: TaskView): boolean =>
  hasStoppingDependents(changeSet, task) && changeSet.nowMs < waitEndsAtMs(changeSet, task)

/** Keeps `Task.StopDueAt` current, from which a new leader continues the wait. */
export function markDelayedStops(changeSet: ChangeSet): void {
  for (const task of changeSet.tasks()) {
    const isMarked = task.body.StopDueAt !== undefined
    if (!hasStoppingDependents(changeSet, task)) {
      if (isMarked) changeSet.unmarkTask(task, 'StopDueAt')
      continue
    }

    if (!isMarked) changeSet.patchTask(task, { StopDueAt: changeSet.timestamp })
    const endsAtMs = waitEndsAtMs(changeSet, task)
    if (changeSet.nowMs < endsAtMs) changeSet.requeueAt(task.serviceId, endsAtMs)
  }
}

/** A mark from a former leader whose clock was ahead ends the wait. */
function waitEndsAtMs({ nowMs }: ChangeSet, { body }: TaskView): number {
  const dueAtMs = parseRfc3339(body.StopDueAt ?? '') ?? nowMs
  return isInFuture(dueAtMs, nowMs) ? 0 : dueAtMs + maxStopDelayMs
}

/** Whether a running task is due to stop, and so is a task of a service that depends on it. */
function hasStoppingDependents(changeSet: ChangeSet, task: TaskView): boolean {
  if (!task.isRunnable || task.state !== 'running' || !isOnLiveNode(changeSet, task)) return false
  const isDrained = isOnDrainedNode(changeSet, task)
  const isDue = stopsForData(changeSet, task) || (isDrained && isNextToLeave(changeSet, task))
  if (!isDue) return false
  // Each write on a former home is lost.
  if (changeSet.volumes.ofTask(task).some(({ home }) => home !== task.node)) return false

  const stopsToo = (other: TaskView): boolean =>
    stopsForData(changeSet, other) || (isDrained && leavesDrainedNode(changeSet, other))
  return dependentTasksOf(changeSet, task).some(stopsToo)
}

/** Lists the started tasks of the services that depend on a task's service. A cycle stops together. */
function dependentTasksOf(changeSet: ChangeSet, { serviceId }: TaskView): TaskView[] {
  const { catalog } = changeSet
  const service = changeSet.service(serviceId)
  const stack = service && stackOfService(service)
  if (service === undefined || stack === undefined) return []

  changeSet.waitFor(serviceId, 'dependents')
  const { Spec } = service.body
  return servicesInStack(catalog, stack)
    .filter(({ body }) => dependsOn(body.Spec, Spec) && !dependsOn(Spec, body.Spec))
    .flatMap(({ id }) => tasksOfService(catalog, id))
    .filter((task) => !isUnstarted(task) && !task.hasEnded && isOnLiveNode(changeSet, task))
}

/** Whether a task's volume is held, or a rollback of data replaces the task. */
function stopsForData(changeSet: ChangeSet, task: TaskView): boolean {
  if (changeSet.volumes.ofTask(task).some(isHeld)) return true
  const service = changeSet.service(task.serviceId)
  return service !== undefined && isSuspended(changeSet, service)
}

/** Whether a drain would begin to replace a task now. A replacement that has begun goes on. */
function isNextToLeave(changeSet: ChangeSet, task: TaskView): boolean {
  const isSuccessor = ({ id, slot, isRunnable }: TaskView): boolean =>
    isRunnable && slot > 0 && slot === task.slot && id !== task.id
  return !staysForVolume(changeSet, task) && !changeSet.tasksOf(task.serviceId).some(isSuccessor)
}

/** Whether a drain will stop a task, if only after the copy of its volume. A member that is away may never return. */
const leavesDrainedNode = (changeSet: ChangeSet, task: TaskView): boolean =>
  isOnDrainedNode(changeSet, task) &&
  changeSet.volumes.ofTask(task).every(({ body }) => body.Drain?.WaitsFor === undefined)

const isOnDrainedNode = (changeSet: ChangeSet, task: TaskView): boolean =>
  changeSet.nodeOf(task)?.availability === 'drain'

const isOnLiveNode = (changeSet: ChangeSet, task: TaskView): boolean =>
  task.body.IsLost !== true && (changeSet.nodeOf(task)?.state ?? 'down') !== 'down'
