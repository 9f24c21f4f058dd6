// Takes a restore point from `copying` to `ready`. Data that cannot be copied is skipped, and the deploy goes on.
// A home that is only late with the last changes ends the deploy instead.
import type { NodeId } from '#mesh/base/ids.ts'
import { findReturnObstacle, returnToRestorePoint } from '#model/data-rollback.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import { isSameContainer } from '#model/task-spec.ts'
import type { TaskView } from '#model/task.ts'
import {
  hasVisitors,
  homesOf,
  inPhase,
  type OmittedData,
  type RestorePoint,
  type RestorePointObstacle,
} from '#model/volumes/restore-point.ts'
import { groupOf } from '#model/volumes/transfer-groups.ts'
import { awaitsPredecessor, isInPlace, isPrepared, mayRun, OwnerPass } from './owner-pass.ts'
import { closeUndoWindow } from './undo-window.ts'

/** Longest wait for the first copy, and for the last changes while no task waits. It is enough for a home to reboot. */
const maxCopyMs = 5 * 60_000

/** Longest wait for a task of the deploy, and then for its predecessor to stop. */
const maxTaskWaitMs = 15 * 60_000

/** How long a change that needs no task, as that of a stopped service, waits for the rest of its deploy. */
const idleMs = 5000

/**
 * Longest time for which a restore point keeps a service from serving, in all its phases and whatever the homes
 * do. It is half of what visitors wait, and a daemon has time to restart.
 */
const maxHoldMs = 15_000

/** The part of that time in which the other tasks of an undo may stop. */
const maxStopWaitMs = 5000

/** Longest wait for `meshctl` to submit the rest of a joint update. It may have been interrupted. */
const maxSubmitWaitMs = 30_000

/** Returns the restore point after the next step, or null if no deploy has followed its start. */
export function advanceMaking(before: OwnerPass): RestorePoint | null {
  const pass = new OwnerPass(before.changeSet, before.owner, withHoldTime(before))
  const { changeSet, point } = pass
  const moved = point.Volumes.find((volume) => !isInPlace(changeSet, volume))
  if (moved !== undefined) {
    return skip(pass, { Reason: `volume ${moved.Name} was moved or restored` })
  }

  if (point.Phase === 'copying') return afterCopying(pass)
  if (point.Phase === 'finishing') return afterFinishing(pass)
  const isDue = haveStopped(pass) || pass.hasLasted(maxTaskWaitMs)
  return isDue ? inPhase(point, 'finishing', changeSet.nowMs) : point
}

/**
 * Notes since when a new task could start, but for the restore point. During the first copy that counts only for a
 * site whose old task has crashed, sleeps or had to make room. It does not count while the task's own node is dead,
 * so a restore point outlasts a reboot.
 */
function withHoldTime(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const replacesDependency = laterTasksOf(pass).some(
    (task) => isPrepared(task) && point.Dependencies?.includes(task.serviceId),
  )
  const isHeld = (task: TaskView): boolean => {
    if (!isPrepared(task) || awaitsPredecessor(changeSet, task)) return false
    if (!task.node || !isPresent(presenceOf(changeSet.observed, task.node))) return false
    if (point.Phase === 'copying') return isSiteDown(pass, task.serviceId)
    // The site of a joint update waits for its dependencies in any case.
    return !replacesDependency || point.Dependencies?.includes(task.serviceId) === true
  }
  const { HeldAtMs = changeSet.nowMs, ...free } = point
  return laterTasksOf(pass).some(isHeld) ? { ...point, HeldAtMs } : free
}

/** Whether a service has visitors and no task, although no operator had stopped it. */
function isSiteDown({ changeSet, point }: OwnerPass, id: string): boolean {
  const service = changeSet.service(id)
  const saved = point.Specs[id]
  if (service === undefined || saved === undefined || isStopped(saved.Labels)) return false
  return hasVisitors(changeSet.catalog, service) && !changeSet.tasksOf(id).some(mayRun)
}

const hasHeld = (pass: OwnerPass, limitMs: number): boolean =>
  pass.point.HeldAtMs !== undefined && pass.hasPassed(pass.point.HeldAtMs, limitMs)

const describeDelay = (pass: OwnerPass, node: NodeId): string =>
  `${pass.nameOf(node)} was not ready within the ${maxHoldMs / 1000} s that visitors may wait`

function afterCopying(pass: OwnerPass): RestorePoint | null {
  const { changeSet, point, services } = pass
  const silent = homesOf(point).find((home) => pass.reportOf(home) === undefined)
  if (silent !== undefined) {
    if (hasHeld(pass, maxHoldMs)) return skip(pass, { Reason: describeDelay(pass, silent) })
    const Reason = `${pass.nameOf(silent)} has not copied the data within ${maxCopyMs / 60_000} minutes`
    return pass.hasLasted(maxCopyMs) ? skip(pass, { Reason }) : point
  }

  // The copies are finished as late as possible: when the first task of the deploy could start.
  const later = laterTasksOf(pass)
  const hasNewCode = services.some(({ id, body }) => {
    const saved = point.Specs[id]?.TaskTemplate
    return saved === undefined || !isSameContainer(saved, body.Spec.TaskTemplate)
  })
  const idleAtMs = Math.max(...services.map(({ updatedAtMs }) => updatedAtMs)) + idleMs
  const isIdle = hasNewCode && later.length === 0 && changeSet.nowMs >= idleAtMs
  if (changeSet.nowMs < idleAtMs) changeSet.requeueAt(null, idleAtMs)
  if ((!later.some(isPrepared) && !isIdle) || awaitsJointUpdate(pass)) {
    if (!pass.hasLasted(maxTaskWaitMs)) return point
    if (!hasNewCode && later.length === 0) return null
  }

  const reduced = withoutRefusedVolumes(pass)
  return inPhase(reduced, reduced.Volumes.length > 0 ? 'stopping' : 'skipped', changeSet.nowMs)
}

