// Reads why a backup has failed, for the doctor, the alerts and the clients.
import type { Cause } from '#mesh/base/mesh-error.ts'
import { listOf } from '../formats/words.ts'
import { readNodeError } from '../node-errors.ts'
import { dataRemedies } from '../remedies.ts'
import { folderOf, runErrorOf, type BackupRepository, type RunError } from './repository.ts'

type Repository = Pick<BackupRepository, 'Name' | 'Backups' | 'Outcomes'>

/** Reads the error of a backup run as its cause and a hint. */
export function readRunError(
  { Error, Remedy }: RunError,
  repository: Repository,
  fallback = '',
): Required<Cause> {
  const { why, hint } = readNodeError(Error, Remedy, fallback)
  const unreadable = repository.Backups.find(({ IsUnreadable }) => IsUnreadable)
  if (Remedy?.code !== dataRemedies.checkUnreadable.code || !unreadable) return { why, hint }

  // Only the catalog may name a file to delete, because a worker could name a good backup.
  const file = `${folderOf(repository, unreadable)}/snapshots/${unreadable.ID}*`
  return { why, hint: `${hint}, and delete its file ${file}, which prevents pruning` }
}

/**
 * Reads the `Problem` of a backup's report as its cause and a hint. It is the error of a run, or
 * else a manager's own words.
 */
export function readBackupProblem(
  report: Repository & { readonly Problem?: string; readonly Hint?: string | undefined },
  fallback = '',
): Required<Cause> {
  const { Problem = '', Hint = fallback, Outcomes } = report
  const error = runErrorOf(Object.values(Outcomes).find(({ Error }) => Error === Problem))
  return error ? readRunError(error, report, fallback) : { why: Problem, hint: Hint }
}

/** Returns a warning if a container that meshd does not pause could write during the last backup. */
export function explainUnpaused({
  UnpausedWriters,
  Volume,
}: Pick<BackupRepository, 'UnpausedWriters' | 'Volume'>):
  | { what: string; hint: string }
  | undefined {
  if (UnpausedWriters === undefined) return undefined
  return {
    what: `the backup of ${Volume?.Name} may not be of one instant, because meshd pauses only its own tasks, and not ${listOf(UnpausedWriters)}`,
    hint: 'deploy that container as a service, mount the data read-only in it, or list its folder in mesh.backup.exclude',
  }
}
