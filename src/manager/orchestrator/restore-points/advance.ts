// The steps of a pass that concern restore points.
import { chooseRestorePoint } from '#model/data-rollback.ts'
import type { DiskPressure } from '#model/observed.ts'
import { chooseStackRestorePoint } from '#model/releases/rollback-target.ts'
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
import { OwnerPass } from './owner-pass.ts'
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
      changeSet.replaceRestorePoint(id, advanceMaking(new OwnerPass(changeSet, id, point)))
    } else if (isRollingBack(point)) {
      changeSet.replaceRestorePoint(id, advanceRollback(new OwnerPass(changeSet, id, point)))
    } else if (isObsolete(changeSet, point)) changeSet.replaceRestorePoint(id, null)
    else if (isOutdated(changeSet, point)) {
      changeSet.replaceRestorePoint(`${id}/${point.Id}`, { ...point, Owner: id })
      changeSet.replaceRestorePoint(id, null)
    }
  }
  removeSurplus(changeSet)
  releaseVolumes(changeSet)
}

const hasDiskAt = (
  { observed }: ChangeSet,
  point: RestorePoint,
  levels: readonly DiskPressure['level'][],
): boolean =>
  homesOf(point).some((home) =>
    levels.some((level) => observed.nodes.get(home)?.diskPressure?.level === level),
  )

/** Whether a restore point is too old, takes the last room on a disk, or no longer fits the services or the homes. */
function isObsolete(changeSet: ChangeSet, point: RestorePoint): boolean {
  const ageMs = changeSet.nowMs - (point.FinishedAtMs ?? point.StepAtMs)
  if (ageMs >= restorePointRetentionMs) return true
  if (point.Phase !== 'ready') return false
  if (!Object.keys(point.Specs).some((id) => changeSet.service(id))) return true

  const isFull = hasDiskAt(changeSet, point, ['critical'])
  return isFull || point.Volumes.some(({ ID, Home }) => changeSet.volumes.get(ID)?.home !== Home)
}

/**
 * Whether a restore has replaced a volume of an owner's current restore point. That becomes an earlier one:
 * no rollback takes it, but the next restore may.
 */
const isOutdated = (changeSet: ChangeSet, { Phase, Owner, Volumes }: RestorePoint): boolean =>
  Phase === 'ready' && Owner === undefined && !Volumes.every((it) => isInPlace(changeSet, it))

/** Removes the earlier restore points that are too many, or on a disk that fills. The target of a rollback stays. */
function removeSurplus(changeSet: ChangeSet): void {
  const { catalog } = changeSet
  for (const [owner, entries] of restorePointsByOwner(catalog)) {
    const ready = entries.filter(([, { Phase }]) => Phase === 'ready')
    const isCramped = ([, point]: (typeof ready)[number]): boolean =>
      point.Owner !== undefined && hasDiskAt(changeSet, point, ['high', 'critical'])
    if (ready.length <= maxRestorePoints && !ready.some(isCramped)) continue

    const choose =
      entries[0]?.[1].Stack === undefined ? chooseRestorePoint : chooseStackRestorePoint
    const target = choose(catalog, owner)
    const others = ready.filter(([, point]) => point.Id !== target?.Id)
    const surplus = [...others.slice(maxRestorePoints - 1), ...others.filter(isCramped)]
    for (const [id] of surplus) changeSet.replaceRestorePoint(id, null)
  }
}
