// Keeps the backup of the cluster's state at least as new as those of the volumes. It names the backups of each
// run, and an earlier one would start a database with an earlier image or password than its data needs.
import { isInFuture } from '#mesh/base/clock.ts'
import { hash32 } from '#mesh/base/hash.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import type { BackupRepository } from '#model/backup/repository.ts'
import { targetKind } from '#model/backup/target.ts'
import { memoize, typedBody } from '#model/catalog-object.ts'
import { activeReleasesOf, releaseIdOf } from '#model/releases/release.ts'
import { volumesOf } from '#model/volumes/volume.ts'

/** How long after a deploy, a removal or a failover the state is saved. The changes of that time share a backup. */
const changeDelayMs = 30_000
/** Longest time for which a backup of the state waits for that of a volume. */
const maxWaitMs = 60_000

const isUploading = ({ volume, body: { Run } }: BackupSubject): boolean =>
  volume !== null && Run?.Action === 'backup' && !Run.Pruning

/**
 * Whether a due backup of the state waits for that of a volume, after which it would be repeated anyway.
 * It does not wait while the target has a backup of an ended run that is newer than the state.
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
  const open = new Set(
    volumes.filter(isUploading).flatMap(({ body }) => body.Run?.Shared?.ID ?? []),
  )
  const isUnsaved = ({
    body: {
      Backups: [newest],
    },
  }: BackupSubject): boolean =>
    newest !== undefined && newest.AtMs > savedAtMs && !open.has(newest.Run?.ID ?? '')
  if (volumes.some(isUnsaved)) return false

  const hasJustStarted = (it: BackupSubject): boolean =>
    isUploading(it) && Math.abs(nowMs - (it.body.Run?.StartedAtMs ?? 0)) < maxWaitMs
  return volumes.some((it) => starting.has(it) || hasJustStarted(it))
}

/**
 * Whether a volume's backup has just been reported. The state is then saved, so that it lists that.
 *
 * @param hasStored - Whether the home of a volume has just reported its backup.
 */
export const isStateDue = (
  state: BackupSubject,
  subjects: readonly BackupSubject[],
  hasStored: (subject: BackupSubject) => boolean,
): boolean => subjects.some((it) => it.target === state.target && isUploading(it) && hasStored(it))

/** Whether a volume's backup is under way, or is to be repeated. */
const isUnfinished = (it: BackupSubject): boolean =>
  isUploading(it) || (it.volume !== null && Boolean(it.body.Interruptions?.backup?.Count))

/**
 * Whether a requested backup of the state waits for the unfinished backup of a volume.
 * It then outlasts an outage of the target, as that backup does.
 */
export function staysRequested(state: BackupSubject, subjects: readonly BackupSubject[]): boolean {
  if (state.body.Requested?.includes('backup') !== true) return false
  return subjects.some((it) => it.target === state.target && isUnfinished(it))
}

const specDigestOf = memoize((service: StoredObject) => ({
  digest: hash32(JSON.stringify(typedBody('service', service).Spec)),
}))

/** Returns a digest of what a deploy, a removal, a failover or the update of a target changes. */
export const stateDigestOf = (catalog: CatalogReader): number =>
  hash32(
    [
      catalog.list('service').map((it) => specDigestOf(it).digest),
      ['secret', 'config'].flatMap((kind) => catalog.list(kind).map(({ id }) => id)),
      catalog.list(targetKind).map(({ version }) => version),
      volumesOf(catalog).map(({ id, home, epoch }) => `${id} ${home} ${epoch}`),
      // A release that is saved before its end would be restored as failed.
      ...activeReleasesOf(catalog).map(releaseIdOf),
    ].join(),
  )

/** Returns when the state is due because it has changed, or Infinity. After a failure, its retries decide. */
export function changedStateDueMs(
  { StateDigest, Run, Outcomes, Backups }: BackupRepository,
  catalog: CatalogReader,
  nowMs: number,
): number {
  const isIdle = Run === undefined && Outcomes.backup?.Result === 'succeeded'
  if (!isIdle || StateDigest === stateDigestOf(catalog)) return Infinity

  // A recovery continues with the saved targets, and their change is one command that no others follow.
  const savedAtMs = Backups[0]?.AtMs ?? 0
  const hasNewTarget = catalog.list(targetKind).some(({ updatedAtMs }) => updatedAtMs > savedAtMs)
  return hasNewTarget ? nowMs : nowMs + changeDelayMs
}
