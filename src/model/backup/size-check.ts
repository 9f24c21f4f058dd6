// Compares a new backup with its predecessor. A dump whose failure the shell has hidden, and a database
// that was initialized again, both succeed and differ from a good backup only in their size.
import { humanBytes } from '../formats/units.ts'
import { backupSettingsOf } from '../labels/backup-labels.ts'
import { isShrunken, type Backup, type BackupRepository } from './repository.ts'
import type { Cause } from '#mesh/base/mesh-error.ts'

/**
 * Size above which a backup is compared with its successor. Smaller backups vary too much for a
 * comparison.
 */
const minComparedBytes = 1_000_000
const minShare = 1 / 10
/**
 * The share of the former size that backups must regain to stop counting as shrunken. It is higher
 * than `minShare`, so that a new database does not grow out of the warning unnoticed.
 */
const minRecoveredShare = 1 / 2

/**
 * Marks a new backup that has lost most of its size, or all of it. Dumps and files are compared apart,
 * except that an empty backup with no predecessor of its kind is compared with the other kind.
 *
 * @param earlier - The backups of the same data, in the order in which they count as its predecessor.
 */
export function withSizeCheck(
  added: Backup,
  earlier: readonly Backup[],
  labels: BackupRepository['Labels'] = {},
): Backup {
  const isEmpty = added.Bytes === 0
  const measured = earlier.filter(({ Bytes }) => Bytes !== undefined)
  const last =
    measured.find(({ IsDump }) => IsDump === added.IsDump) ?? (isEmpty ? measured[0] : undefined)
  const largeBytes = last?.ShrunkFromBytes ?? last?.Bytes ?? 0
  const isCompared = largeBytes > (isEmpty ? 0 : minComparedBytes)
  if (!isCompared || !backupSettingsOf(labels).checksSize) return added
  const minBytes = largeBytes * (isShrunken(last) ? minRecoveredShare : minShare)
  return (added.Bytes ?? 0) < minBytes ? { ...added, ShrunkFromBytes: largeBytes } : added
}

/**
 * Puts a checked backup at the head of a list. If it is shrunken, the last large one is spared from then on,
 * because a database that was initialized again can grow until its backups count as good.
 */
export function withAddedBackup(added: Backup, earlier: readonly Backup[]): Backup[] {
  const isLoss = (added.ShrunkFromBytes ?? 0) > minComparedBytes
  const large = isLoss && earlier.find((it) => it.IsDump === added.IsDump && !isShrunken(it))
  return [added, ...earlier.map((it): Backup => (it === large ? { ...it, IsSpared: true } : it))]
}

/**
 * Accepts the new size: the newest dump and the newest backup of files no longer count as shrunken,
 * and spared backups may expire. Earlier shrunken backups keep their mark.
 */
export function withAcceptedSize(body: BackupRepository): BackupRepository {
  const Backups = body.Backups.map((backup) => {
    const { IsSpared: _spared, ...released } = backup
    const { ShrunkFromBytes: _, ...accepted } = released
    return backup === body.Backups.find(({ IsDump }) => IsDump === backup.IsDump)
      ? accepted
      : released
  })
  return { ...body, Backups }
}

/** Describes the loss of size of a shrunken backup, such as `20B, after 2MB before`. */
export const describeShrinkage = ({ Bytes = 0, ShrunkFromBytes = 0 }: Backup): string =>
  `${humanBytes(Bytes)}, after ${humanBytes(ShrunkFromBytes)} before`

/** Returns the problem of a repository whose newest backup is shrunken. */
export function explainShrinkage({
  Backups: [newest],
  Volume,
  Name,
}: Pick<BackupRepository, 'Backups' | 'Volume' | 'Name'>): Required<Cause> | undefined {
  if (newest === undefined || !isShrunken(newest)) return undefined
  return {
    why: `backup ${newest.ID} has only ${describeShrinkage(newest)}; it is stored, and the last large one stays`,
    hint: `check ${newest.IsDump ? 'mesh.backup.dump and ' : ''}the data; if the size is right, run \`meshctl backup verify ${Volume?.Name ?? Name} --accept backup:size\`${newest.Bytes === 0 ? '; for a queue, set mesh.backup.size-check=false' : ''}`,
  }
}

/** A chosen run with a shrunken backup, which the request has not named. Only a person can tell if it is right. */
export interface ShrunkenRun {
  /** What has shrunk, such as `shop_db has only 4B, after 3MiB before`. */
  readonly Losses: readonly string[]
  readonly AtMs: number
  /** The time of the last run before it without a shrunken backup, if there is one. */
  readonly EarlierAtMs?: number
}

/** Joins the findings for volumes that are restored together. The earlier time then suits all of them. */
export function mergeShrunkenRuns(runs: readonly ShrunkenRun[]): ShrunkenRun | undefined {
  if (runs.length === 0) return undefined
  const earlier = runs.flatMap(({ EarlierAtMs }) => EarlierAtMs ?? [])
  return {
    Losses: [...new Set(runs.flatMap(({ Losses }) => Losses))],
    AtMs: Math.max(...runs.map(({ AtMs }) => AtMs)),
    ...(earlier.length > 0 && { EarlierAtMs: Math.min(...earlier) }),
  }
}
