// Which files of an image a volume's data began with. That is an extended attribute of the data's top
// folder, so every move, backup, restore point and copy carries the origin that belongs to its files.
import { open } from 'node:fs/promises'
import * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { readAttribute, writeAttribute } from '#platform/kernel/extended-attributes.ts'
import { KernelError } from '#platform/kernel/syscalls.ts'

const attributeName = 'user.meshd.image'

/** A task can change the attribute. That affects only the files that it can change anyway. */
const originSchema = z.object({
  imageId: z.string(),
  reference: z.string(),
  content: z.object({ digest: z.string(), files: z.number(), bytes: z.number() }),
  /** When meshd has replaced the files of an earlier image. */
  filledAtMs: z.number().exactOptional(),
})

/** The image that has last used a volume, and the digest of that image's files at the volume's path. */
export type VolumeOrigin = z.infer<typeof originSchema>

/**
 * Reads the origin of the data in `folder`. Undefined if it has none, or a malformed one.
 *
 * @throws The error of the file system.
 */
export async function readOrigin(folder: string): Promise<VolumeOrigin | undefined> {
  await using handle = await open(folder, 'r')
  return originSchema.safeParse(parseJsonObject(readAttribute(handle.fd, attributeName) ?? '')).data
}

/**
 * Replaces the origin of the data in `folder`, and flushes it.
 *
 * @throws MeshError `engine/refused` if the image has files there, and the file system cannot store
 *   their origin. They would stay under every later image.
 */
export async function writeOrigin(folder: string, origin: VolumeOrigin): Promise<void> {
  await using handle = await open(folder, 'r')
  try {
    writeAttribute(handle.fd, attributeName, JSON.stringify(origin))
  } catch (error) {
    if (!(error instanceof KernelError && error.code === 'ENOTSUP')) throw error
    if (origin.content.files === 0) return
    throw new MeshError({
      code: 'engine/refused',
      reason: `the file system of ${folder} has no extended attributes, so meshd cannot keep the image's files there current`,
      hint: 'mount a named volume there, or set `mesh.volume.cache: PATH` in deploy.labels, with its path in the container',
    })
  }
  await handle.sync()
}

/** Makes the data in `folder`, which has an origin, belong to the image of its next task. */
export async function clearOrigin(folder: string): Promise<void> {
  await using handle = await open(folder, 'r')
  writeAttribute(handle.fd, attributeName, '{}')
  await handle.sync()
}
