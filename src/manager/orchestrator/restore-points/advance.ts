// The steps of a pass that concern restore points.
import {
  homesOf,
  isActive,
  isBeingMade,
  isRollingBack,
  restorePointKeptMs,
  restorePointsOf,
  servicesOfOwner,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { advanceMaking } from './making.ts'
import { isInPlace, OwnerPass } from './owner-pass.ts'
import { advanceRollback, releaseVolumes } from './rolling-back.ts'
import { reviewUndoWindow, syncWithheldTasks } from './undo-window.ts'

/** Adds the services of each active restore point to the scope, because their tasks wait for each other. */
export function includeRestorePoints(changeSet: ChangeSet): void {
  const ids = restorePointsOf(changeSet.catalog)
    .filter(([, point]) => isActive(point))
    .flatMap(([owner, point]) => servicesOfOwner(changeSet.catalog, owner, point))
    .map(({ id }) => id)
  changeSet.include([...new Set(ids)].filter((id) => !changeSet.includes(id)))
}

/** Takes the next step of each restore point. It runs before the pass stops or starts tasks. */
export function advanceRestorePoints(changeSet: ChangeSet): void {
  for (const [owner, point] of restorePointsOf(changeSet.catalog)) {
    if (!isActive(point)) {
      if (isObsolete(changeSet, point)) changeSet.replaceRestorePoint(owner, null)
      continue
    }

    const reviewed = reviewUndoWindow(new OwnerPass(changeSet, owner, point))
    const pass = new OwnerPass(changeSet, owner, reviewed)
    if (isBeingMade(point)) changeSet.replaceRestorePoint(owner, advanceMaking(pass))
    else {
      const next = isRollingBack(point) ? advanceRollback(pass) : releaseSite(pass)
      changeSet.replaceRestorePoint(owner, next)
    }
  }
  releaseVolumes(changeSet)
}

/** Lets the site's new task start once the updates of its dependencies have ended. */
function releaseSite({ changeSet, point }: OwnerPass): RestorePoint {
  const { Dependencies = [], ...released } = point
  const isUpdating = (id: string): boolean =>
    changeSet.service(id)?.updateStatus?.State === 'updating'
  return Dependencies.some(isUpdating) ? point : released
}

/**
 * Closes each undo window that the edits of this pass would break, and keeps clients from the new tasks in the
 * others. It runs after the pass has started tasks.
 */
export function guardUndoWindows(changeSet: ChangeSet): void {
  for (const [owner, stored] of restorePointsOf(changeSet.catalog)) {
    const point = stored.Undo && changeSet.restorePointOf(owner)
    if (!point) continue
    changeSet.replaceRestorePoint(owner, reviewUndoWindow(new OwnerPass(changeSet, owner, point)))
  }
  syncWithheldTasks(changeSet)
}

/** Whether a restore point is too old, takes the last room on a disk, or no longer fits the services or the data. */
function isObsolete(changeSet: ChangeSet, point: RestorePoint): boolean {
  const { nowMs, observed } = changeSet
  if (nowMs - (point.FinishedAtMs ?? point.StepAtMs) >= restorePointKeptMs) return true
  if (point.Phase !== 'ready') return false
  if (!Object.keys(point.Specs).some((id) => changeSet.service(id))) return true

  const isFull = homesOf(point).some(
    (it) => observed.nodes.get(it)?.diskPressure?.level === 'critical',
  )
  return isFull || !point.Volumes.every((volume) => isInPlace(changeSet, volume))
}
