// The `image-set` kind: the images that ran when a backup was taken. Data and the code that wrote it belong
// together. All volumes of a stack, and all backups between two releases, share one set.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, getBody, newObject, typedBody } from '../catalog-object.ts'
import { isJob } from '../jobs/job.ts'
import { scheduleOf } from '../labels/schedule-labels.ts'
import {
  serviceByName,
  servicesInStack,
  servingOf,
  stackOfService,
  type ServiceView,
} from '../service.ts'
import { jsonEqual } from '../json-equal.ts'
import {
  repositoriesOf,
  type Backup,
  type BackupRepository,
  type BackupRun,
  type ImageSet,
} from './repository.ts'

const imageSetKind = 'image-set'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [imageSetKind]: { readonly Images: ImageSet }
  }
}

/** Most images in one set. It must fit into a Raft entry. */
const maxImages = 1000
/** Age below which a set stays without a user. A recovery adds the sets before the repositories. */
const minLifetimeMs = 24 * 3_600_000

/**
 * Returns the images of the services that use a volume, and of the rest of their stacks, because an
 * application writes through its database. It leaves out a job that a change of its image would run.
 */
export function imageSetOf(catalog: CatalogReader, users: readonly ServiceView[]): ImageSet {
  const stacks = new Set(users.flatMap((it) => stackOfService(it) ?? []))
  const services = [...users, ...[...stacks].flatMap((it) => servicesInStack(catalog, it))]
  const lasting = services.filter(
    (it) => !isJob(it.body.Spec.Mode) || scheduleOf(it.labels) !== null,
  )
  return Object.fromEntries(
    lasting.slice(0, maxImages).map((it) => [it.name, servingOf(it).template.image]),
  )
}

/** Builds the change that stores a set. */
export const createImageSet = (id: string, Images: ImageSet): Change => ({
  kind: 'create',
  object: newObject(imageSetKind, id, { Images }),
})

/** Gives ids to the sets of one run, and collects those that the catalog lacks. */
export class ImageSetIds {
  readonly changes: Change[] = []
  readonly #catalog: CatalogReader
  readonly #runId: string
  readonly #used: { readonly id: string; readonly images: ImageSet }[] = []

  constructor(catalog: CatalogReader, runId: string) {
    this.#catalog = catalog
    this.#runId = runId
  }

  idOf(images: ImageSet): string {
    const used = this.#used.find((it) => jsonEqual(it.images, images))
    if (used !== undefined) return used.id

    const stored = this.#catalog
      .list(imageSetKind)
      .findLast((it) => jsonEqual(typedBody(imageSetKind, it).Images, images))
    const id = stored?.id ?? `${this.#runId}.${this.#used.length}`
    if (stored === undefined) this.changes.push(createImageSet(id, images))
    this.#used.push({ id, images })
    return id
  }
}

/** Returns the changes that delete the sets which no backup, run or volume names. */
export function deleteUnusedImageSets(catalog: CatalogReader, nowMs: number): Change[] {
  const old = catalog.list(imageSetKind).filter((it) => nowMs - it.createdAtMs > minLifetimeMs)
  if (old.length === 0) return []

  const used = new Set(
    catalog.list('volume').map((it) => typedBody('volume', it).SetAside?.ImageSet),
  )
  for (const { Backups, Run } of repositoriesOf(catalog)) {
    used.add(Run?.ImageSet)
    for (const { ImageSet } of Backups) used.add(ImageSet)
  }
  return old.flatMap(({ id, version }) =>
    used.has(id) ? [] : deleteChange(imageSetKind, id, version),
  )
}

/** Gives a repository's newest backup the images of its run, and forgets the sets of 1.3 that no backup names. */
export function withImagesOfRun(
  { ImageSets: known, ...repository }: BackupRepository,
  run: BackupRun,
): BackupRepository {
  // A run of 1.3 has the images themselves. They stay in the repository, under the run's id.
  const inline = run.Images && { [run.ID]: run.Images }
  const ImageSet = run.ImageSet ?? (inline && run.ID)
  const Backups = repository.Backups.map((it, index) =>
    index === 0 && ImageSet !== undefined ? { ...it, ImageSet } : it,
  )

  const named = new Set(Backups.map((it) => it.ImageSet))
  const kept = Object.entries({ ...known, ...inline }).filter(([id]) => named.has(id))
  return { ...repository, Backups, ...(kept.length > 0 && { ImageSets: Object.fromEntries(kept) }) }
}

const noImages: ImageSet = {}

/** Returns the images of a backup. There are none if a release before 1.3 took it. */
export const imagesOfBackup = (
  catalog: CatalogReader,
  { ImageSets }: BackupRepository,
  { ImageSet = '' }: Backup,
): ImageSet => getBody(catalog, imageSetKind, ImageSet)?.Images ?? ImageSets?.[ImageSet] ?? noImages

/** Returns the images that wrote the data which a rollback has set aside. */
export const imagesOfSetAside = (
  catalog: CatalogReader,
  { ImageSet = '', Images }: Pick<BackupRun, 'ImageSet' | 'Images'>,
): ImageSet => getBody(catalog, imageSetKind, ImageSet)?.Images ?? Images ?? noImages

/** A service whose image is no longer that of a backup. */
export interface ChangedImage {
  readonly Service: string
  readonly Current: string
  readonly Saved: string
}

/** Lists the services that have another image now. */
export const changedImagesOf = (catalog: CatalogReader, images: ImageSet): ChangedImage[] =>
  Object.entries(images).flatMap(([Service, Saved]) => {
    const Current = serviceByName(catalog, Service)?.template.image ?? Saved
    return Current === Saved ? [] : { Service, Current, Saved }
  })
