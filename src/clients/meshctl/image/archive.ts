// Reads the output of `docker save`. Before Engine 25 it has Docker's own layout, and since then the
// OCI image layout. Both end with `manifest.json`, so the files are kept in a folder until then.
import { createHash } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { open, readFile } from 'node:fs/promises'
import { join, posix } from 'node:path'
import type { Readable, Transform } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGunzip, createZstdDecompress } from 'node:zlib'
import { extract } from 'tar-stream'
import { tryParseJson } from '#mesh/base/json.ts'
import { jsonEqual } from '#model/json-equal.ts'

/** A file of an export, in the temporary folder. */
export interface UnpackedFile {
  readonly path: string
  readonly bytes: number
}

/** An image that the engine has exported. */
export interface ExportedImage {
  readonly configDigest: string
  /** The config and the layers, by the digest of their content. A layer may be absent. */
  readonly files: ReadonlyMap<string, UnpackedFile>
}

/** The files of an archive, by their names in it. */
export type UnpackedFiles = ReadonlyMap<string, UnpackedFile>

const maxJsonBytes = 8 * 1024 * 1024

/**
 * Writes the files of a tar archive to `folder`, under numbers instead of their own names.
 *
 * @param unwanted - Digests. A file of the OCI layout that has one of them is left out.
 */
export async function unpackArchive(
  archive: Readable,
  folder: string,
  unwanted: ReadonlySet<string>,
): Promise<UnpackedFiles> {
  const files = new Map<string, UnpackedFile>()
  const links = new Map<string, string>()
  const entries = extract()
  archive.on('error', (error) => entries.destroy(error)).pipe(entries)
  for await (const entry of entries) {
    const { name, type, size: bytes, linkname } = entry.header
    // Docker's layout has a link for a layer that occurs twice.
    if (type === 'symlink') links.set(name, posix.join(posix.dirname(name), linkname ?? ''))
    if (type !== 'file' || unwanted.has(name.replace('blobs/sha256/', 'sha256:'))) {
      entry.resume()
      continue
    }
    const path = join(folder, String(files.size))
    await pipeline(entry, createWriteStream(path, { highWaterMark: 1024 * 1024 }))
    files.set(name, { path, bytes })
  }

  for (const [name, target] of links) {
    const file = files.get(target)
    if (file !== undefined) files.set(name, file)
  }
  return files
}

/** Reads a manifest or a config. A file that is absent or too large reads as empty. */
export const readSmall = async (file: UnpackedFile | undefined): Promise<Buffer> =>
  file === undefined || file.bytes > maxJsonBytes ? Buffer.alloc(0) : readFile(file.path)

/** Finds the image with these layers. Returns null if the archive has none. */
export async function findArchivedImage(
  archive: UnpackedFiles,
  layers: readonly string[],
): Promise<ExportedImage | null> {
  const manifest = tryParseJson(String(await readSmall(archive.get('manifest.json'))))
  for (const { Config, Layers } of (manifest ?? []) as { Config: string; Layers: string[] }[]) {
    const configFile = archive.get(Config)
    const content = await readSmall(configFile)
    const config = tryParseJson(String(content)) as { rootfs?: { diff_ids?: string[] } } | undefined
    if (configFile === undefined || !jsonEqual(config?.rootfs?.diff_ids, layers)) continue
    const configDigest = `sha256:${createHash('sha256').update(content).digest('hex')}`
    const files = new Map([[configDigest, configFile]])
    for (const [at, digest] of layers.entries()) {
      const file = archive.get(Layers[at] ?? '')
      if (file !== undefined) files.set(digest, file)
    }
    return { configDigest, files }
  }
  return null
}

/**
 * Returns the gzip or zstd decompressor that a layer's file needs, or none if it is uncompressed.
 * The containerd store exports a layer as it got it.
 */
export async function decodersOf({ path }: UnpackedFile): Promise<Transform[]> {
  await using file = await open(path)
  const magic = (await file.read(Buffer.alloc(4), 0, 4, 0)).buffer.toString('hex')
  const options = { chunkSize: 256 * 1024 }
  if (magic.startsWith('1f8b08')) return [createGunzip(options)]
  return magic === '28b52ffd' ? [createZstdDecompress(options)] : []
}
