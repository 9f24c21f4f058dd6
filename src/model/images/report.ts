// The list of pushed images, and what `meshctl doctor` reports about them.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { typedBody } from '../catalog-object.ts'
import type { ApiImage } from '../responses/images.ts'
import { blobsOf, findPushedImage, imagesOf, type PushedImage } from './image.ts'
import { servingImagesOf } from './released-images.ts'
import { imageUsersOf } from './retention.ts'
import { normalizeImage } from '../formats/image-reference.ts'

/** What a node has in its blob store. */
export interface BlobInventory {
  /** Uncompressed sizes by digest. */
  readonly blobs: ReadonlyMap<string, number>
  /** Why its latest attempt to copy a blob failed, or null. */
  readonly error: string | null
}

/** A manager with the blobs that it stores. Its inventory is null if it did not respond. */
export interface ManagerInventory {
  readonly name: string
  readonly inventory: BlobInventory | null
}

/**
 * Lists each tag, and each image that has none, newest first.
 *
 * @param managers - Without it, the entries have no `Copies`.
 */
export function describeImages(
  catalog: CatalogReader,
  managers?: readonly ManagerInventory[],
): ApiImage[] {
  const tags = catalog.list('image-tag').map((object) => typedBody('image-tag', object))
  const tagged = new Set(tags.map(({ Digest }) => Digest))
  const untagged = imagesOf(catalog).filter(({ Digest }) => !tagged.has(Digest))
  if (tags.length + untagged.length === 0) return []

  const users = imageUsersOf(catalog)
  const currentUsers = imageUsersOf(catalog, { countsRollbacks: false })
  const released = Map.groupBy(
    servingImagesOf(catalog),
    ({ reference }) => findPushedImage(catalog, reference)?.Digest,
  )
  const described = [...tags, ...untagged].map((image): ApiImage => {
    const { Name, Digest, Platform, PushedAt } = image
    const ofReleases = (released.get(Digest) ?? []).map(({ service }) => service)
    const Services = [...new Set([...(users.get(Digest) ?? []), ...ofReleases])].sort()
    return {
      Name,
      IsTagged: tagged.has(Digest),
      Digest,
      Platform: `${Platform.os}/${Platform.architecture}`,
      Size: blobsOf([image]).reduce((sum, { Size }) => sum + Size, 0),
      PushedAt,
      Services,
      RollbackServices: Services.filter((name) => !currentUsers.get(Digest)?.has(name)),
      ...(managers && { Copies: copiesOf(image, managers) }),
    }
  })
  return described.sort((a, b) => Date.parse(b.PushedAt) - Date.parse(a.PushedAt))
}

function copiesOf(
  image: PushedImage,
  managers: readonly ManagerInventory[],
): NonNullable<ApiImage['Copies']> {
  const digests = blobsOf([image]).map(({ Digest }) => Digest)
  const namesWhere = (matches: (inventory: BlobInventory | null) => boolean): string[] =>
    managers.filter(({ inventory }) => matches(inventory)).map(({ name }) => name)
  const isComplete = ({ blobs }: BlobInventory): boolean => digests.every((it) => blobs.has(it))
  return {
    Complete: namesWhere((inventory) => inventory !== null && isComplete(inventory)),
    Incomplete: namesWhere((inventory) => inventory !== null && !isComplete(inventory)),
    Unknown: namesWhere((inventory) => inventory === null),
    IsAvailable: digests.every((it) => managers.some(({ inventory }) => inventory?.blobs.has(it))),
  }
}

/** The name of a tag, or `name@digest` of an image that a later push has replaced. */
export const imageTitle = ({ Name, IsTagged, Digest }: ApiImage): string =>
  IsTagged ? Name : `${Name}@${Digest.slice(0, 19)}`

/**
 * Finds the pushed image that a reference names in a client's list of images, as `findPushedImage`
 * does in the catalog.
 */
export function findListedImage(
  images: readonly ApiImage[],
  reference: string,
): ApiImage | undefined {
  const [name = '', digest] = reference.split('@')
  const isTag = ({ Name, IsTagged }: ApiImage): boolean => IsTagged && Name === normalizeImage(name)
  if (digest === undefined) return images.find(isTag)
  const matches = images.filter(({ Digest }) => Digest === digest)
  return matches.find(isTag) ?? matches[0]
}
