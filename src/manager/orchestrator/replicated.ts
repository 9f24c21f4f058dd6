import { isScaledToZero } from '#model/service-mode.ts'
import type { ServiceView } from '#model/service.ts'
import { hasRun, holdsSlot, newestFirst, seenFromSlot, type TaskView } from '#model/task.ts'
import {
  isAsleep,
  canaryOnTrial,
  isCanaryTask,
  replicasOf,
  type CanaryState,
} from '#model/traffic/state.ts'
import { hasJustWoken } from '#model/traffic/sleep.ts'
import { classifyTaskMounts } from '#model/volumes/mounts.ts'
import { advanceCanary, fillCanary, stableServiceOf } from './canary.ts'
import { maxChangesPerPass, type ChangeSet } from './change-set.ts'
import { pickSlotsToRemove } from './scale-down.ts'
import { buildSlot, reconcileSlot } from './slot.ts'
import { needsNewTask } from './task-dirty.ts'
import { createTask, removeTask, stopTask, vacateTask } from './task-lifecycle.ts'
import { skipUnavailableSlots } from './unavailable-slots.ts'
import { selectSlotsToReplace, type SlotInProgress } from './update-parallelism.ts'
import { isUpdating, slotProgress } from './update-progress.ts'
import { advanceUpdate, isUpdateSuspended } from './update.ts'

/** Scales a replicated service to its number of slots, and reconciles each slot to one task. */
export function reconcileReplicated(changeSet: ChangeSet, stored: ServiceView): void {
  const service = advanceCanary(changeSet, stored)
  if (service.specVersion !== stored.specVersion) return reconcileReplicated(changeSet, service)

  const replicas = replicasOf(changeSet.trafficOf(service.id), service)
  // Terminated tasks hold their slot too, until it is released.
  const occupied = Map.groupBy(
    changeSet.tasksOf(service.id).filter(holdsSlot).map(seenFromSlot),
    (task) => task.slot,
  )
  const surplus = pickSlotsToRemove(changeSet, service, occupied, occupied.size - replicas)
  releaseSlots(changeSet, service, new Set(surplus))
  for (const slot of surplus) occupied.delete(slot)

  const canary = canaryOnTrial(changeSet.trafficOf(service.id), service)
  if (canary !== null) return reconcileBothVersions(changeSet, service, canary, occupied, replicas)

  const slots = slotsOf(changeSet, service, advanceMove(changeSet, service, occupied))
  const after = advanceUpdate(changeSet, service, slots)
  // A rollback changed the spec, so the replica count and the dirty tasks must be determined again.
  if (after.specVersion !== service.specVersion) return reconcileReplicated(changeSet, after)
  reconcileSlots(changeSet, after, slots)

  const isUpdate = isUpdateSuspended(changeSet, after)
  for (const slot of lowestFreeSlots(occupied, replicas - occupied.size)) {
    if (changeSet.isFull) break
    const extras = wakeExtras(changeSet, after, slot)
    createTask(changeSet, after, { slot, start: { kind: 'now' }, isUpdate, extras })
  }
}

/**
 * Stops the tasks of slots. If a person asked for that, their history is removed, as in Swarm. A sleep,
 * the autoscaler and a release keep it, because an operator may need the logs later. A stopped service keeps the
 * tasks whose containers hold its volumes.
 */
function releaseSlots(
  changeSet: ChangeSet,
  service: ServiceView,
  slots: ReadonlySet<number>,
): void {
  const { id, mode, mesh } = service
  const isStopped = isScaledToZero(mode)
  if (slots.size === 0 && !isStopped) return
  const isAutomatic =
    !isStopped && (mesh.traffic.scale !== null || isAsleep(changeSet.trafficOf(id), service))
  const holders = isStopped ? lastTasksWithVolumes(changeSet, service) : []
  const keepsHistory = isAutomatic || service.body.Inactive !== undefined
  for (const task of changeSet.tasksOf(id)) {
    if (holders.includes(task) || (slots.has(task.slot) && keepsHistory)) {
      vacateTask(changeSet, task)
    } else if (slots.has(task.slot) || (isStopped && task.body.IsVacated && !keepsHistory)) {
      removeTask(changeSet, task)
    }
  }
}

/**
 * Lists the last task that has run in each slot on each node, if it mounts a local volume. As under
 * Compose, its stopped container keeps `docker volume prune` from deleting the data.
 */
function lastTasksWithVolumes(changeSet: ChangeSet, service: ServiceView): TaskView[] {
  const mountsVolume = (task: TaskView): boolean =>
    classifyTaskMounts(task, service).some(
      (mount) => !mount.isBind && mount.class !== 'disposable' && mount.class !== 'shared',
    )
  const started = changeSet
    .tasksOf(service.id)
    .filter((task) => task.desired !== 'remove' && hasRun(task) && mountsVolume(task))
  const bySlot = Map.groupBy(started, ({ slot, node }) => `${slot} ${node}`)
  return [...bySlot.values()].flatMap((tasks) => newestFirst(tasks).slice(0, 1))
}

/**
 * Returns the extra fields for a task of a service that has just woken. Such a task returns to the
 * node of its slot's last task, and uses the image there.
 */
