// Which of an engine's images and containers a node removes, and in which order. An image is removed only if
// meshd pulled it, and has given it all of its names.
import { imageKey, imageName, repositoryOf } from '../formats/image-reference.ts'

/** An image of the engine. Its names are in the form of `imageName`. */
export interface EngineImage {
  readonly id: string
  readonly names: readonly string[]
  /** The image's size, including the layers that it shares with other images. */
  readonly sizeBytes: number
}

/** What a node saves about an image that it pulled. The field names are part of a file format. */
export interface PulledImage {
  readonly id: string
  /** The names that its pulls gave it. */
  readonly names: readonly string[]
  /** When a cleanup first found that nothing needs it. Null while something does. */
  readonly unusedSinceMs: number | null
}

/**
 * A container that keeps an image in use. It may be any container of the engine, not only a task's.
 */
export interface ImageUser {
  readonly id: string
  readonly name: string
  readonly imageId: string
  readonly isRunning: boolean
  /** When its task ended. Null unless it belongs to an ended task of this node, and may be removed. */
  readonly endedAtMs: number | null
}

/**
 * Returns the names of `image` that a pull of `reference` has given it.
 *
 * @param isOwnTag - False if the engine had the tag before, from someone else. It then stays theirs.
 */
export function namesFromPull(reference: string, image: EngineImage, isOwnTag: boolean): string[] {
  return image.names.filter((name) =>
    name.includes('@')
      ? repositoryOf(name) === repositoryOf(reference)
      : isOwnTag && name === imageName(reference),
  )
}

/**
 * Whether all names of an image come from meshd's pulls. False once someone else has tagged the
 * image, or has pulled it under another name.
 * The removal of a digest could remove such a tag too. See `test/findings/docker-rmi-digest-removes-tags.sh`.
 */
export const isOwnImage = (image: EngineImage, pulled: PulledImage): boolean =>
  image.names.every((name) => pulled.names.includes(name))

/**
 * Whether a service or a task needs an image, by its id or by one of its names.
 *
 * @param needed - The result of `neededImageKeys`.
 */
export const isNeeded = ({ id, names }: EngineImage, needed: ReadonlySet<number>): boolean =>
  [id, ...names].some((name) => needed.has(imageKey(name)))

/** An image that meshd pulled, and that nothing needs. */
export interface UnusedImage extends EngineImage {
  readonly unusedSinceMs: number
}

/** How much one cleanup may remove. */
export interface CleanupLimits {
  /**
   * How long an unused image is kept. It is removed after this time, however much space there is.
   * May be infinite.
   */
  readonly keepMs: number
  /**
   * How long an image or container is spared after its last use while space is short. Infinite if
   * space is not short.
   */
  readonly spareMs: number
}

/**
 * The removal of one image or container. Unless it `isExpired`, it is due only while space is
 * short.
 */
export type CleanupStep =
  | { readonly kind: 'image'; readonly image: UnusedImage; readonly isExpired: boolean }
  | { readonly kind: 'container'; readonly container: ImageUser; readonly isExpired: false }

/**
 * Orders the removals. Images without a container come first, because they can be pulled again. The
 * containers of ended tasks, which have their logs, follow from the oldest, and each image follows
 * its last container.
 */
export function planCleanup(
  unused: readonly UnusedImage[],
  containers: readonly ImageUser[],
  { keepMs, spareMs }: CleanupLimits,
  nowMs: number,
): CleanupStep[] {
  const isOlder = (atMs: number, ageMs: number): boolean => Math.max(0, nowMs - atMs) >= ageMs
  const images = unused
    .filter(({ unusedSinceMs }) => isOlder(unusedSinceMs, Math.min(keepMs, spareMs)))
    .sort((left, right) => left.unusedSinceMs - right.unusedSinceMs)
  const ended = containers
    .filter(
      ({ isRunning, endedAtMs: atMs }) => !isRunning && atMs !== null && isOlder(atMs, spareMs),
    )
    .sort((left, right) => (left.endedAtMs ?? 0) - (right.endedAtMs ?? 0))

  const users = Map.groupBy(containers, ({ imageId }) => imageId)
  const steps = images
    .filter(({ id }) => !users.has(id))
    .map((image): CleanupStep => {
      return { kind: 'image', image, isExpired: isOlder(image.unusedSinceMs, keepMs) }
    })

  const byId = new Map(images.map((image) => [image.id, image]))
  for (const container of ended) {
    steps.push({ kind: 'container', container, isExpired: false })
    const others = users.get(container.imageId) ?? []
    others.pop()
    const image = others.length === 0 ? byId.get(container.imageId) : undefined
    if (image !== undefined) steps.push({ kind: 'image', image, isExpired: false })
  }
  return steps
}
