// Decides which images and blobs the managers keep. An image stays while a tag, a current or previous spec,
// a task that has not ended, a serving release or a backup names it.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { imagesOfBackup } from '../backup/image-sets.ts'
import { repositoriesOf } from '../backup/repository.ts'
import { deleteChange, typedBody, updateChange } from '../catalog-object.ts'
import { formatRfc3339, parseRfc3339 } from '../formats/rfc3339.ts'
import { normalizeImage } from '../formats/image-reference.ts'
import { copyBlobsOf } from '../secrets/stored-copy.ts'
import { servicesOf, type ServiceView } from '../service.ts'
import { tasksOf } from '../task.ts'
import { restorePointKind } from '../volumes/restore-point.ts'
import { blobsOf, findPushedImage, imagesOf, type ImageBlob, type PushedImage } from './image.ts'
import { releasedImagesOf, servingImagesOf, type ReleasedImage } from './released-images.ts'

const hourMs = 3_600_000
const unusedImageMs = 7 * 24 * hourMs
const interruptedPushMs = 24 * hourMs
/**
 * How long unused images and the blobs of interrupted pushes are kept on a manager whose disk is
 * filling up.
 */
const shortenedMs = hourMs
/**
 * How long the blob of a removed image is kept after its last use. It covers the time between the
 * last check of a push and its commit.
 */
const releasedBlobMs = 20_000
const maxChanges = 256

/**
 * Returns the names of the services that need each image, by its digest: in their current spec, in
 * their previous one, or in a task that has not ended.
 */
export function imageUsersOf(
  catalog: CatalogReader,
  { countsRollbacks = true }: { readonly countsRollbacks?: boolean } = {},
): ReadonlyMap<string, ReadonlySet<string>> {
  const byReference = new Map<string, Set<string>>()
  const add = (reference: string, service: string): unknown =>
    byReference.getOrInsertComputed(reference, () => new Set()).add(service)
  for (const object of catalog.list('service')) {
    const { Spec, PreviousSpec = Spec } = typedBody('service', object)
    add(Spec.TaskTemplate.ContainerSpec.Image, Spec.Name)
    if (countsRollbacks) add(PreviousSpec.TaskTemplate.ContainerSpec.Image, Spec.Name)
  }
  for (const task of tasksOf(catalog)) if (!task.hasEnded) add(task.spec.image, task.serviceName)
  const users = new Map<string, ReadonlySet<string>>()
  for (const [reference, services] of byReference) {
    const digest = findPushedImage(catalog, reference)?.Digest
    if (digest !== undefined) users.set(digest, services.union(users.get(digest) ?? new Set()))
  }
  return users
}

/**
 * Lists the images that a service or a release needs, or that ran when a listed backup or a restore point was
 * made. Backups hold these.
 *
 * @param released - The images of the releases that count.
 */
export function neededImagesOf(
  catalog: CatalogReader,
  released: readonly ReleasedImage[] = releasedImagesOf(catalog),
): PushedImage[] {
  const sets = repositoriesOf(catalog).flatMap((repository) =>
    repository.Backups.map((backup) => imagesOfBackup(catalog, repository, backup)),
  )
  const ofBackups = [...new Set(sets)].flatMap((images) => Object.values(images))
  const ofRestorePoints = catalog
    .list(restorePointKind)
    .flatMap((object) => Object.values(typedBody(restorePointKind, object).Specs))
    .map(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Image)
  const ofReleases = released.map(({ reference }) => reference)
  const references = new Set([...ofBackups, ...ofRestorePoints, ...ofReleases])
  const digests = new Set([
    ...imageUsersOf(catalog).keys(),
    ...[...references].map((reference) => findPushedImage(catalog, reference)?.Digest),
  ])
  return imagesOf(catalog).filter(({ Digest }) => digests.has(Digest))
}

/** Lists the blobs that every manager keeps: those of the images, and the large copies of projects' files. */
export const wantedBlobsOf = (catalog: CatalogReader): ImageBlob[] => [
  ...blobsOf(imagesOf(catalog)),
  ...copyBlobsOf(catalog),
]

/** Lists the services that name a tag without a digest, so that their next tasks follow the tag. */
export const unpinnedUsersOf = (catalog: CatalogReader, tag: string): ServiceView[] =>
  servicesOf(catalog).flatMap(
    (service) =>
      [service, service.stable].find((it) => it && normalizeImage(it.template.image) === tag) ?? [],
  )

/**
 * Returns one transaction, possibly empty. It marks the images that no tag, service or serving
 * release names, and removes those that have been marked for 7 days. So an older release keeps its images for
 * that time, or until their room is needed.
 */
export function planImageCollection(
  catalog: CatalogReader,
  { nowMs, isShortOfSpace }: { readonly nowMs: number; readonly isShortOfSpace: boolean },
): Change[] {
  if (catalog.list('image').length === 0) return []
  const tagged = catalog.list('image-tag').map((tag) => typedBody('image-tag', tag).Digest)
  const inUse = neededImagesOf(catalog, servingImagesOf(catalog))
  const needed = new Set([...tagged, ...inUse.map(({ Digest }) => Digest)])
  const keepMs = isShortOfSpace ? shortenedMs : unusedImageMs
  const changes = catalog.list('image').flatMap((object): Change[] => {
    const { kind, id, version } = object
    const { UnusedSince, ...image } = typedBody('image', object)
    const update = (body: object): Change[] => [updateChange(object, body)]
    if (needed.has(id)) return UnusedSince === undefined ? [] : update(image)
    if (UnusedSince === undefined) return update({ ...image, UnusedSince: formatRfc3339(nowMs) })
    const isExpired = nowMs - (parseRfc3339(UnusedSince) ?? nowMs) >= keepMs
    return isExpired ? [deleteChange(kind, id, version)] : []
  })
  return changes.slice(0, maxChanges)
}

/** A blob that belongs to no image of the catalog. The times are wall-clock milliseconds. */
export interface UnreferencedBlob {
  /** When it was written, or when a push last relied on it. */
  readonly usedAtMs: number
  /** When its last image was removed. Undefined if it is not known to have had one. */
  readonly releasedAtMs: number | undefined
}

/**
 * Whether a blob that belongs to no image may be deleted. The blob of a removed image goes almost
 * at once, and that of an unfinished push waits for the push to be repeated.
 */
export function isBlobExpired(
  { usedAtMs, releasedAtMs = -Infinity }: UnreferencedBlob,
  { nowMs, isShortOfSpace }: { readonly nowMs: number; readonly isShortOfSpace: boolean },
): boolean {
  if (releasedAtMs >= usedAtMs) return nowMs - usedAtMs >= releasedBlobMs
  return nowMs - usedAtMs >= (isShortOfSpace ? shortenedMs : interruptedPushMs)
}
