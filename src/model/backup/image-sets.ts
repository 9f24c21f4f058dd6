// The images that ran when a backup was taken. Data and the code that wrote it belong together.
import type { CatalogReader } from '#mesh/catalog/types.ts'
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
import type { Backup, BackupRepository, ImageSet } from './repository.ts'

/** Most images that one repository remembers. Bounded, because the repository must fit into a Raft entry. */
const maxImages = 1000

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

/** Notes the images of a repository's newest backup, and forgets the sets that no backup names. */
export function withImageSet(
  { ImageSets: known = {}, ...repository }: BackupRepository,
  images: ImageSet,
): BackupRepository {
  const [added, ...earlier] = repository.Backups
  if (added === undefined) return repository
  const key = Object.keys(known).find((it) => jsonEqual(known[it], images)) ?? added.ID
  const Backups = [{ ...added, ImageSet: key }, ...earlier]

  const ImageSets: Record<string, ImageSet> = {}
  let count = 0
  for (const name of new Set(Backups.flatMap(({ ImageSet }) => ImageSet ?? []))) {
    const set = name === key ? images : (known[name] ?? {})
    count += Object.keys(set).length
    if (count <= maxImages) ImageSets[name] = set
  }
  return { ...repository, Backups, ImageSets }
}

/** Returns the images of a backup. There are none if an earlier release of meshd took it. */
export const imagesOfBackup = (
  { ImageSets }: BackupRepository,
  { ImageSet = '' }: Backup,
): ImageSet => ImageSets?.[ImageSet] ?? {}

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
