import type { AppendFile, Disk, DiskSpace } from '#mesh/base/disk.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'

interface MemoryFile {
  /** Has spare capacity, so that an append rarely copies. */
  bytes: Buffer
  length: number
  /** The number of bytes that survive a crash. */
  syncedBytes: number
}

/** The unit that a disk writes atomically. */
const sectorBytes = 512

/** What a crash leaves of each file's unsynced tail: its first `bytes`, possibly damaged. */
export interface TornTail {
  readonly bytes: number
  /** The offset within the tail at which a bit is flipped. */
  readonly flippedAt?: number | null
  /** The sector that was never written, counted from the one in which the tail starts. */
  readonly missingSector?: number | null
}

/** The operations that `MemoryDisk.pace` can delay. */
export type DiskOperation = 'sync' | 'replace'

/** An in-memory fake of `FsDisk` with fault injection. A crash discards unsynced data. */
export class MemoryDisk implements Disk {
  readonly #files = new Map<string, MemoryFile>()
  /** Increases with each crash. Operations that began before a crash never complete. */
  #boot = 0
  #syncFailures = 0
  #syncGate: Promise<void> = Promise.resolve()
  /** Delays operations. If null, they complete at once. */
  pace: ((operation: DiskOperation) => Promise<void>) | null = null
  /** While set, writes fail with `ENOSPC`. */
  isFull = false
  /** The capacity from which `freeSpace` is computed. It is not enforced. */
  sizeBytes = 1 << 30
  /** Reports free space even while `isFull`, as under a quota. */
  reportsFreeSpace = false
  /** The number of bytes of a failed append that still reach the file. */
  bytesBeforeFull = 0
  isHoldingSyncs = false
  syncs = 0

  /** Makes the next `count` syncs fail. */
  failSyncs(count: number): void {
    this.#syncFailures = count
  }

  /** Blocks all syncs until the returned function is called. */
  holdSyncs(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#syncGate = promise
    this.isHoldingSyncs = true
    return () => {
      this.isHoldingSyncs = false
      this.#syncGate = Promise.resolve()
      resolve()
    }
  }

  /** Simulates a power loss. Unsynced data is lost, except for the `torn` tail. */
  crash(torn: number | TornTail = 0): void {
    this.#boot++
    const tail = typeof torn === 'number' ? { bytes: torn } : torn
    const { bytes, flippedAt = null, missingSector = null } = tail
    for (const file of this.#files.values()) {
      const kept = Math.min(file.length, file.syncedBytes + bytes)
      const at = file.syncedBytes + (flippedAt ?? 0)
      if (flippedAt !== null && at < kept) file.bytes[at] = (file.bytes[at] ?? 0) ^ 1
      if (missingSector !== null) loseSector(file, missingSector, kept)
      file.length = kept
      file.syncedBytes = kept
    }
  }

  /** Flips the lowest bit of the byte at `offset`. */
  flipBit(path: string, offset: number): void {
    const file = this.#files.get(path)
    if (file === undefined || offset >= file.length) throw new RangeError(`no byte there: ${path}`)
    file.bytes[offset] = (file.bytes[offset] ?? 0) ^ 1
  }

  /** Flips a bit at a random offset. */
  flipRandomBit(path: string, random: Random): void {
    const length = this.#files.get(path)?.length ?? 0
    if (length > 0) this.flipBit(path, random.below(length))
  }

  /** Appends bytes durably, as a torn write may leave them. */
  appendGarbage(path: string, bytes: Uint8Array): void {
    const file = this.#fileAt(path)
    append(file, bytes)
    file.syncedBytes = file.length
  }

  read(path: string): Promise<Uint8Array | null> {
    const file = this.#files.get(path)
    return Promise.resolve(
      file === undefined ? null : Buffer.from(file.bytes.subarray(0, file.length)),
    )
  }

