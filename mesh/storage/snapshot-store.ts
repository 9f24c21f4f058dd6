import * as z from 'zod'
import { assert } from '../base/assert.ts'
import type { Disk } from '../base/disk.ts'
import { SerialQueue } from '../base/fifo.ts'
import type { Log } from '../base/log.ts'
import type { Snapshot, SnapshotMeta } from '../raft/types.ts'
import { decryptFile, encryptFile } from './encrypted-file.ts'
import type { StorageKey } from './storage-key.ts'
import type { SnapshotMarker } from './wal-recovery.ts'

const maxSnapshots = 2
const magic = Buffer.from('MESHSNP1')
const purpose = 'snapshot'
const partBytes = 128 * 1024

const snapshotMeta: z.ZodType<SnapshotMeta> = z.object({
  index: z.int().nonnegative(),
  term: z.int().nonnegative(),
  confState: z.object({
    voters: z.array(z.int()),
    votersOutgoing: z.array(z.int()),
    learners: z.array(z.int()),
    learnersNext: z.array(z.int()),
    autoLeave: z.boolean(),
  }),
})

export interface SnapshotStoreOptions {
  readonly disk: Disk
  readonly directory: string
  readonly key: StorageKey
  readonly log: Log
}

/**
 * Stores Raft snapshots, one per file, and retains at most two:
 *
 *     magic(8) key id(4) crc of the rest(4) salt(16) encrypted { meta length(4) meta data }
 *
 * A file is valid only if the write-ahead log has a marker for it.
 */
export class SnapshotStore {
  readonly #options: SnapshotStoreOptions
  /** The paths of the snapshots that have a marker, oldest first. */
  #marked: readonly string[] = []
  /** Runs the writes of snapshot files one at a time. */
  readonly #writes = new SerialQueue()

  constructor(options: SnapshotStoreOptions) {
    this.#options = options
  }

  /** Writes the snapshot durably. */
  save(snapshot: Snapshot): Promise<void> {
    return this.#writes.run(() => this.#write(snapshot))
  }

  async #write(snapshot: Snapshot): Promise<void> {
    // Make space first. Keep only the newest marked snapshot, and any newer one from the leader
    // whose marker is still being written.
    this.#marked = this.#marked.slice(1 - maxSnapshots)
    const path = this.#pathOf(snapshot.meta)
    await this.#removeUnmarkedBefore(path)
    const { disk, key } = this.#options
    const meta = Buffer.from(JSON.stringify(snapshot.meta))
    const metaLength = Buffer.alloc(4)
    metaLength.writeUInt32BE(meta.length)
    const parts = [metaLength, meta, ...splitIntoParts(snapshot.data)]
    const file = await encryptFile({ key, magic, purpose }, parts, { minYieldBytes: partBytes })
    assert(file !== null, 'a snapshot has no size limit')
    await disk.replace(path, file)
  }

  /**
   * Reads the snapshot that a marker names. Returns null and logs a warning if the file is missing,
   * damaged or holds another snapshot.
   */
  async load(expected: SnapshotMarker): Promise<Snapshot | null> {
    const path = this.#pathOf(expected)
    const file = await this.#options.disk.read(path)
    const snapshot = file === null ? null : this.#parse(file)
    if (snapshot !== null && this.#pathOf(snapshot.meta) === path) return snapshot
    const fields = { path, isMissing: file === null, isMismatched: snapshot !== null }
    this.#options.log.warn(fields, 'a snapshot cannot be read')
    return null
  }

  /** Removes the files without a marker, which a crash left behind. Call it at start-up. */
  async removeUnmarked(markers: readonly SnapshotMarker[]): Promise<void> {
    const paths = await this.#paths()
    const marked = markers.map((marker) => this.#pathOf(marker))
    this.#marked = marked.filter((path) => paths.includes(path))
    await this.#removeAll(paths.filter((path) => !marked.includes(path)))
  }

  /** Records that the WAL now has a marker for this snapshot. */
  recordMarker(marker: SnapshotMarker): void {
    this.#marked = [...this.#marked, this.#pathOf(marker)].slice(-maxSnapshots)
  }

  /**
   * Removes old snapshots. Files newer than the last marker stay, because they may still get one.
   */
  async prune(maxFiles = maxSnapshots): Promise<void> {
    this.#marked = this.#marked.slice(-maxFiles)
    await this.#removeUnmarkedBefore(this.#marked.at(-1) ?? '')
  }

  async #removeUnmarkedBefore(newest: string): Promise<void> {
    const paths = await this.#paths()
    await this.#removeAll(paths.filter((path) => path < newest && !this.#marked.includes(path)))
  }

  async #paths(): Promise<string[]> {
    const { disk, directory } = this.#options
    return (await disk.list(directory)).map((name) => `${directory}/${name}`)
  }

  async #removeAll(paths: readonly string[]): Promise<void> {
    for (const path of paths) await this.#options.disk.remove(path)
  }

  #pathOf({ index, term }: SnapshotMarker): string {
    return `${this.#options.directory}/${hex(index)}-${hex(term)}.snap`
  }

  #parse(file: Uint8Array): Snapshot | null {
    const decrypted = decryptFile({ key: this.#options.key, magic, purpose }, file)
    if (decrypted === null || decrypted.length < 4) return null
    const payload = Buffer.from(decrypted)
    const metaEnd = 4 + payload.readUInt32BE(0)
    const meta = snapshotMeta.safeParse(JSON.parse(payload.toString('utf8', 4, metaEnd)))
    return meta.success ? { meta: meta.data, data: payload.subarray(metaEnd) } : null
  }
}

const hex = (value: number): string => value.toString(16).padStart(16, '0')

function* splitIntoParts(data: Uint8Array): Generator<Uint8Array> {
  for (let at = 0; at < data.length; at += partBytes) yield data.subarray(at, at + partBytes)
}
