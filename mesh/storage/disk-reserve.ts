import { randomBytes } from 'node:crypto'
import { open, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'

/**
 * Size of the reserve file. Enough for several hundred writes, even if another program takes the
 * rest of each release.
 */
const fileBytes = 8 * 1024 * 1024
/**
 * Space that is released for the first retry of a write: a few blocks, for the write and the
 * metadata that it needs. It doubles with each attempt.
 */
const firstReleaseBytes = 16 * 1024
const maxAttempts = 8
const chunkBytes = 256 * 1024

/** The errno names of a write that failed for lack of space. */
export const noSpaceCodes: readonly string[] = ['ENOSPC', 'EDQUOT']

/**
 * A file that holds disk space for the small writes that a node needs after another program has
 * filled its disk. The space is released in pieces, and only at the moment of a write, because that
 * program may still be writing.
 */
export class DiskReserve {
  readonly #path: string

  constructor(directory: string) {
    this.#path = join(directory, 'reserve')
  }

  /**
   * Brings the file to its full size. Call it only while the disk has space.
   *
   * @throws The error of the file system.
   */
  async fill(): Promise<void> {
    let size = await this.#size()
    if (size >= fileBytes) return
    await using file = await open(this.#path, 'a', 0o600)
    // Random, so that a file system with compression or deduplication allocates all of it.
    for (; size < fileBytes; size += chunkBytes) await file.appendFile(randomBytes(chunkBytes))
  }

  /**
   * Runs `write`, which must be safe to repeat, and releases space while it fails for lack of it.
   *
   * @throws The last error of `write`.
   */
  async use<T>(write: () => Promise<T>): Promise<T> {
    for (let attempt = 0; ; attempt++) {
      try {
        return await write()
      } catch (error) {
        const isFull = noSpaceCodes.includes((error as NodeJS.ErrnoException).code ?? '')
        const mayRetry = isFull && attempt < maxAttempts
        if (!mayRetry || !(await this.#release(firstReleaseBytes << attempt))) throw error
      }
    }
  }

  async #release(bytes: number): Promise<boolean> {
    const size = await this.#size()
    if (size === 0) return false
    return truncate(this.#path, Math.max(0, size - bytes)).then(
      () => true,
      () => false,
    )
  }

  async #size(): Promise<number> {
    return (await stat(this.#path).catch(() => null))?.size ?? 0
  }
}