  async replace(path: string, data: Uint8Array): Promise<void> {
    const boot = this.#boot
    const bytes = Buffer.from(data)
    if (this.pace !== null) await this.pace('replace')
    if (boot !== this.#boot) await never()
    this.#refuseWhenFull('replace', path)
    this.#files.set(path, { bytes, length: bytes.length, syncedBytes: bytes.length })
  }

  remove(path: string): Promise<void> {
    this.#files.delete(path)
    return Promise.resolve()
  }

  list(directory: string): Promise<string[]> {
    const prefix = `${directory}/`
    const names = [...this.#files.keys()].flatMap((path) => {
      const name = path.startsWith(prefix) ? path.slice(prefix.length) : ''
      return name === '' || name.includes('/') ? [] : [name]
    })
    return Promise.resolve(names.sort())
  }

  /** The paths of all files, sorted. */
  get paths(): readonly string[] {
    return [...this.#files.keys()].toSorted()
  }

  /** Returns the total size of the files in a directory. */
  async bytesIn(directory: string): Promise<number> {
    const names = await this.list(directory)
    const lengths = names.map((name) => this.#files.get(`${directory}/${name}`)?.length ?? 0)
    return lengths.reduce((sum, length) => sum + length, 0)
  }

  async openAppend(path: string): Promise<AppendFile> {
    const boot = this.#boot
    if (!this.#files.has(path)) this.#refuseWhenFull('open', path)
    const file = this.#fileAt(path)
    const whileAlive = async (action: () => void): Promise<void> => {
      // The process has crashed, so its operation never completes.
      if (boot !== this.#boot) await never()
      action()
    }
    const sync = async (): Promise<void> => {
      if (this.pace !== null) await this.pace('sync')
      await this.#syncGate
      return whileAlive(() => this.#sync(path, file))
    }
    return {
      append: (data) =>
        whileAlive(() => {
          if (this.isFull) append(file, data.subarray(0, this.bytesBeforeFull))
          this.#refuseWhenFull('append', path)
          append(file, data)
        }),
      sync,
      close: () => whileAlive(() => {}),
    }
  }

  freeSpace(): Promise<DiskSpace> {
    const isSeenFull = this.isFull && !this.reportsFreeSpace
    const usedBytes = [...this.#files.values()].reduce((sum, { length }) => sum + length, 0)
    const freeBytes = isSeenFull ? 0 : Math.max(0, this.sizeBytes - usedBytes)
    return Promise.resolve({ freeBytes, where: 'memory' })
  }

  truncate(path: string, length: number): Promise<void> {
    const file = this.#fileAt(path)
    file.length = Math.min(file.length, length)
    file.syncedBytes = file.length
    return Promise.resolve()
  }

  #sync(path: string, file: MemoryFile): void {
    this.syncs++
    if (this.#syncFailures > 0) {
      this.#syncFailures--
      throw new MeshError({ code: 'storage/sync-failed', path, reason: 'EIO' })
    }
    file.syncedBytes = file.length
  }

  #refuseWhenFull(operation: string, path: string): void {
    if (this.isFull) throw new MeshError({ code: 'storage/io', operation, path, reason: 'ENOSPC' })
  }

  #fileAt(path: string): MemoryFile {
    const file = this.#files.get(path) ?? { bytes: Buffer.alloc(0), length: 0, syncedBytes: 0 }
    this.#files.set(path, file)
    return file
  }
}

/** Zeroes the unsynced part of a sector. */
function loseSector({ bytes, syncedBytes }: MemoryFile, number: number, end: number): void {
  const start = (Math.floor(syncedBytes / sectorBytes) + number) * sectorBytes
  const from = Math.min(Math.max(start, syncedBytes), end)
  bytes.fill(0, from, Math.max(from, Math.min(start + sectorBytes, end)))
}

function append(file: MemoryFile, data: Uint8Array): void {
  const length = file.length + data.length
  if (length > file.bytes.length) {
    const larger = Buffer.alloc(Math.max(length, file.bytes.length * 2, 1024))
    file.bytes.copy(larger, 0, 0, file.length)
    file.bytes = larger
  }
  file.bytes.set(data, file.length)
  file.length = length
}

const never = (): Promise<never> => new Promise(() => {})
