// Reads why a backup has failed, for the doctor, the alerts and the clients.
import { splitRemedy, type Cause } from '#mesh/base/mesh-error.ts'
import { readDataError } from '../node-errors.ts'
import { unreadableRemedy, volumeRemedies } from '../remedies.ts'
import { folderOf, type BackupRepository } from './repository.ts'

type Repository = Pick<
  BackupRepository,
  'Name' | 'Volume' | 'Backups' | 'Outcomes' | 'Interruptions'
>

/**
 * Splits the error text of a backup run into its cause and a hint. The names in the hint come from
 * the repository in the catalog.
 */
export function readRunError(
  error: string,
  repository: Repository,
  fallback = '',
): Required<Cause> {
  const { Volume, Backups } = repository
  const unreadable = Backups.filter(({ IsUnreadable }) => IsUnreadable)
  return readDataError(error, fallback, [
    ...(Volume ? Object.values(volumeRemedies(Volume.Name)) : []),
    ...unreadable.map((backup) => unreadableRemedy(folderOf(repository, backup), backup.ID)),
  ])
}

/**
 * Splits the `Problem` of a backup's report into its cause and a hint. The text is the error of a
 * run, or else a manager's own words.
 */
export function readBackupProblem(
  report: Repository & { readonly Problem?: string },
  fallback = '',
): Required<Cause> {
  const { Problem = '', Outcomes, Interruptions = {} } = report
  const runs = [...Object.values(Outcomes), ...Object.values(Interruptions)]
  const isOfRun = runs.some(({ Error }) => Error === Problem)
  if (isOfRun) return readRunError(Problem, report, fallback)
  const [why, hint] = splitRemedy(Problem, fallback)
  return { why, hint }
}
