import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, readdir, rename, rm, stat, statfs, utimes } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { isFault, type MeshError } from '#mesh/base/mesh-error.ts'
import { reserveBytes } from '#mesh/node/consensus/disk-quota.ts'
import { noSpaceCodes } from '#mesh/storage/disk-reserve.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { ImageBlob } from '#model/images/image.ts'
import {
  blobChunkBytes,
  copyBlob,
  decodeBlob,
  imageFault,
  type ExpectedBlob,
} from './blob-codec.ts'

/** The size of a file system, and the bytes that are free in it. */
export interface StoreSpace {
  readonly freeBytes: number
  readonly totalBytes: number
}

export interface BlobStoreDeps extends DriverDeps {
  /**
   * Returns the size and the free space of the store's disk. The default measures the file system.
   */
  readonly measureSpace?: () => Promise<StoreSpace>
}

/**
 * The bytes that a write adds between two syncs. It bounds the dirty pages, for which a sync of the
 * Raft log may have to wait.
 */
const syncStepBytes = 8 * 1024 * 1024
/**
 * The least disk space that a write leaves free. It leaves 5 % of the disk, between this and
 * `maxSpareBytes`, so that Raft and the tasks go on.
 */
const minSpareBytes = 2 * reserveBytes + 2 * syncStepBytes
const maxSpareBytes = 2 * 1024 ** 3

const partialSuffix = '.partial'
/** Matches the name of an upload's file, `HEX.UUID.partial`. */
const uploadPattern = /^([0-9a-f]{64})\..*\.partial$/
/** How long the file of an interrupted upload stays. */
const keepUploadMs = 3_600_000

/** The file of an upload that is running or was interrupted. Nothing has checked its content. */
interface PartialUpload {
  readonly name: string
  readonly Digest: string
  readonly bytes: number
  readonly writtenAtMs: number
}

/** Returns `HEX-SIZE`, which names a blob's file, and the blob in a request to another node. */
export const blobName = ({ Digest, Size }: ImageBlob): string =>
  `${Digest.slice('sha256:'.length)}-${Size}`

/** Parses the `HEX-SIZE` of `blobName` to a digest and a size. Returns null for any other text. */
export function parseBlobName(name: string): ImageBlob | null {
  const [, hex, size] = /^([0-9a-f]{64})-(0|[1-9]\d{0,14})$/.exec(name) ?? []
  return hex === undefined ? null : { Digest: `sha256:${hex}`, Size: Number(size) }
}

/**
 * The blobs of one node, each in a compressed file. A file gets its name only when it is complete,
 * checked and synced. Every read checks it again, and removes a damaged one.
 */
export class BlobStore {
  readonly directory: string
  readonly #deps: BlobStoreDeps
  /** The names of the files that are being written. */
  readonly #partials = new Set<string>()
  /**
   * The queue that runs file syncs one at a time, so that they never take all threads of the pool
   * from Raft.
   */
  readonly #syncs = new SerialQueue()

  /**
   * Creates the store without touching the disk.
   *
   * @param directory - It is created by the first write. Its parent must exist.
   */
  constructor(directory: string, deps: BlobStoreDeps) {
    this.directory = directory
    this.#deps = deps
  }

  /** The number of writes in progress. */
  get writeCount(): number {
    return this.#partials.size
  }

