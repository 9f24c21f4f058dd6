// The steps of a pass that concern restore points.
import type { Observed } from '#model/observed.ts'
import { releasesOf } from '#model/releases/release.ts'
import {
  findEarlierFailure,
  findPointBeforeLastSuccess,
  findWayBack,
  isOnFullDisk,
} from '#model/releases/way-back.ts'
import {
  isInPlace,
  homesOf,
  isActive,
  isBeingMade,
  isRollingBack,
  maxRestorePoints,
  restorePointRetentionMs,
  restorePointsByOwner,
  restorePointsOf,
  servicesOfOwner,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { advanceMaking } from './making.ts'
import { OwnerPass, removeForRoom } from './owner-pass.ts'
import { advanceRollback, releaseVolumes } from './rolling-back.ts'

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
  for (const [id, point] of restorePointsOf(changeSet.catalog)) {
    if (isBeingMade(point)) {
      changeSet.replaceRestorePoint(
        id,
        advanceMaking(new OwnerPass(changeSet, id, point), point.Phase),
      )
    } else if (isRollingBack(point)) {
      changeSet.replaceRestorePoint(
        id,
        advanceRollback(new OwnerPass(changeSet, id, point), point.Phase),
      )
    } else if (isObsolete(changeSet, point)) changeSet.replaceRestorePoint(id, null)
    else if (isOutdated(changeSet, point)) {
      changeSet.replaceRestorePoint(`${id}/${point.Id}`, { ...point, Owner: id })
      changeSet.replaceRestorePoint(id, null)
    }
  }
  removeSurplus(changeSet)
  releaseVolumes(changeSet)
}

/** Whether a restore point is too old, or no longer fits the services or the homes. */
function isObsolete(changeSet: ChangeSet, point: RestorePoint): boolean {
  const ageMs = changeSet.nowMs - (point.FinishedAtMs ?? point.StepAtMs)
  if (ageMs >= restorePointRetentionMs) return true
  if (point.Phase !== 'ready') return false
  if (!hasOwner(changeSet, point)) return true
  return point.Volumes.some(({ ID, Home }) => changeSet.volumes.get(ID)?.home !== Home)
}

/**
 * Whether a restore point still has a service or a release. A release may have renamed all services, and a stack
 * that is removed loses its releases.
 */
const hasOwner = (changeSet: ChangeSet, { Id, Specs, Stack = '' }: RestorePoint): boolean =>
  Object.keys(Specs).some((id) => changeSet.service(id)) ||
  releasesOf(changeSet.catalog, Stack).some((release) => release.RestorePoint === Id)

/**
 * Whether a restore has replaced a volume of an owner's current restore point. That becomes an earlier one:
 * no rollback takes it, but the next restore may.
 */
const isOutdated = (changeSet: ChangeSet, { Phase, Owner, Volumes }: RestorePoint): boolean =>
  Phase === 'ready' && Owner === undefined && !Volumes.every((it) => isInPlace(changeSet, it))

/** Removes the restore points that are too many, or on a disk that fills. Those that a rollback may need go last. */
function removeSurplus(changeSet: ChangeSet): void {
  const { catalog, observed, nowMs } = changeSet
  for (const [owner, entries] of restorePointsByOwner(catalog)) {
    const ready = entries.filter(
      ([id, { Phase }]) => Phase === 'ready' && changeSet.restorePointOf(id),
    )
    const cramped = ready.filter(([, point]) => isCramped(observed, point))
    if (ready.length <= maxRestorePoints && cramped.length === 0) continue

    const target = findWayBack(catalog, owner)
    const neededIds = [
      target?.point,
      target && findEarlierFailure(catalog, target.point)?.point,
      findPointBeforeLastSuccess(catalog, owner),
    ].map((point) => point?.Id)
    const needed = ready.filter(([, { Id }]) => neededIds.includes(Id))
    const others = ready.filter((it) => !needed.includes(it))
    const surplus = others.slice(maxRestorePoints - Math.max(needed.length, 1))
    for (const [id] of surplus) changeSet.replaceRestorePoint(id, null)

    const isFresh = nowMs < (target?.sparedUntilMs ?? 0)
    for (const entry of cramped) {
      const isSpared = needed.includes(entry) && (isFresh || !isOnFullDisk(observed, entry[1]))
      if (!isSpared) removeForRoom(changeSet, ...entry)
    }
  }
}

/** Whether a disk needs the room of a restore point. An earlier one gives way before the disk is full. */
const isCramped = (observed: Observed, point: RestorePoint): boolean =>
  isOnFullDisk(observed, point) ||
  (point.Owner !== undefined &&
    homesOf(point).some((home) => observed.nodes.get(home)?.diskPressure?.level === 'high'))
