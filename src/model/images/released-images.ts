// The images that the specs of releases name.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import type { ServiceSpec } from '../docker.ts'
import { isImmutableImage, normalizeImage } from '../formats/image-reference.ts'
import { heldSpecsOf } from '../releases/held-specs.ts'
import {
  releasedServiceOf,
  releaseSpecKind,
  type ReleasedService,
} from '../releases/release-spec.ts'
import { serviceByName } from '../service.ts'
import { findPushedImage } from './image.ts'

/** The image reference of a service in a release. */
export interface ReleasedImage {
  readonly service: string
  readonly reference: string
}

const imageOf = ({ TaskTemplate }: ServiceSpec): string => TaskTemplate.ContainerSpec.Image

const releasedImageOf = memoize((object: StoredObject): ReleasedImage => {
  const { Spec } = releasedServiceOf(object)
  return { service: Spec.Name, reference: imageOf(Spec) }
})

/** Lists the images of all releases. */
export const releasedImagesOf = (catalog: CatalogReader): ReleasedImage[] =>
  catalog.list(releaseSpecKind).map(releasedImageOf)

/** Lists the images of both sets of each stack's serving release, and of its newest one. */
export const servingImagesOf = (catalog: CatalogReader): ReleasedImage[] =>
  [...heldSpecsOf(catalog)].flatMap(([id, untilMs]) => {
    const object = untilMs === Infinity ? catalog.get(releaseSpecKind, id) : undefined
    return object ? releasedImageOf(object) : []
  })

/** Lists the specs of releases that name a tag without a digest, so that a rollback would run its newest push. */
export function releasedSpecsFollowing(catalog: CatalogReader, tag: string): ServiceSpec[] {
  const followsTag = (object: StoredObject): boolean => {
    const { reference } = releasedImageOf(object)
    return !isImmutableImage(reference) && normalizeImage(reference) === tag
  }
  return catalog
    .list(releaseSpecKind)
    .filter(followsTag)
    .map((object) => releasedServiceOf(object).Spec)
}

/**
 * Says that the pushed image of an earlier spec is gone, or returns null. A service that has that image today
 * loses nothing by a rollback.
 */
export function findRemovedImage(
  catalog: CatalogReader,
  { Spec, IsPushed }: ReleasedService,
): string | null {
  const image = imageOf(Spec)
  if (!IsPushed || findPushedImage(catalog, image) !== undefined) return null

  const present = serviceByName(catalog, Spec.Name)?.body
  if (present && present.Inactive === undefined && imageOf(present.Spec) === image) return null
  return `${Spec.Name} needs the pushed image ${image.split('@')[0]}, which was removed`
}
