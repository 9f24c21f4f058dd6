import { constants } from 'node:fs'
import {
  mkdir,
  open,
  readdir,
  readFile,
  rename,
  rm,
  statfs,
  truncate,
  unlink,
  type FileHandle,
} from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { AppendFile, Disk, DiskSpace } from '../base/disk.ts'
import { isFault, MeshError } from '../base/mesh-error.ts'
import { DiskReserve, noSpaceCodes } from './disk-reserve.ts'

const fileMode = 0o600
const directoryMode = 0o700
/**
 * Largest file whose write may take space from the disk reserve. Larger files, such as snapshots,
 * would use up the reserve, and a node works without them.
 */
const maxReservedFileBytes = 64 * 1024

/**
 * The `Disk` of the real file system, rooted at the data directory. Failures are thrown as
 * MeshError `storage/io`, or `storage/sync-failed` for an fsync. On a full disk, appends and small
 * files take their space from the directory's `DiskReserve`.
 */
export class FsDisk implements Disk {
  readonly #root: string
  /** The latest unfinished `replace` of each path. */
  readonly #replacing = new Map<string, Promise<void>>()
  readonly #reserve: DiskReserve

  constructor(root: string) {
    this.#root = root
    this.#reserve = new DiskReserve(root)
  }

  async read(path: string): Promise<Uint8Array | null> {
    return this.#run('read', path, (file) => ifExists(readFile(file)))
  }

  /**
   * Replaces a file atomically and durably. Calls for one path run in order, because they share its
   * temporary file.
   */
  async replace(path: string, data: Uint8Array): Promise<void> {
    const write = (): Promise<void> => this.#replace(path, data)
    const done = this.#replacing.get(path)?.then(write, write) ?? write()
    this.#replacing.set(path, done)
    try {
      await done
    } finally {
      if (this.#replacing.get(path) === done) this.#replacing.delete(path)
    }
  }

  async #replace(path: string, data: Uint8Array): Promise<void> {
    const write = async (file: string): Promise<void> => {
      await this.#makeDirectory(dirname(file))
      const temporary = `${file}.tmp`
      try {
        await openAndSync(temporary, 'w', path, data)
      } catch (error) {
        // A partial file would keep using space on a disk that may be full.
        await rm(temporary, { force: true })
        throw error
      }
      await rename(temporary, file)
      await syncDirectory(dirname(file))
    }
    await this.#run('replace', path, (file) =>
      data.length > maxReservedFileBytes ? write(file) : this.#reserve.use(() => write(file)),
    )
  }

  async remove(path: string): Promise<void> {
    await this.#run('remove', path, (file) => ifExists(unlink(file)))
  }

  async list(directory: string): Promise<string[]> {
    return this.#run('list', directory, async (folder) => {
      const entries = (await ifExists(readdir(folder, { withFileTypes: true }))) ?? []
      return entries.flatMap((entry) => (entry.isFile() ? [entry.name] : [])).sort()
    })
  }

  async openAppend(path: string): Promise<AppendFile> {
    return this.#run('open', path, async (file) => {
      await this.#makeDirectory(dirname(file))
      const { O_APPEND, O_CREAT, O_WRONLY } = constants
      const handle = await this.#reserve.use(() =>
        open(file, O_APPEND | O_CREAT | O_WRONLY, fileMode),
      )
      await syncDirectory(dirname(file))
      return {
        append: (data) => this.#run('append', path, () => this.#append(handle, data)),
        sync: () => syncOrFail(path, () => handle.datasync()),
        close: () => this.#run('close', path, () => handle.close()),
      }
    })
  }

  async freeSpace(): Promise<DiskSpace> {
    return this.#run('statfs', '', async (root) => {
      const { bavail, bsize } = await statfs(root)
      return { freeBytes: bavail * bsize, where: root }
    })
  }

  async truncate(path: string, length: number): Promise<void> {
    await this.#run('truncate', path, async (file) => {
      await truncate(file, length)
      await openAndSync(file, 'r+', path)
    })
  }

  /**
   * Writes all of `data`, with space from the reserve if the disk is full. A write(2) that fails
   * has written nothing, so it can be repeated.
   */
  async #append(handle: FileHandle, data: Uint8Array): Promise<void> {
    for (let rest = data; rest.length > 0;) {
      const part = rest
      const { bytesWritten } = await this.#reserve.use(() => handle.write(part))
      rest = part.subarray(bytesWritten)
    }
  }

  /**
   * Creates a directory and its missing parents durably. The parent of each new directory is
   * synced, because a crash could otherwise lose the directory and its contents.
   */
  async #makeDirectory(directory: string): Promise<void> {
    const firstCreated = await mkdir(directory, { recursive: true, mode: directoryMode })
    if (firstCreated === undefined) return
    const stopAt = dirname(firstCreated)
    for (let created = directory; created !== stopAt; created = dirname(created)) {
      await syncDirectory(dirname(created))
    }
  }

  async #run<T>(operation: string, path: string, action: (file: string) => Promise<T>): Promise<T> {
    try {
      return await action(join(this.#root, path))
    } catch (error) {
      if (error instanceof MeshError) throw error
      const reason = errorCode(error) ?? 'unknown'
      throw new MeshError({ code: 'storage/io', operation, path, reason }, { cause: error })
    }
  }
}

const syncDirectory = (directory: string): Promise<void> => openAndSync(directory, 'r', directory)

/** Writes `data`, if there is any, and calls fsync(2) on `file`. Errors name it as `path`. */
async function openAndSync(
  file: string,
  flags: string,
  path: string,
  data?: Uint8Array,
): Promise<void> {
  const handle = await open(file, flags, fileMode)
  try {
    if (data !== undefined) await handle.writeFile(data)
    await syncOrFail(path, () => handle.sync())
  } finally {
    await handle.close()
  }
}

/**
 * Runs an fsync, and turns its failure into the fatal `storage/sync-failed`. A failed fsync must
 * never be retried, because the kernel may have dropped the dirty pages.
 */
async function syncOrFail(path: string, sync: () => Promise<void>): Promise<void> {
  try {
    await sync()
  } catch (error) {
    const reason = errorCode(error) ?? 'unknown'
    throw new MeshError({ code: 'storage/sync-failed', path, reason }, { cause: error })
  }
}

/** Resolves with null if the operation fails with `ENOENT`. */
export async function ifExists<T>(operation: Promise<T>): Promise<T | null> {
  try {
    return await operation
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return null
    throw error
  }
}

function errorCode(error: unknown): string | undefined {
  return error instanceof Error ? (error as NodeJS.ErrnoException).code : undefined
}

/** Whether a write failed for lack of space. Unlike a failed sync, it may be retried. */
export const isDiskFull = (error: unknown): boolean =>
  isFault(error, 'storage/io') && noSpaceCodes.includes(String(error.fault.reason))
