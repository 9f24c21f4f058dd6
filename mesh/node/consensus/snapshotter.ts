import type { Clock } from '../../base/clock.ts'
import type { Log } from '../../base/log.ts'
import type { RaftId, Snapshot, SnapshotMeta } from '../../raft/types.ts'
import { isDiskFull } from '../../storage/disk-full.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'
import type { DiskQuota } from './disk-quota.ts'

const everyEntriesDefault = 10_000
const logBytesDefault = 64 * 1024 * 1024
/**
 * Of what the log may take: as much for what is new as for what followers may still need. The last
 * quarter is for what is under way when the log counts as full.
 */
const stretchShare = 1 / 4
const fullShare = 3 / 4
/**
 * Segments end when they are that long. Whatever is in use of one keeps all of it, so that a small
 * disk has no room for long ones, however long the log may be.
 */
const segmentShare = 1 / 16
const segmentBytesMax = 4 * 1024 * 1024
/** The next try, when there was no room for the last one: each may write all that was left. */
const retryMs = 60_000

export const segmentBytesOf = (logBytesMax = logBytesDefault): number =>
  Math.min(Math.floor(logBytesMax * segmentShare), segmentBytesMax)

export interface SnapshotterDeps {
  readonly storage: RaftStorage
  readonly room: DiskQuota
  readonly clock: Clock
  readonly log: Log
  readonly raftId: RaftId
  readonly snapshotEveryEntries?: number
  /** What the log may take on the disk. */
  readonly logBytesMax?: number
  /** A file is written: `tidy` has something to do. */
  readonly onWritten: () => void
  readonly onFailed: (error: unknown) => void
}

/**
 * Keeps the log short. The file is written beside the loop of Raft, which must not wait for it, and
 * made to count between two of its turns.
 */
export class Snapshotter {
  readonly #deps: SnapshotterDeps
  readonly #everyEntries: number
  readonly #segmentBytes: number
  readonly #stretchBytes: number
  readonly #fullBytes: number
  #isWriting = false
  #notBeforeMs = 0
  #written: Snapshot | null = null

  constructor(deps: SnapshotterDeps) {
    this.#deps = deps
    this.#everyEntries = deps.snapshotEveryEntries ?? everyEntriesDefault
    const logBytesMax = deps.logBytesMax ?? logBytesDefault
    this.#segmentBytes = segmentBytesOf(logBytesMax)
    this.#stretchBytes = logBytesMax * stretchShare
    this.#fullBytes = logBytesMax * fullShare
  }

  /** `encode` is called at once, for the state as it is now, and only when a snapshot is due. */
  takeWhenDue(meta: SnapshotMeta, encode: () => Promise<Uint8Array>): void {
    const { clock, onFailed } = this.#deps
    if (this.#isWriting || !this.#isDue(meta.index)) return
    if (clock.monotonicMs() < this.#notBeforeMs) return
    this.#isWriting = true
    this.#write(meta, encode()).catch((error: unknown) => {
      if (!isDiskFull(error)) return onFailed(error)
      this.#notBeforeMs = clock.monotonicMs() + retryMs
      this.#isWriting = false
    })
  }

  /** The log is full, and will be shorter soon: nothing new until then. */
  get isOutrun(): boolean {
    return this.#isWriting && this.#isFull
  }

  /** To be called between two writes: makes a new snapshot count, and room where that is scarce. */
  async tidy(): Promise<void> {
    const { storage, room } = this.#deps
    if (this.#written !== null) await this.#adopt(this.#written)
    if (room.isScarce) await storage.forgetCovered()
  }

  async #adopt(snapshot: Snapshot): Promise<void> {
    const { storage, room, log } = this.#deps
    await room.write(async () => {
      // For followers that lag: what came since the last one is cheaper to send than a snapshot.
      await storage.adoptSnapshot(snapshot, this.#everyEntries, this.#stretchBytes)
      this.#written = null
      this.#isWriting = false
      log.info({ index: snapshot.meta.index }, 'snapshot taken')
    })
  }

  #isDue(index: number): boolean {
    const { storage, room } = this.#deps
    const last = storage.snapshot()?.meta.index ?? 0
    if (index <= last) return false
    // A segment is the least that can go.
    const stretchBytes = room.isScarce ? this.#segmentBytes : this.#stretchBytes
    if (this.#isFull || storage.bytesSinceSnapshot >= stretchBytes) return true
    return this.#stretchOf(index) > this.#stretchOf(last)
  }

  get #isFull(): boolean {
    return this.#deps.storage.logBytes >= this.#fullBytes
  }

  /** Each manager has ends of its own: what one of them is slow at, the others need not wait for. */
  #stretchOf(index: number): number {
    return Math.floor((index + (this.#deps.raftId % this.#everyEntries)) / this.#everyEntries)
  }

  async #write(meta: SnapshotMeta, encoding: Promise<Uint8Array>): Promise<void> {
    const snapshot = { meta, data: await encoding }
    await this.#deps.storage.saveSnapshotFile(snapshot)
    this.#written = snapshot
    this.#deps.onWritten()
  }
}
