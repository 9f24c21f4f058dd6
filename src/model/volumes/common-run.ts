// Finds the backups that were taken of the volumes of one task at the same instant.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isShrunken, repositoriesOfVolume, type Backup } from '../backup/repository.ts'
import type { ClusterView } from '../observed.ts'
import { listCopies } from './copies.ts'
import { groupOf } from './transfer-groups.ts'
import { volumeById, type VolumeView } from './volume.ts'

/**
 * The largest difference between the times of two backups of one run. The times are equal, unless
 * the leader had to correct them or a target lists only seconds.
 */
export const sameRunMs = 999

/** Whether a backup belongs to the run of that time. */
export const isOfRun = ({ AtMs }: Backup, runMs: number): boolean =>
  Math.abs(AtMs - runMs) <= sameRunMs

/** Lists the backups of a volume that can be read now, the newest first. */
export function readableBackups(view: ClusterView, volume: VolumeView, target?: string): Backup[] {
  const readable = listCopies(view, volume).filter(
    ({ Kind, Unavailable, Place }) =>
      Kind === 'backup' && !Unavailable && (target ?? Place) === Place,
  )
  const ids = new Set(readable.map(({ ID }) => ID))
  return repositoriesOfVolume(view.catalog, volume.id)
    .flatMap(({ Backups }) => Backups.filter(({ ID }) => ids.has(ID)))
    .sort((left, right) => right.AtMs - left.AtMs)
}

/**
 * Returns the newest backup of a volume for which each other volume of its task has a backup
 * of the same run.
 *
 * @param named - The volume's backups, the newest first.
 * @param partners - The backups of each other volume. A volume without any is left out.
 */
export const findCommonRun = (
  named: readonly Backup[],
  partners: readonly (readonly Backup[])[],
): Backup | undefined =>
  named.find(({ AtMs }) =>
    partners.every((other) => other.length === 0 || other.some((it) => isOfRun(it, AtMs))),
  )

/** Lists the ids of a volume's backups on a target that a restore of any volume of its task would take or offer. */
export function backupsOfCommonRuns(catalog: CatalogReader, id: string, target: string): string[] {
  const volume = volumeById(catalog, id)
  const lists = (volume === undefined ? [] : groupOf(catalog, volume).volumes).map((member) =>
    repositoriesOfVolume(catalog, member.id)
      .flatMap(({ Target, Backups }) => (Target === target ? Backups : []))
      .filter(({ MissingSinceMs }) => MissingSinceMs === undefined),
  )
  const [own = [], ...others] = lists
  if (others.every(({ length }) => length === 0)) return []

  const shrunken = lists.flat().filter(isShrunken)
  const good = own.filter(({ AtMs }) => !shrunken.some((it) => isOfRun(it, AtMs)))
  const runs = [own, good].flatMap((named) => findCommonRun(named, others) ?? [])
  return own.filter((it) => runs.some(({ AtMs }) => isOfRun(it, AtMs))).map(({ ID }) => ID)
}
