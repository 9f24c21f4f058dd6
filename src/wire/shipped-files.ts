// The form in which a deploy ships a file or a folder of a project: the content of one secret. So it is
// hidden from readers, has versions that return with a rollback, and reaches only the nodes of its tasks.
import { hash, subtle } from 'node:crypto'
import { promisify } from 'node:util'
import { brotliCompressSync, brotliDecompress, constants } from 'node:zlib'
import * as z from 'zod'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { FileAccess } from '#model/project-data.ts'
import { maxPackedBytes, type StoredCopy } from '#model/secrets/stored-copy.ts'

/** The most files, links and folders in one copy. */
export const maxShippedEntries = 10_000

/** The most names in the path of an entry. */
export const maxShippedDepth = 64

/** The largest size of one copy's files together. Each task has them in the memory of its node. */
export const maxShippedBytes: number = 32 * 1024 * 1024

/** The mode of a symbolic link, whose data is its target: `S_IFLNK` and all permissions. */
export const linkMode = 0o120777

/** The name of a file: its text, or its bytes if they are not UTF-8. */
export type ShippedName = string | readonly number[]

/** A file or a link, or a folder if it has no data. */
export interface ShippedEntry extends FileAccess {
  /** The names that lead to it. Empty for the first entry, which is what the task mounts. */
  readonly path: readonly ShippedName[]
  readonly data?: Uint8Array | undefined
}

/** Joins the bytes of names by `/`. Each character of the result is one byte, as in Latin-1. */
export const bytePathOf = (names: readonly ShippedName[]): string =>
  names.map((name) => Buffer.from(name).toString('latin1')).join('/')

const name = z
  .union([z.string(), z.array(z.int().min(0).max(255))])
  .refine((it) => it.length <= 255 && /^(?!\.\.?$)[^/\0]+$/.test(bytePathOf([it])))
const indexSchema = z.object({
  entries: z
    .array(
      z.object({
        path: z.array(name).max(maxShippedDepth),
        mode: z.union([z.int().min(0).max(0o777), z.literal(linkMode)]),
        uid: z.uint32(),
        gid: z.uint32(),
        size: z.int().min(0).optional(),
      }),
    )
    .min(1)
    .max(maxShippedEntries),
})

/** A larger copy is compressed less, which would otherwise take seconds in each deploy. */
const maxThoroughBytes = 9 * 1024 * 1024

/**
 * Packs entries, each folder before its content: a line of JSON and the files' bytes, in Brotli. Equal
 * entries give equal bytes on every machine, so that an unchanged copy replaces no task.
 */
export function packFiles(entries: readonly ShippedEntry[]): Buffer {
  const index = entries.map(({ data, ...entry }) => ({ ...entry, size: data?.length }))
  const line = Buffer.from(`${JSON.stringify({ entries: index })}\n`)
  const plain = Buffer.concat([line, ...entries.flatMap(({ data }) => data ?? [])])
  const quality = plain.length > maxThoroughBytes ? 2 : 9
  return brotliCompressSync(plain, { params: { [constants.BROTLI_PARAM_QUALITY]: quality } })
}

/** Returns the entries of `packFiles`, or null if the bytes are malformed or too large. */
export async function unpackFiles(packed: Uint8Array): Promise<ShippedEntry[] | null> {
  const decompress = promisify(brotliDecompress)
  const plain = await decompress(packed, { maxOutputLength: maxPackedBytes }).catch(() => null)
  if (plain === null) return null

  let offset = plain.indexOf('\n') + 1
  const index = indexSchema.safeParse(parseJsonObject(plain.toString('utf8', 0, offset))).data
  const entries = index?.entries.map(({ size, ...entry }) =>
    size === undefined ? entry : { ...entry, data: plain.subarray(offset, (offset += size)) },
  )
  return entries !== undefined && offset === plain.length && isTree(entries) ? entries : null
}

/**
 * Whether the first entry is no link, and each other one has a path of its own in an earlier folder.
 * So a node never writes through a link.
 */
function isTree(entries: readonly ShippedEntry[]): boolean {
  const isFolder = new Map<string, boolean>()
  for (const { path, mode, data } of entries) {
    const isRoot = path.length === 0
    const hasPlace = isRoot ? mode !== linkMode : isFolder.get(bytePathOf(path.slice(0, -1)))
    if (!hasPlace || isFolder.has(bytePathOf(path))) return false
    isFolder.set(bytePathOf(path), data === undefined && mode !== linkMode)
  }
  return true
}

/** A key is the hash of the only content that it encrypts, so it needs no nonce. */
const cipher = { name: 'AES-GCM', iv: new Uint8Array(12) }

const importKey = (hex: string, usage: 'encrypt' | 'decrypt') =>
  subtle.importKey('raw', Buffer.from(hex, 'hex'), cipher.name, false, [usage])

/**
 * Encrypts a packed copy for the managers' blob store, which is not encrypted. Equal copies give equal
 * results.
 */
export async function encryptCopy(packed: Uint8Array): Promise<{ copy: StoredCopy; blob: Buffer }> {
  const Key = hash('sha256', packed)
  const key = await importKey(Key, 'encrypt')
  const blob = Buffer.from(await subtle.encrypt(cipher, key, new Uint8Array(packed)))
  return { copy: { Digest: `sha256:${hash('sha256', blob)}`, Size: blob.length, Key }, blob }
}

/** Returns the packed copy in a blob of `encryptCopy`, or null if the key does not open it. */
export async function decryptCopy({ Key }: StoredCopy, blob: Uint8Array): Promise<Buffer | null> {
  const key = await importKey(Key, 'decrypt')
  return subtle.decrypt(cipher, key, new Uint8Array(blob)).then(
    (packed) => Buffer.from(packed),
    () => null,
  )
}
