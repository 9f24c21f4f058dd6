// The gossiped record in which a node reports on a run. It exists while the catalog has the run.
import type { Backup, BackupOutcome, BackupRepository, BackupRun } from './repository.ts'

/** The keys of these records begin with it. */
export const runRecordPrefix = 'backup/'

/** Bounds `Backups` in a record and in the catalog. */
export const maxListedBackups = 100

/** Bounds the text of an error in a record. */
export const maxRunErrorLength = 800

/** The key of the record about one repository of a run. */
export const runRecordKey = (run: BackupRun, { Volume }: BackupRepository): string =>
  `${runRecordPrefix}${run.ID}/${Volume?.ID ?? 'state'}`

/** How a run ended for one repository. */
export interface RunResult extends Pick<BackupOutcome, 'Result' | 'Error'> {
  /** The new list of good backups, if it changed. */
  readonly Backups?: readonly Backup[]
}

/** Either the end of a run, or the request of the method `stop` that the volume be held. */
export type RunRecord = RunResult | { readonly Result: 'needs-stop' }

/** Cuts a list to `maxListedBackups`. The newest verified backup stays, because retention must spare it. */
export function cutBackups(backups: readonly Backup[]): Backup[] {
  const verified = backups.findIndex(({ VerifiedAtMs }) => VerifiedAtMs !== undefined)
  const last = Math.max(verified, maxListedBackups - 1)
  return backups.filter((_, index) => index < maxListedBackups - 1 || index === last)
}