  /** Lists the stored blobs, as uncompressed sizes by digest. */
  async list(): Promise<Map<string, number>> {
    const blobs = (await this.#fileNames()).flatMap((name) => parseBlobName(name) ?? [])
    return new Map(blobs.map(({ Digest, Size }) => [Digest, Size]))
  }

  /** The size of the compressed file. Null if the store lacks the blob. */
  async storedBytes(blob: ImageBlob): Promise<number | null> {
    return (await stat(this.#pathOf(blob)).catch(() => null))?.size ?? null
  }

  /** When the blob was written or last passed `verify`. Null if the store lacks it. */
  async checkedAtMs(blob: ImageBlob): Promise<number | null> {
    return (await stat(this.#pathOf(blob)).catch(() => null))?.mtimeMs ?? null
  }

  /**
   * Stores a compressed blob durably, in bounded memory.
   *
   * @throws MeshError `image/damaged` or `image/no-space`, or the error of `stored` or of the disk.
   */
  write(expected: ExpectedBlob, stored: AsyncIterable<Buffer>): Promise<ImageBlob> {
    return this.#write(randomUUID() + partialSuffix, expected, stored)
  }

  /**
   * Stores a client's upload of a blob, and keeps what has arrived if `rest` fails. It copies the
   * first `offset` bytes from an earlier upload, whose connection may still be open. The digest
   * covers those bytes too, so a power cut cannot falsify them.
   *
   * @throws As `write`. After `image/damaged`, the next upload must start at the first byte.
   */
  async upload(Digest: string, offset: number, rest: AsyncIterable<Buffer>): Promise<void> {
    const list = async () => (await this.listUploads()).filter((it) => it.Digest === Digest)
    const earlier = (await list()).at(-1)
    const directory = this.directory
    let isInterrupted = false
    async function* whole(): AsyncGenerator<Buffer> {
      const range = { end: offset - 1, highWaterMark: blobChunkBytes }
      if (earlier && offset > 0) yield* createReadStream(join(directory, earlier.name), range)
      try {
        yield* rest
      } catch (error) {
        isInterrupted = true
        throw error
      }
    }

    try {
      if (offset > (earlier?.bytes ?? 0)) {
        throw imageFault('image/damaged', `the first ${offset} bytes of ${Digest} are missing`)
      }
      const name = `${Digest.slice('sha256:'.length)}.${randomUUID()}${partialSuffix}`
      await this.#write(name, { Digest }, whole(), () => isInterrupted)
    } finally {
      // After an interruption, the largest file stays for the next attempt.
      const uploads = await list()
      const obsolete = isInterrupted ? uploads.slice(0, -1) : uploads
      for (const { name } of obsolete) await this.#removePartial(name)
    }
  }

  /** Lists the unfinished uploads, the largest last. */
  async listUploads(): Promise<PartialUpload[]> {
    const uploads: PartialUpload[] = []
    for (const name of await this.#fileNames()) {
      const hex = uploadPattern.exec(name)?.[1]
      const file = hex && (await ifExists(stat(join(this.directory, name))))
      if (file) {
        uploads.push({ name, Digest: `sha256:${hex}`, bytes: file.size, writtenAtMs: file.mtimeMs })
      }
    }
    return uploads.toSorted((left, right) => left.bytes - right.bytes)
  }

  async #write(
    partial: string,
    expected: ExpectedBlob,
    stored: AsyncIterable<Buffer>,
    isRetained = () => false,
  ): Promise<ImageBlob> {
    const path = join(this.directory, partial)
    this.#partials.add(partial)
    try {
      await this.#requireSpace()
      if (await mkdir(this.directory, { recursive: true, mode: 0o700 })) {
        await this.#syncDirectory(dirname(this.directory))
      }
      const blob = { Digest: expected.Digest, Size: await this.#fill(path, expected, stored) }
      await rename(path, this.#pathOf(blob))
      await this.#syncDirectory(this.directory)
      return blob
    } catch (error) {
      if (!isRetained()) await rm(path, { force: true })
      throw noSpaceCodes.includes(codeOf(error)) ? this.#noSpace('it is full') : error
    } finally {
      this.#partials.delete(partial)
    }
  }

  /**
   * Reads the uncompressed content.
   *
   * @throws MeshError `image/damaged`, at the latest after the last chunk, or the error of the disk.
   */
  async *read(blob: ImageBlob): AsyncGenerator<Buffer> {
    try {
      yield* decodeBlob(this.#readFile(blob), blob)
    } catch (error) {
      throw await this.#removeIfDamaged(blob, error)
    }
  }

  /**
   * Passes the compressed chunks of a stored blob to `write`, and checks its digest meanwhile.
   *
   * @throws As `read`, or the error of `write`.
   */
  async send(blob: ImageBlob, write: (chunk: Buffer) => Promise<void>): Promise<void> {
    try {
      await copyBlob(this.#readFile(blob), blob, write)
    } catch (error) {
      throw await this.#removeIfDamaged(blob, error)
    }
  }

  /**
   * Checks a stored blob against its digest, and records the time. A damaged blob is removed.
   *
   * @throws As `read`.
   */
  async verify(blob: ImageBlob, signal: AbortSignal): Promise<void> {
    await this.send(blob, async () => signal.throwIfAborted())
    const now = new Date(this.#deps.clock.nowMs())
    await utimes(this.#pathOf(blob), now, now)
  }

  remove(blob: ImageBlob): Promise<void> {
    return rm(this.#pathOf(blob), { force: true })
  }

  /** Removes the files that an earlier daemon was writing when it ended, and the uploads that were given up. */
  async removePartials(): Promise<void> {
    for (const name of await this.#fileNames()) {
      if (name.endsWith(partialSuffix) && !uploadPattern.test(name)) await this.#removePartial(name)
    }
    for (const { name, writtenAtMs } of await this.listUploads()) {
      if (this.#deps.clock.nowMs() - writtenAtMs > keepUploadMs) await this.#removePartial(name)
    }
  }

  async #removePartial(name: string): Promise<void> {
    if (!this.#partials.has(name)) await rm(join(this.directory, name), { force: true })
  }

  async space(): Promise<StoreSpace> {
    if (this.#deps.measureSpace) return this.#deps.measureSpace()
    const { bavail, blocks, bsize } = await statfs(this.directory).catch(() =>
      statfs(dirname(this.directory)),
    )
    return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
  }

  async #fill(path: string, blob: ExpectedBlob, stored: AsyncIterable<Buffer>): Promise<number> {
    await using file = await open(path, 'ax', 0o600)
    let unsyncedBytes = 0
    const size = await copyBlob(stored, blob, async (chunk) => {
      await file.appendFile(chunk)
      unsyncedBytes += chunk.length
      if (unsyncedBytes < syncStepBytes) return
      unsyncedBytes = 0
      await this.#syncs.run(() => file.datasync())
      await this.#requireSpace()
    })
    await this.#syncs.run(() => file.datasync())
    return size
  }

  async #syncDirectory(path: string): Promise<void> {
    await using directory = await open(path)
    await this.#syncs.run(() => directory.sync())
  }

  async #requireSpace(): Promise<void> {
    const { freeBytes, totalBytes } = await this.space()
    const spareBytes = Math.max(minSpareBytes, Math.min(maxSpareBytes, totalBytes / 20))
    // Each other write may add one step before it checks.
    if (freeBytes < spareBytes + (this.writeCount - 1) * syncStepBytes) {
      throw this.#noSpace(`${humanBytes(spareBytes)} must stay free`)
    }
  }

  #noSpace(reason: string): MeshError {
    return imageFault('image/no-space', `too little space in ${this.directory}: ${reason}`)
  }

  #readFile(blob: ImageBlob): AsyncIterable<Buffer> {
    return createReadStream(this.#pathOf(blob), { highWaterMark: blobChunkBytes })
  }

  /**
   * Removes the blob if `error` says that it is damaged, and returns `error`. The next repair
   * replaces the blob.
   */
  async #removeIfDamaged(blob: ImageBlob, error: unknown): Promise<unknown> {
    if (!isFault(error, 'image/damaged')) return error
    this.#deps.log.error({ digest: blob.Digest }, 'removing a damaged blob; check the disk')
    await this.remove(blob)
    return error
  }

  #pathOf(blob: ImageBlob): string {
    return join(this.directory, blobName(blob))
  }

  async #fileNames(): Promise<string[]> {
    return (await ifExists(readdir(this.directory))) ?? []
  }
}

const codeOf = (error: unknown): string => (error as NodeJS.ErrnoException).code ?? ''
