// Finds backups that may suit the restore of a stack better than the chosen backups.
import { formatRfc3339 } from '../formats/rfc3339.ts'
import type { ClusterView } from '../observed.ts'
import { listCopies, timeOf, type VolumeCopy } from './copies.ts'
import type { VolumeView } from './volume.ts'

/** The time of the backup that was chosen for a volume, and the backups that `--at TIME` can select. */
export interface BackupChoice {
  readonly name: string
  readonly chosenAtMs: number
  readonly backups: readonly VolumeCopy[]
}

/** Lists the backups that a time can select for a volume, with the backups of removed volumes of its name. */
export const selectableBackups = (
  view: ClusterView,
  volume: VolumeView,
  target?: string,
): VolumeCopy[] =>
  listCopies(view, volume).filter(
    ({ Kind, Unavailable, IsShrunken, Place }) =>
      Kind === 'backup' && !Unavailable && !IsShrunken && (target ?? Place) === Place,
  )

/** Returns the flag that selects the backups up to a time, in the whole seconds of `backup ls`. */
export const atFlag = (atMs: number): string => `--at ${formatRfc3339(atMs).replace(/\.\d+/, '')}`

/**
 * Returns a warning if the choice passes over the backups of removed volumes. A stack that is deployed
 * again soon has backups of its new installation, and their size does not tell that it is empty.
 */
export function warnOfEarlierVolumes(choices: readonly BackupChoice[]): string[] {
  const earlier = choices.flatMap(({ backups }) => backups.filter((it) => it.IsOfEarlierVolume))
  const lastMs = Math.max(...earlier.map(timeOf))

  // A volume's own backup comes first, so the time selects an earlier volume only before that backup.
  const passedOver = choices.filter(
    ({ chosenAtMs, backups }) =>
      chosenAtMs > lastMs &&
      backups.some((it) => it.IsOfEarlierVolume) &&
      backups.every((it) => it.IsOfEarlierVolume || timeOf(it) > lastMs),
  )
  if (passedOver.length === 0) return []
  const names = passedOver.map(({ name }) => name).join(', ')
  return [
    `this plan takes the backups from after the removal of ${names}, which may be of a new installation; ${atFlag(lastMs)} selects the last backups of the earlier volumes`,
  ]
}

/**
 * Returns a warning if a volume's next backup is closer to the newest chosen backup than its chosen
 * backup is. A run backs up one task after the other, so a time can fall in the middle of the run.
 */
export function warnOfSplitRun(choices: readonly BackupChoice[]): string[] {
  const newestMs = Math.max(...choices.map(({ chosenAtMs }) => chosenAtMs))
  const closer = choices.flatMap(({ name, chosenAtMs, backups }) => {
    const nextMs = Math.min(...backups.map(timeOf).filter((atMs) => atMs > newestMs))
    return nextMs - newestMs < newestMs - chosenAtMs ? { name, nextMs } : []
  })
  if (closer.length === 0) return []
  const names = closer.map(({ name }) => name).join(', ')
  const endMs = Math.max(...closer.map(({ nextMs }) => nextMs))
  return [
    `the next backup of ${names} is closer in time to the other backups, and may be of their run; ${atFlag(endMs)} includes it`,
  ]
}