const laterTasksOf = ({ tasks, point }: OwnerPass): TaskView[] =>
  tasks.filter(({ isRunnable, specVersion }) => isRunnable && specVersion > point.Index)

/** Whether the site or one of its dependencies is about to have a new task, with which the others are to stop. */
function awaitsJointUpdate(pass: OwnerPass): boolean {
  const { changeSet, point } = pass
  const prepared = laterTasksOf(pass).filter(isPrepared)
  if (point.Dependencies === undefined || prepared.length === 0) return false
  if (hasHeld(pass, maxStopWaitMs)) return false

  const preparedAtMs = Math.max(...prepared.map(({ updatedAtMs }) => updatedAtMs))
  const isComing = (id: string): boolean =>
    changeSet.service(id)?.updateStatus?.State === 'updating' ||
    !pass.hasPassed(preparedAtMs, maxSubmitWaitMs)
  return undoneServicesOf(point).some(
    (id) => !prepared.some(({ serviceId }) => serviceId === id) && isComing(id),
  )
}

const undoneServicesOf = ({ Undo, Dependencies = [] }: RestorePoint): string[] => [
  ...(Undo?.Sites ?? []),
  ...Dependencies,
]

/**
 * Leaves out the volumes that their homes cannot copy, and the other volumes of their tasks. A program
 * may need all its files from one instant.
 */
function withoutRefusedVolumes(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const omitted = new Map<string, OmittedData>()
  for (const { ID, Name, Home } of point.Volumes) {
    const report = pass.reportOf(Home)
    const Err = report?.error ?? report?.refused?.[ID]
    const volume = changeSet.volumes.get(ID)
    if (Err === undefined || volume === undefined) continue

    omitted.set(ID, { Name, Reason: `${pass.nameOf(Home)} cannot copy it`, Err })
    for (const { id, name } of groupOf(changeSet.catalog, volume).volumes) {
      omitted.getOrInsert(id, { Name: name, Reason: `it belongs with ${Name}` })
    }
  }

  const added = point.Volumes.flatMap(({ ID }) => omitted.get(ID) ?? [])
  if (added.length === 0) return point
  const Volumes = point.Volumes.filter(({ ID }) => !omitted.has(ID))
  const reduced = { ...point, Volumes, Omitted: [...point.Omitted, ...added] }
  return closeUndoWindow(reduced, `the restore point lacks ${added[0]?.Name}`)
}

/**
 * Whether the copies may be finished. Any task that still runs then is paused, so the wait is only until one
 * new task could start, and briefly for the other tasks of an undo.
 */
function haveStopped(pass: OwnerPass): boolean {
  const { point, tasks } = pass
  if (point.HeldAtMs === undefined && laterTasksOf(pass).some(isPrepared)) return false

  const undone = undoneServicesOf(point)
  const isStopping = tasks.some(
    (task) => !task.isRunnable && mayRun(task) && undone.includes(task.serviceId),
  )
  return !isStopping || hasHeld(pass, maxStopWaitMs)
}

function afterFinishing(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  for (const home of homesOf(point)) {
    const Err = pass.reportOf(home)?.error
    if (Err !== undefined) {
      return skip(pass, { Reason: `${pass.nameOf(home)} has not finished it`, Err })
    }
  }

  // Each node of an undo window must watch its tasks before the window counts.
  const isSilent = (node: NodeId): boolean => !pass.reportOf(node)
  const silentHome = homesOf(point).find(isSilent)
  const silent = silentHome ?? point.Undo?.Nodes.find(isSilent)
  if (silent !== undefined && !hasHeld(pass, maxHoldMs) && !pass.hasLasted(maxCopyMs)) return point
  if (silentHome !== undefined) return abort(pass, describeDelay(pass, silentHome))

  const finished =
    silent === undefined ? point : closeUndoWindow(point, describeDelay(pass, silent))
  return { ...inPhase(finished, 'ready', changeSet.nowMs), FinishedAtMs: changeSet.nowMs }
}

function skip({ point, changeSet }: OwnerPass, Obstacle: RestorePointObstacle): RestorePoint {
  const closed = closeUndoWindow(point, 'there is no restore point')
  return inPhase({ ...closed, Obstacle }, 'skipped', changeSet.nowMs)
}

/**
 * Returns the services to their former specs. No later code has run, so the data stays as it is. A delay says
 * nothing about the data, and the next deploy can make the restore point.
 */
function abort(pass: OwnerPass, Reason: string): RestorePoint {
  const { changeSet, point, services } = pass
  const skipped = skip(pass, { Reason })
  if (findReturnObstacle(point, services, changeSet) !== null) return skipped

  const cause = { Reason: `for lack of a restore point: ${Reason}` }
  for (const service of services) {
    const result = returnToRestorePoint(point, service, changeSet, cause)
    if (result?.kind === 'rolled-back') {
      changeSet.replaceService(service, result.body, result.claims)
    }
  }
  return { ...skipped, Phase: 'aborted' }
}
