// Decides when the copy of a restore point is stored as a backup. That pauses no task, and no deploy waits for it.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { imageSetOf } from '#model/backup/image-sets.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import type { BackupRun, ImageSet } from '#model/backup/repository.ts'
import { serviceByName } from '#model/service.ts'
import { restorePointsOf, type RestorePoint } from '#model/volumes/restore-point.ts'

/** What a run needs to store a restore point. */
export interface RestorePointRun extends Required<Pick<BackupRun, 'RestorePoint'>> {
  readonly images: ImageSet
}

/**
 * Plans the backup of a subject's copy in a restore point, if one is due. Each target gets one attempt.
 */
export function planRestorePointRun(
  subject: BackupSubject,
  catalog: CatalogReader,
): RestorePointRun | undefined {
  const { volume, body, settings, stored } = subject
  // These labels say that a copy of the files under a pause is not the backup that is wanted.
  if (!volume || !stored || settings.dump !== null || settings.method === 'stop') return undefined
  // Whoever has asked for a backup takes the next run for the present data.
  if (body.Requested?.includes('backup')) return undefined

  const hasCopy = ({ Volumes }: RestorePoint): boolean =>
    Volumes.some(({ ID, Epoch }) => ID === volume.id && Epoch === volume.epoch)
  const [point] = restorePointsOf(catalog)
    .map(([, it]) => it)
    .filter(hasCopy)
    .sort((left, right) => right.Index - left.Index)
  if (point?.Phase !== 'ready' || body.LastRestorePoint === point.Id) return undefined

  // A restore takes the last backup by default, so that must have the newest data.
  const { Id: ID, FinishedAtMs: AtMs = 0 } = point
  if (AtMs <= Math.max(stored.createdAtMs, body.Backups[0]?.AtMs ?? 0)) return undefined
  return { RestorePoint: { ID, AtMs }, images: imagesBefore(point, subject, catalog) }
}

/** Returns the images that ran on the data of a restore point. */
function imagesBefore(
  { Specs, Stack }: RestorePoint,
  { users }: BackupSubject,
  catalog: CatalogReader,
): ImageSet {
  const services = users.map(({ service }) => service)
  const entries = Object.entries(imageSetOf(catalog, services)).flatMap(([name, current]) => {
    const saved = Specs[serviceByName(catalog, name)?.id ?? '']?.TaskTemplate.ContainerSpec?.Image
    if (saved !== undefined) return [[name, saved] as const]
    // The restore point of one service leaves the images of the others as they were.
    return Stack === undefined ? [[name, current] as const] : []
  })
  return Object.fromEntries(entries)
}
