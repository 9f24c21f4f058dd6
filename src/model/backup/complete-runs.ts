// Finds the runs that have a backup of each of their volumes. A restore takes only those, because the
// backups of two runs may have rows without their files.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import { isShrunken, repositoriesOf, type Backup, type BackupRepository } from './repository.ts'

type ListedBackups = Pick<BackupRepository, 'Target' | 'Backups'>

/**
 * Returns the listed backups that belong to a complete run on their target. A backup without `Run` stands alone,
 * and is among them.
 *
 * @param repositories - All that a catalog or a saved state has.
 * @param isUsable - A run is incomplete if one of its backups fails this test.
 */
export function backupsOfCompleteRuns(
  repositories: readonly ListedBackups[],
  isUsable: (backup: Backup) => boolean = ({ MissingSinceMs }) => MissingSinceMs === undefined,
): Set<Backup> {
  const listed = repositories.flatMap(({ Target, Backups }) =>
    Backups.filter(isUsable).map((backup) => ({ Target, backup })),
  )
  const runs = Map.groupBy(listed, ({ Target, backup }) =>
    backup.Run ? `${Target} ${backup.Run.ID}` : backup,
  )

  const complete = [...runs.values()].filter((run) => {
    const sizes = run.flatMap(({ backup }) => backup.Run?.Size ?? [])
    return sizes.every((size) => size <= sizes.length)
  })
  return new Set(complete.flat().map(({ backup }) => backup))
}

const completeRunsIn = memoize((repositories: readonly BackupRepository[]): Set<string> => {
  const complete = backupsOfCompleteRuns(repositories)
  return new Set(
    repositories.flatMap(({ Target, Backups }) =>
      Backups.flatMap((it) => (it.Run && complete.has(it) ? `${Target} ${it.Run.ID}` : [])),
    ),
  )
})

/** Returns a test of whether a backup on a target stands alone, or belongs to a run that the catalog has in full. */
export const completenessOn =
  (catalog: CatalogReader, target: string): ((backup: Backup) => boolean) =>
  ({ Run }) =>
    Run === undefined || completeRunsIn(repositoriesOf(catalog)).has(`${target} ${Run.ID}`)

const shrunkenRunsIn = memoize((repositories: readonly BackupRepository[]): Set<string> => {
  const shrunken = repositories.flatMap(({ Backups }) => Backups.filter(isShrunken))
  return new Set(shrunken.flatMap(({ Run }) => Run?.ID ?? []))
})

/** Tests of a backup by its run. Retention also counts the backups that pass each test apart from the others. */
export type RunTests = readonly ((backup: Backup) => boolean)[]

/** Returns the tests that keep the complete runs of a target, and among them those without a shrunken backup. */
export function runTestsOn(catalog: CatalogReader, target: string): RunTests {
  const isComplete = completenessOn(catalog, target)
  const shrunken = shrunkenRunsIn(repositoriesOf(catalog))
  return [isComplete, (it) => it.Run !== undefined && isComplete(it) && !shrunken.has(it.Run.ID)]
}