function wakeExtras(changeSet: ChangeSet, service: ServiceView, slot: number) {
  const { Sleep } = changeSet.trafficOf(service.id)
  const PreferredNode = Sleep?.Nodes[slot - 1]
  if (Sleep === undefined || PreferredNode === undefined || isUpdating(service)) return {}
  const Wake = Sleep.Ports === undefined ? {} : { Ports: Sleep.Ports }
  return hasJustWoken(Sleep, changeSet.nowMs) ? { PreferredNode, Wake } : {}
}

/**
 * Starts the successor of a task that the rebalancer moves, and stops that task when it says so.
 * Without the move, the slot drops the younger of its tasks as usual.
 *
 * @returns The other slots.
 */
function advanceMove(changeSet: ChangeSet, service: ServiceView, occupied: Slots): Slots {
  const move = changeSet.trafficOf(service.id).Rebalance?.Move
  if (move === undefined || isUpdating(service)) return occupied
  const slot = changeSet.task(move.Task)?.slot ?? 0
  const history = occupied.get(slot) ?? []
  const old = history.find(({ id }) => id === move.Task)
  if (old?.isRunnable !== true || !isInPlace(changeSet, service, old)) return occupied
  const successor = history.find(({ body }) => body.Move === move.Index)
  if (successor === undefined) {
    const extras = { Move: move.Index, PreferredNode: move.To }
    createTask(changeSet, service, { slot, start: { kind: 'now' }, history, extras })
  } else if (move.Phase === 'stopping' && successor.isRunnable && successor.state === 'running') {
    stopTask(changeSet, old, 'rebalanced')
  }
  return new Map([...occupied].filter(([number]) => number !== slot))
}

function reconcileSlots(
  changeSet: ChangeSet,
  service: ServiceView,
  slots: readonly SlotInProgress[],
): void {
  const selected = selectSlotsToReplace(changeSet, service, slots)
  for (const { slot } of slots) {
    reconcileSlot(changeSet, service, slot, {
      mayReplace: selected.mayReplace.has(slot),
      mustStop: selected.mustStop.has(slot),
      create: (options) => createTask(changeSet, service, { ...options, slot: slot.number }),
    })
  }
}

/**
 * Reconciles the slots of a service during a canary. Each version has its own tasks in a slot, and
 * replaces them from its own spec.
 */
function reconcileBothVersions(
  changeSet: ChangeSet,
  service: ServiceView,
  canary: CanaryState,
  occupied: Slots,
  replicas: number,
): void {
  const tasksWhere = (isSelected: (task: TaskView) => boolean) =>
    [...occupied].map(([slot, tasks]) => [slot, tasks.filter(isSelected)] as const)
  const stable = stableServiceOf(changeSet, service, canary)
  if (stable !== null) {
    const old = new Map(tasksWhere((task) => !isCanaryTask(task, canary)))
    reconcileSlots(changeSet, stable, slotsOf(changeSet, stable, old))
    for (const slot of lowestFreeSlots(occupied, replicas - occupied.size)) {
      if (!changeSet.isFull) createTask(changeSet, stable, { slot, start: { kind: 'now' } })
    }
  }
  const tried = tasksWhere(({ body }) => body.Canary === canary.Version).filter(([, tasks]) =>
    tasks.some(({ isRunnable }) => isRunnable),
  )
  reconcileSlots(changeSet, service, slotsOf(changeSet, service, new Map(tried)))
  fillCanary(changeSet, service, canary, occupied)
}

/**
 * Builds the occupied slots with the progress of their update. Returns none if all are settled,
 * which is the usual case.
 */
function slotsOf(changeSet: ChangeSet, service: ServiceView, occupied: Slots): SlotInProgress[] {
  if ([...occupied.values()].every((tasks) => isSettled(changeSet, service, tasks))) return []
  const slots = [...occupied].map(([number, tasks]) => {
    const slot = buildSlot(changeSet, service, number, tasks)
    return { slot, progress: slotProgress(slot, service, changeSet) }
  })
  return skipUnavailableSlots(changeSet, slots)
}

/** Whether a slot has just one task, which needs no replacement and has no part in an update. */
function isSettled(
  changeSet: ChangeSet,
  service: ServiceView,
  tasks: readonly TaskView[],
): boolean {
  const task = tasks[0]
  if (tasks.length > 1 || task?.isRunnable !== true || task.body.IsUpdate === true) return false
  return isInPlace(changeSet, service, task)
}

/** Whether neither an update nor a drain replaces a task. */
function isInPlace(changeSet: ChangeSet, service: ServiceView, task: TaskView): boolean {
  const node = changeSet.nodeOf(task)
  return node?.availability !== 'drain' && !needsNewTask(changeSet.catalog, task, service, node)
}

/** The tasks of each occupied slot, by slot number. */
type Slots = ReadonlyMap<number, readonly TaskView[]>

function lowestFreeSlots(occupied: Slots, count: number): number[] {
  const free: number[] = []
  for (let slot = 1; free.length < Math.min(count, maxChangesPerPass); slot++) {
    if (!occupied.has(slot)) free.push(slot)
  }
  return free
}
