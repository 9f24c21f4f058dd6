// The requests and responses of `/mesh/images`.

/** The operating system and architecture of an image, in Go's names such as `linux` and `amd64`. */
export interface ImagePlatform {
  readonly os: string
  readonly architecture: string
}

/** An entry of `GET /mesh/images`. */
export interface ApiImage {
  readonly Name: string
  /**
   * Whether `Name` still refers to this image. False once the name was pushed again, or removed.
   * Only the digest then selects the image.
   */
  readonly IsTagged: boolean
  readonly Digest: string
  /** The image's operating system and architecture, such as `linux/amd64`. */
  readonly Platform: string
  /** The image's uncompressed size in bytes. Images may share layers. */
  readonly Size: number
  readonly PushedAt: string
  /** The services that run it, or would after a rollback. */
  readonly Services: readonly string[]
  /** The `Services` that need it only for a rollback. */
  readonly RollbackServices: readonly string[]
  /** Which managers store the image, by name. Only with `copies=1`. */
  readonly Copies?: {
    readonly Complete: readonly string[]
    readonly Incomplete: readonly string[]
    /** The managers that did not respond. */
    readonly Unknown: readonly string[]
    /** Whether each blob is on a manager that responded. */
    readonly IsAvailable: boolean
  }
}

/** Lists the services of an image for people, as in `blog_web, shop_web (rollback)`. */
export const describeImageUsers = ({ Services, RollbackServices }: ApiImage): string =>
  Services.map((name) => (RollbackServices.includes(name) ? `${name} (rollback)` : name)).join(', ')

/** The body of `POST /mesh/images/validate`, the first step of a push. */
export interface ImageOffer {
  readonly Name: string
  readonly Platform: ImagePlatform
  readonly Blobs: readonly string[]
}

/** The response to an `ImageOffer`: the digests of the blobs that the client must upload. */
export interface MissingBlobs {
  readonly Missing: readonly string[]
  /** By digest: the compressed bytes that this manager has kept of an interrupted upload. */
  readonly Offsets: Readonly<Record<string, number>>
  /** The uncompressed size of the blobs that are not missing. */
  readonly PresentBytes: number
}

/** The response of `POST /mesh/images/{name}/push`. */
export interface ImagePushResult {
  readonly Digest: string
  /** Whether the push has changed the image that the name refers to. */
  readonly IsChanged: boolean
  readonly Warnings: readonly string[]
}

/** The response of `DELETE /mesh/images/{reference}`. */
export interface ImageRemoval {
  /** The names of the tags that were removed. */
  readonly Untagged: readonly string[]
  /** The digests of the images that were deleted. */
  readonly Deleted: readonly string[]
  readonly Warnings: readonly string[]
}
