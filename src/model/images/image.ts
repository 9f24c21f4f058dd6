// The kinds `image` and `image-tag`: the images that were pushed to the cluster. The text of a manifest never
// changes, because specs hold its digest.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody, typedBody } from '../catalog-object.ts'
import { imageRefOf, taggedNameOf } from '../formats/image-reference.ts'
import { humanDuration } from '../formats/units.ts'
import type { ImagePlatform } from '../responses/images.ts'

/** A config or a layer. Both fields describe the uncompressed content. */
export interface ImageBlob {
  /** The digest of the content: `sha256:` and 64 hex digits. */
  readonly Digest: string
  readonly Size: number
}

/** An image that was pushed to the cluster. Its blobs are files on the managers. */
export interface PushedImage {
  /**
   * The image's name and tag, as `normalizeImage` returns them. For an `image` object, it is the
   * name of its latest push.
   */
  readonly Name: string
  /** The digest of the image's manifest, the text that `manifestOf` returns. */
  readonly Digest: string
  readonly Config: ImageBlob
  readonly Layers: readonly ImageBlob[]
  readonly Platform: ImagePlatform
  /** When the image was pushed, in RFC 3339. */
  readonly PushedAt: string
}

declare module '../catalog-object.ts' {
  interface BodyByKind {
    /**
     * A pushed image, whose id is its digest. `UnusedSince` (RFC 3339) is set while no tag, service
     * or task names it.
     */
    readonly image: PushedImage & { readonly UnusedSince?: string }
    /**
     * A tag of a pushed image, whose id is its name. It repeats the image, so that a worker needs
     * only one of the two objects.
     */
    readonly 'image-tag': PushedImage
  }
}

export const blobDigestPattern: RegExp = /^sha256:[0-9a-f]{64}$/

/** The most layers that a pushed image may have. The engine's own limit is 125. */
export const maxLayers = 128

export const manifestMediaType = 'application/vnd.oci.image.manifest.v1+json'

/**
 * Returns the manifest (OCI Image Format Specification 1.1). The layers are uncompressed, so every
 * builder gives one image the same digest. Specs hold that digest: the text must never change.
 */
export const manifestOf = ({ Config, Layers }: Pick<PushedImage, 'Config' | 'Layers'>): string =>
  JSON.stringify({
    schemaVersion: 2,
    mediaType: manifestMediaType,
    config: descriptorOf('application/vnd.oci.image.config.v1+json', Config),
    layers: Layers.map((layer) => descriptorOf('application/vnd.oci.image.layer.v1.tar', layer)),
  })

const descriptorOf = (mediaType: string, { Digest, Size }: ImageBlob) => ({
  mediaType,
  digest: Digest,
  size: Size,
})

/** Lists the distinct configs and layers of images. */
export function blobsOf(images: readonly Pick<PushedImage, 'Config' | 'Layers'>[]): ImageBlob[] {
  const all = images.flatMap(({ Config, Layers }) => [Config, ...Layers])
  return [...new Map(all.map((blob) => [blob.Digest, blob])).values()]
}

/** Lists all images, each once, in the order of their first push. */
export const imagesOf = (catalog: CatalogReader): PushedImage[] =>
  catalog.list('image').map((object) => typedBody('image', object))

/**
 * Looks up the pushed image that a reference names. Returns undefined for an image of a registry. A
 * worker finds only the images that it was granted.
 */
export function findPushedImage(
  catalog: CatalogReader,
  reference: string,
): PushedImage | undefined {
  const { kind, id } = imageRefOf(reference)
  const image = getBody(catalog, kind, id)
  const tag = image && getBody(catalog, 'image-tag', taggedNameOf(reference))
  return tag?.Digest === image?.Digest ? tag : image
}

/** The warning of a deployment that uses a pushed image, because that hides the registry's. */
export function pushedImageNotice(reference: string, pushedAt: string, nowMs: number): string {
  const age = humanDuration(nowMs - Date.parse(pushedAt))
  return `image ${reference.split('@')[0]} was pushed to the cluster ${age} ago, and no registry is consulted for it (see \`meshctl image ls\`)`
}
