// Takes a restore point from `copying` to `ready`. A restore point that fails is skipped, and the deploy goes on.
import type { NodeId } from '#mesh/base/ids.ts'
import { isSameContainer } from '#model/task-spec.ts'
import type { TaskView } from '#model/task.ts'
import {
  homesOf,
  inPhase,
  type OmittedData,
  type RestorePoint,
  type RestorePointObstacle,
} from '#model/volumes/restore-point.ts'
import { groupOf } from '#model/volumes/transfer-groups.ts'
import { requestsBeforeStop } from '../probe-requests.ts'
import { isInPlace, mayRun, type OwnerPass } from './owner-pass.ts'
import { closeUndoWindow } from './undo-window.ts'

/** Longest wait for the first copy. It is enough for a home to reboot. */
const maxCopyMs = 5 * 60_000

/** Longest wait for a task of the deploy, and then for its predecessor to stop. */
const maxTaskWaitMs = 15 * 60_000

/** How long a change that needs no task, as that of a stopped service, waits for the rest of its deploy. */
const idleMs = 5000

/** Longest wait for the last changes. Visitors wait meanwhile, but a daemon has time to restart. */
const maxFinishMs = 20_000

/** How often the copies begin again after a home has fallen silent or has rebooted. */
const maxRepeats = 2

/** Returns the restore point after the next step, or null if no deploy has followed its start. */
export function advanceMaking(pass: OwnerPass): RestorePoint | null {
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

function afterCopying(pass: OwnerPass): RestorePoint | null {
  const { changeSet, point, services } = pass
  const silent = homesOf(point).find((home) => pass.reportOf(home) === undefined)
  if (silent !== undefined) {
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
  if (!later.some(isPrepared) && !isIdle) {
    if (!pass.hasLasted(maxTaskWaitMs)) return point
    if (!hasNewCode && later.length === 0) return null
  }

  const reduced = withoutRefusedVolumes(pass)
  return inPhase(reduced, reduced.Volumes.length > 0 ? 'stopping' : 'skipped', changeSet.nowMs)
}

const laterTasksOf = ({ tasks, point }: OwnerPass): TaskView[] =>
  tasks.filter(({ isRunnable, specVersion }) => isRunnable && specVersion > point.Index)

/** Whether a task waits only for the restore point, and for the stop of its predecessor. */
const isPrepared = (task: TaskView): boolean =>
  task.state === 'ready' && requestsBeforeStop(task).length === 0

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
 * Whether the copies may be finished. Any task that still runs then is paused, so the wait is only for the
 * sites of an undo, and until one new task could start.
 */
function haveStopped(pass: OwnerPass): boolean {
  const { changeSet, point, tasks } = pass
  const prepared = laterTasksOf(pass).filter(isPrepared)
  const awaitsPredecessor = ({ body }: TaskView): boolean => {
    const predecessor = changeSet.task(body.StartsAfter ?? '')
    return predecessor !== undefined && mayRun(predecessor)
  }
  const isSiteStopping = tasks.some(
    (task) => !task.isRunnable && mayRun(task) && point.Undo?.Sites.includes(task.serviceId),
  )
  return !isSiteStopping && (prepared.length === 0 || !prepared.every(awaitsPredecessor))
}

function afterFinishing(pass: OwnerPass): RestorePoint {
  const { changeSet, point } = pass
  const mayRepeat = (point.Repeats ?? 0) < maxRepeats
  for (const home of homesOf(point)) {
    const { error: Err, isInterrupted } = pass.reportOf(home) ?? {}
    if (isInterrupted && mayRepeat) return repeat(pass)
    if (Err !== undefined) {
      return skip(pass, { Reason: `${pass.nameOf(home)} has not finished it`, Err })
    }
  }

  // Each node of an undo window must watch its tasks before the window counts.
  const isSilent = (node: NodeId): boolean => !pass.reportOf(node)
  const silentHome = homesOf(point).find(isSilent)
  const silent = silentHome ?? point.Undo?.Nodes.find(isSilent)
  if (silent !== undefined && !pass.hasLasted(maxFinishMs)) return point

  const Reason = `${silent && pass.nameOf(silent)} has not answered within ${maxFinishMs / 1000} s`
  if (silentHome !== undefined) return mayRepeat ? repeat(pass) : skip(pass, { Reason })
  const finished = silent === undefined ? point : closeUndoWindow(point, Reason)
  return { ...inPhase(finished, 'ready', changeSet.nowMs), FinishedAtMs: changeSet.nowMs }
}

/** Begins the copies again. The stack cannot work without that home, so the wait costs its visitors little. */
function repeat({ point, changeSet }: OwnerPass): RestorePoint {
  const { Undo, Repeats = 0 } = point
  const window = Undo && { Undo: { ...Undo, Nodes: [] } }
  return inPhase({ ...point, ...window, Repeats: Repeats + 1 }, 'copying', changeSet.nowMs)
}

function skip({ point, changeSet }: OwnerPass, Obstacle: RestorePointObstacle): RestorePoint {
  const closed = closeUndoWindow(point, 'there is no restore point')
  return inPhase({ ...closed, Obstacle }, 'skipped', changeSet.nowMs)
}
