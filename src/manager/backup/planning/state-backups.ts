// Keeps the backup of the cluster's state at least as new as those of the volumes. Otherwise a
// recovery would start a database with an earlier image or password than its data needs.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'

/** The kinds of the objects on which the content of a volume can depend. */
const specKinds = ['service', 'secret', 'config']

/**
 * Whether the state is to be backed up now. That is so after each backup of a volume, which the state then
 * lists. After a change it is so during that backup already, in case the cluster is lost right after it.
 *
 * @param hasStored - Whether the home of a volume has just reported its backup.
 */
export function isStateDue(
  state: BackupSubject,
  subjects: readonly BackupSubject[],
  { catalog, nowMs }: { readonly catalog: CatalogReader; readonly nowMs: number },
  hasStored: (subject: BackupSubject) => boolean,
): boolean {
  const running = subjects.filter(
    ({ volume, target, body: { Run } }) =>
      volume !== null && target === state.target && Run?.Action === 'backup' && !Run.Pruning,
  )
  if (running.some(hasStored)) return true
  const { Run, Backups, Outcomes } = state.body
  if (running.length === 0 || Run !== undefined || Outcomes.backup?.Result === 'failed') {
    return false
  }
  const savedAtMs = Backups[0]?.AtMs ?? 0
  // A time in the future comes from a wrong clock, and no backup would ever be newer.
  return specKinds.some((kind) =>
    catalog.list(kind).some(({ updatedAtMs }) => updatedAtMs > savedAtMs && updatedAtMs <= nowMs),
  )
}
