// The gossiped record in which a node reports on one step of a run. It exists while the catalog has that step.
import type { RecordKey } from '#mesh/discovery/types.ts'
import { isShrunken } from './repository.ts'
import type {
  Backup,
  BackupOutcome,
  BackupRepository,
  BackupRun,
  UploadFailure,
} from './repository.ts'

/** The prefix of the gossip keys under which nodes report on backup runs. */
export const runRecordPrefix = 'backup/'

/**
 * The most backups that the catalog lists for one repository. An older backup stays on the target,
 * but is not listed.
 */
export const maxListedBackups = 1000

/**
 * The most backups in a record's `Removed`, `Missing` and `Found`, so that the record fits into the
 * gossip. A later run handles the rest.
 */
export const maxRemovedBackups = 300
export const maxMissingBackups = 100
export const maxFoundBackups = 50

/** A backup that the target lacks stays listed for this long, because its disk may return. */
export const maxMissingDays = 30

/** Bounds the text of an error in a record. */
export const maxRunErrorLength = 800

/** The key of the record about one repository in the current step of a run. */
export function runRecordKey(
  { ID, Pruning }: BackupRun,
  { Volume, Target }: BackupRepository,
): RecordKey<'backup/'> {
  const step = Pruning === undefined ? '' : Pruning.IsReadOnly ? '/confirming' : '/pruning'
  return `${runRecordPrefix}${ID}/${Volume?.ID ?? 'state'}/${Target}${step}`
}

/** How a run ended for one repository. */
export interface RunResult extends Pick<BackupOutcome, 'Result' | 'Error' | 'Remedy'> {
  /** Of a trial restore: the newest backup has passed all its checks. */
  readonly IsVerified?: true
  /** The failure says nothing about the data, and the run may be repeated. */
  readonly IsInterrupted?: true
  /** Of a backup: its data was ready, and the target has not taken it. */
  readonly Upload?: UploadFailure
  /** Only from the manager that prunes: the ids of the backups that leave the list. */
  readonly Removed?: readonly string[]
  /**
   * Only from the manager that prunes: the ids of the backups that stay listed, although the target
   * lacks them.
   */
  readonly Missing?: readonly string[]
  /** The ids in `Missing` whose snapshot exists, and cannot be read. */
  readonly Unreadable?: readonly string[]
  /** Only from the manager that prunes: the backups of a lost cluster that were not listed. */
  readonly Found?: readonly Backup[]
}

/** The most names in a record's `UnpausedWriters`. */
export const maxUnpausedWriters = 3

/**
 * The first step of a backup has stored a snapshot, or has found the data as it is in the run's `Base`. With
 * `Error`, the snapshot is incomplete.
 */
export interface StoredSnapshot
  extends Pick<Backup, 'ID' | 'AtMs' | 'Bytes'>, Pick<BackupRepository, 'UnpausedWriters'> {
  readonly Result: 'stored'
  readonly Error?: string
}

/**
 * What a node gossips about a run: the end of a step, the request of the backup method `stop` that
 * the volume's tasks be stopped, that it waits for the run's `Instant`, or that only the upload is left, which disturbs no task.
 */
export type RunRecord =
  | RunResult
  | StoredSnapshot
  | { readonly Result: 'needs-stop' }
  | { readonly Result: 'copied' }
  | { readonly Result: 'uploading' }

/**
 * Cuts a list of backups to `maxListedBackups`. The newest verified, good and spared backups stay,
 * because retention must spare them.
 */
export function cutBackups(backups: readonly Backup[]): Backup[] {
  const spared = [
    backups.find(({ VerifiedAtMs }) => VerifiedAtMs !== undefined),
    backups.find((it) => !isShrunken(it) && it.IsDump === backups[0]?.IsDump),
    backups.find(({ IsSpared }) => IsSpared),
  ]
  const kept = new Set(
    [...new Set([...spared.flatMap((it) => it ?? []), ...backups])].slice(0, maxListedBackups),
  )
  return backups.filter((it) => kept.has(it))
}
