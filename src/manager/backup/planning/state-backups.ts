// Keeps the backup of the cluster's state at least as new as those of the volumes. Otherwise a
// recovery would start a database with an earlier image or password than its data needs.
import { isInFuture } from '#mesh/base/clock.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'

/** The kinds of the objects on which the content of a volume can depend. */
const specKinds = ['service', 'secret', 'config']
/** Longest time for which a backup of the state waits for that of a volume. */
const maxWaitMs = 60_000

const isUploading = ({ volume, body: { Run } }: BackupSubject): boolean =>
  volume !== null && Run?.Action === 'backup' && !Run.Pruning

/**
 * Whether a due backup of the state waits for that of a volume, after which it would be repeated anyway.
 * It does not wait while the target has a volume's backup that is newer than the state.
 *
 * @param starting - The volumes whose backups start in this pass.
 */
export function awaitsVolume(
  state: BackupSubject,
  subjects: readonly BackupSubject[],
  starting: ReadonlySet<BackupSubject>,
  nowMs: number,
): boolean {
  const savedAtMs = state.body.Backups[0]?.AtMs
  if (savedAtMs === undefined || isInFuture(savedAtMs, nowMs)) return false
  const volumes = subjects.filter(({ volume, target }) => volume && target === state.target)
  if (volumes.some(({ body }) => (body.Backups[0]?.AtMs ?? 0) > savedAtMs)) return false

  const hasJustStarted = (it: BackupSubject): boolean =>
    isUploading(it) && Math.abs(nowMs - (it.body.Run?.StartedAtMs ?? 0)) < maxWaitMs
  return volumes.some((it) => starting.has(it) || hasJustStarted(it))
}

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
  const running = subjects.filter((it) => it.target === state.target && isUploading(it))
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
