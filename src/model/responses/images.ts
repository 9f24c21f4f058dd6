// The requests and responses of `/mesh/images`.

/** In Go's names, such as `linux` and `amd64`. */
export interface ImagePlatform {
  readonly os: string
  readonly architecture: string
}

/** An entry of `GET /mesh/images`. */
export interface ApiImage {
  readonly Name: string
  /** False once the name was pushed again, or removed. Only the digest then selects the image. */
  readonly IsTagged: boolean
  readonly Digest: string
  /** Such as `linux/amd64`. */
  readonly Platform: string
  /** Uncompressed, in bytes. Images may share layers. */
  readonly Size: number
  readonly PushedAt: string
  /** The services that run it, or would after a rollback. */
  readonly Services: readonly string[]
  /** Only with `copies=1`. The lists have the names of managers. */
  readonly Copies?: {
    readonly Complete: readonly string[]
    readonly Incomplete: readonly string[]
    /** These did not respond. */
    readonly Unknown: readonly string[]
    /** Whether each blob is on a manager that responded. */
    readonly IsAvailable: boolean
  }
}

/** The body of `POST /mesh/images/validate`, the first step of a push. */
export interface ImageOffer {
  readonly Name: string
  readonly Platform: ImagePlatform
  readonly Blobs: readonly string[]
}

/** The response to an `ImageOffer`: the digests of the blobs that the client must upload. */
export interface MissingBlobs {
  readonly Missing: readonly string[]
  /** By digest: the compressed bytes that this manager has kept of an interrupted upload. Version 0.7 keeps none. */
  readonly Offsets?: Readonly<Record<string, number>>
}

/** The response of `POST /mesh/images/{name}/push`. */
export interface ImagePushResult {
  readonly Digest: string
  /** False if the name had this digest already. */
  readonly IsChanged: boolean
  readonly Warnings: readonly string[]
}

/** The response of `DELETE /mesh/images/{reference}`. */
export interface ImageRemoval {
  /** Names. */
  readonly Untagged: readonly string[]
  /** Digests. */
  readonly Deleted: readonly string[]
  readonly Warnings: readonly string[]
}
