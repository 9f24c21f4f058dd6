import { randomUUID } from 'node:crypto'
import { open, statfs, unlink, type FileHandle } from 'node:fs/promises'
import { join } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { unnamedFileFlags } from '#platform/kernel/confinement.ts'
import { countTables, totalCells, type SharedCounts } from '../../limits/shared-counts.ts'

/** The size of a file system, and what a user other than root may still write. */
export interface SpoolSpace {
  readonly freeBytes: number
  readonly totalBytes: number
}

/** Where the files of buffered bodies are. */
export interface SpoolOptions {
  readonly directory: string
  /** Measures the file system. Default: statfs(2) of the directory. */
  readonly measureSpace?: () => Promise<SpoolSpace>
}

const mib = 1024 * 1024
/**
 * The memory that all buffered bodies of the process may take. Beyond it, they go to files early.
 */
const maxMemoryKib = 64 * 1024
/** A file operation that takes longer shows that the disk hangs. */
const maxOperationMs = 10_000
/** How often the free space is checked while there are files. */
const checkIntervalMs = 1000

/**
 * Returns the disk space, in bytes, that the files must leave free. It is more than the space below
 * which a node's disk counts as critical.
 */
const reserveOf = ({ totalBytes }: SpoolSpace): number =>
  Math.min(Math.max(totalBytes / 16, 64 * mib), 3072 * mib)

/** One worker's access to the memory and the disk space that buffered bodies may take on a node. */
export class Spool {
  readonly #options: SpoolOptions
  readonly #counts: SharedCounts
  readonly #clock: Clock
  /** For each open file, the function that makes its owner give it up. */
  readonly #evictions = new Set<() => void>()
  /**
   * The end of the chain of file operations, which settles after the last. Each body has at most
   * one write and one read in the chain.
   */
  #queue: Promise<unknown> = Promise.resolve()
  /** When the current operation began, or null. */
  #busySinceMs: number | null = null
  #cancelCheck: (() => void) | null = null

  constructor(options: SpoolOptions, counts: SharedCounts, clock: Clock) {
    this.#options = options
    this.#counts = counts
    this.#clock = clock
  }

  get isMemoryShort(): boolean {
    return this.#counts.total(totalCells.bufferedKib) > maxMemoryKib
  }

  get isHanging(): boolean {
    const sinceMs = this.#busySinceMs
    return sinceMs !== null && this.#clock.monotonicMs() - sinceMs > maxOperationMs
  }

  /** Counts memory that a body has taken, or has freed if `kib` is negative. */
  addMemory(kib: number): void {
    this.#counts.addToTotal(totalCells.bufferedKib, kib)
  }

  /** Runs a file operation after the earlier ones of this thread. */
  run<Result>(operation: () => Promise<Result>): Promise<Result> {
    const result = this.#queue.then(() => {
      this.#busySinceMs = this.#clock.monotonicMs()
      return operation().finally(() => (this.#busySinceMs = null))
    })
    this.#queue = result.catch(() => {})
    return result
  }

  /**
   * Takes disk space for a client. The files may hold as much as stays free above the reserve. A part
   * of the client's own files counts twice, so that a single client leaves room for others.
   *
   * @param sourceKey - See `Permit`.
   * @param isStreamable - The body can pass without a file. It gets room only while the files hold less
   *   than half of their limit, so that stalled downloads cannot make an upload fail.
   * @returns Whether there was room. The promise rejects if the disk cannot be measured.
   */
  async takeSpace(sourceKey: number, mibs: number, isStreamable: boolean): Promise<boolean> {
    const space = await this.#measure()
    const counts = this.#counts
    // The free space is without the files, so a weight of 3 stops them at a quarter of the whole.
    const all = counts.total(totalCells.spooledMib) * (isStreamable ? 3 : 1)
    const held = all + counts.count(countTables.spooled, sourceKey) / 4
    if ((held + 2 * mibs) * mib > space.freeBytes - reserveOf(space)) return false
    this.addSpace(sourceKey, mibs)
    return true
  }

  /** Counts disk space that a client has taken, or has freed if `mibs` is negative. */
  addSpace(sourceKey: number, mibs: number): void {
    this.#counts.addToTotal(totalCells.spooledMib, mibs)
    this.#counts.add(countTables.spooled, sourceKey, mibs)
  }

  /** Opens a file that has no name, so that its space is freed even after a crash. */
  async openFile(): Promise<FileHandle> {
    const { directory } = this.#options
    try {
      return await open(directory, unnamedFileFlags, 0o600)
    } catch (error) {
      // NFS has no O_TMPFILE, and overlayfs has it only from Linux 6.10.
      if (!['ENOTSUP', 'EISDIR'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
      const path = join(directory, randomUUID())
      const file = await open(path, 'wx+', 0o600)
      await unlink(path).catch(() => {})
      return file
    }
  }

  /** Calls `evict` if the disk is about to fill up for another reason. Returns a function that ends that. */
  watchSpace(evict: () => void): () => void {
    this.#evictions.add(evict)
    this.#cancelCheck ??= this.#clock.every(checkIntervalMs, () => void this.#checkSpace())
    return () => {
      this.#evictions.delete(evict)
      if (this.#evictions.size > 0) return
      this.#cancelCheck?.()
      this.#cancelCheck = null
    }
  }

  async #checkSpace(): Promise<void> {
    // A write measures the space itself, but a stalled body must not keep its file on a full disk.
    if (this.isHanging) return
    const space = await this.run(() => this.#measure()).catch(() => null)
    if (space === null || space.freeBytes >= reserveOf(space) / 2) return
    for (const evict of this.#evictions) evict()
  }

  async #measure(): Promise<SpoolSpace> {
    if (this.#options.measureSpace) return this.#options.measureSpace()
    const { bavail, blocks, bsize } = await statfs(this.#options.directory)
    return { freeBytes: bavail * bsize, totalBytes: blocks * bsize }
  }
}
