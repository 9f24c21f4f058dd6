// The form in which a deploy ships a file or a folder of a project: the content of one secret. So it is
// hidden from readers, has versions that return with a rollback, and reaches only the nodes of its tasks.
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib'
import * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'

/** The most files and folders in one copy. */
export const maxShippedEntries = 2000

/** The largest size of one copy's files together. Each task has them in the memory of its node. */
export const maxShippedBytes: number = 8 * 1024 * 1024

/** A file, or a folder if it has no data. */
export interface ShippedEntry {
  /** The names that lead to it. Empty for the first entry, which is what the task mounts. */
  readonly path: readonly string[]
  readonly mode: number
  readonly uid: number
  readonly gid: number
  readonly data?: Uint8Array | undefined
}

const ownerId = z.int32().min(0)
const name = z.string().regex(/^(?!\.\.?$)[^/\0]{1,255}$/)
const indexSchema = z.object({
  entries: z
    .array(
      z.object({
        path: z.array(name).max(64),
        mode: z.int().min(0).max(0o777),
        uid: ownerId,
        gid: ownerId,
        size: z.int().min(0).optional(),
      }),
    )
    .min(1)
    .max(maxShippedEntries),
})

/**
 * Packs entries, each folder before its content: a line of JSON and the files' bytes, in Brotli. Equal
 * entries give equal bytes on every machine, so that an unchanged copy replaces no task.
 */
export function packFiles(entries: readonly ShippedEntry[]): Buffer {
  const index = entries.map(({ data, ...entry }) => ({ ...entry, size: data?.length }))
  const line = Buffer.from(`${JSON.stringify({ entries: index })}\n`)
  const plain = Buffer.concat([line, ...entries.flatMap(({ data }) => data ?? [])])
  return brotliCompressSync(plain, { params: { [constants.BROTLI_PARAM_QUALITY]: 9 } })
}

/** Returns the entries of `packFiles`, or null if the bytes are malformed or too large. */
export function unpackFiles(packed: Uint8Array): ShippedEntry[] | null {
  let plain: Buffer
  try {
    plain = brotliDecompressSync(packed, { maxOutputLength: 2 * maxShippedBytes })
  } catch {
    return null
  }

  let offset = plain.indexOf('\n') + 1
  const index = indexSchema.safeParse(parseJsonObject(plain.toString('utf8', 0, offset))).data
  const entries = index?.entries.map(({ size, ...entry }) =>
    size === undefined ? entry : { ...entry, data: plain.subarray(offset, (offset += size)) },
  )
  return entries !== undefined && offset === plain.length ? entries : null
}
