// When `docker push` to loopback exports layers faster than `docker save`. A wrong guess costs only time.
import type { LocalImage } from './local-image.ts'

type SizedImage = Pick<LocalImage, 'Size' | 'Descriptor' | 'GraphDriver'>

/** Fewest bytes that a push must skip. `docker save` exports as many while a push only sets up. */
const minSkippedBytes = 16 * 1024 ** 2
/**
 * Largest share of an image that the classic store should push. It gzips what it pushes, which takes
 * up to five times as long as saving the same bytes.
 */
const maxCompressedShare = 1 / 5
/** The share of an image that allows for tar headers, which the engine's size leaves out. */
const headerShare = 1 / 32

/** Whether the image is in the containerd store, which pushes each layer as it has stored it. */
const isInContainerd = ({ Descriptor, GraphDriver }: SizedImage): boolean =>
  Descriptor !== undefined || (GraphDriver?.Name ?? 'overlayfs') === 'overlayfs'

/** Whether a push is the faster export of an image of which the cluster has `presentBytes`. */
export function isPushFaster(image: SizedImage, presentBytes: number): boolean {
  if (presentBytes < minSkippedBytes) return false
  return isInContainerd(image) || image.Size - presentBytes <= image.Size * maxCompressedShare
}

/**
 * Returns the most bytes that a push of only the missing layers has. The classic store sends more if
 * it has neither pulled nor pushed one of the other layers, because it asks by compressed digests.
 */
export function expectedPushBytes(image: SizedImage, presentBytes: number): number {
  if (isInContainerd(image)) return maxPushBytes(image)
  return Math.max(0, image.Size - presentBytes) + image.Size * headerShare
}

/** Returns the most bytes that any push of an image may write to the temporary folder. */
export const maxPushBytes = ({ Size }: SizedImage): number => 2 * Size + minSkippedBytes
