import type { DriverDeps } from '../../base/log.ts'
import type { RaftId, Snapshot, SnapshotMeta } from '../../raft/types.ts'
import { isDiskFull } from '../../storage/fs-disk.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'
import type { DiskQuota } from './disk-quota.ts'

const defaultEveryEntries = 10_000
/** The disk budget of the log, unless the node is configured with another. */
export const defaultMaxLogBytes = 64 * 1024 * 1024
/**
 * Shares of the log's disk budget. A snapshot is taken after one quarter, and one quarter is
 * retained for slow followers. The log is full at three quarters, which leaves space for writes in
 * flight.
 */
const intervalShare = 1 / 4
const fullShare = 3 / 4
/**
 * The log bytes between two snapshots, as a multiple of the last snapshot's size (Raft thesis
 * §5.1.2), but at least `minIntervalBytes`. The log is also in memory, so a small state gets a
 * shorter interval.
 */
const expansionFactor = 2
const minIntervalBytes = 1024 * 1024
/**
 * Size of a WAL segment as a share of the log's disk budget, up to `maxSegmentBytes`. A segment can
 * only be removed entirely, so segments stay small even with a large budget.
 */
const segmentShare = 1 / 16
const maxSegmentBytes = 4 * 1024 * 1024
/** The delay after a snapshot failed on a full disk. Each attempt may use up all free space. */
const retryMs = 60_000

/** Returns the WAL segment size for a disk budget. */
export const segmentBytesOf = (maxLogBytes: number): number =>
  Math.min(Math.floor(maxLogBytes * segmentShare), maxSegmentBytes)

export interface SnapshotterDeps extends DriverDeps {
  readonly storage: RaftStorage
  readonly quota: DiskQuota
  readonly raftId: RaftId
  readonly snapshotEveryEntries?: number
  /** The disk budget of the log. */
  readonly maxLogBytes: number
  /** Called when a snapshot file is written, so that the caller runs `compact`. */
  readonly onWritten: () => void
  readonly onFailed: (error: unknown) => void
}

/**
 * Bounds the Raft log by taking snapshots. The file is written in the background, so that the Raft
 * loop does not wait for it. The snapshot is then committed to the WAL between two Readys.
 */
export class Snapshotter {
  readonly #deps: SnapshotterDeps
  readonly #everyEntries: number
  readonly #segmentBytes: number
  readonly #maxIntervalBytes: number
  readonly #fullBytes: number
  #isWriting = false
  #notBeforeMs = 0
  #written: Snapshot | null = null

  constructor(deps: SnapshotterDeps) {
    this.#deps = deps
    this.#everyEntries = deps.snapshotEveryEntries ?? defaultEveryEntries
    const { maxLogBytes } = deps
    this.#segmentBytes = segmentBytesOf(maxLogBytes)
    this.#maxIntervalBytes = maxLogBytes * intervalShare
    this.#fullBytes = maxLogBytes * fullShare
  }

  /** Starts a snapshot if one is due. It calls `encode` synchronously, to capture the state. */
  takeIfDue(meta: SnapshotMeta, encode: () => Promise<Uint8Array>): void {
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

  /** The log is full and a snapshot is in progress. No entries should be appended meanwhile. */
  get isBackpressured(): boolean {
    return this.#isWriting && this.#isFull
  }

  /**
   * Commits a written snapshot, and compacts further if space is scarce. Call it between writes.
   */
  async compact(): Promise<void> {
    const { storage, quota } = this.#deps
    if (this.#written !== null) await this.#commit(this.#written)
    if (quota.isScarce) await quota.write(() => storage.compactAll())
  }

  async #commit(snapshot: Snapshot): Promise<void> {
    const { storage, quota, log } = this.#deps
    await quota.write(async () => {
      // Retain recent entries, which are cheaper to send to a slow follower than a snapshot.
      await storage.commitSnapshot(snapshot, this.#everyEntries, this.#intervalAfter(snapshot))
      this.#written = null
      this.#isWriting = false
      log.info({ index: snapshot.meta.index }, 'snapshot taken')
    })
  }

  #isDue(index: number): boolean {
    const { storage, quota } = this.#deps
    const snapshot = storage.snapshot()
    const last = snapshot?.meta.index ?? 0
    if (index <= last) return false
    // Compaction removes only entire segments, so a smaller interval would not help.
    const intervalBytes = Math.min(
      this.#intervalAfter(snapshot),
      quota.isScarce ? this.#segmentBytes : Infinity,
    )
    if (this.#isFull || storage.bytesSinceSnapshot >= intervalBytes) return true
    return this.#intervalOf(index) > this.#intervalOf(last)
  }

  /** Returns the bytes of log that follow a snapshot, and that are retained before it. */
  #intervalAfter(snapshot: Snapshot | null): number {
    const bytes = expansionFactor * (snapshot?.data.length ?? 0)
    return Math.min(Math.max(bytes, minIntervalBytes), this.#maxIntervalBytes)
  }

  get #isFull(): boolean {
    return this.#deps.storage.logBytes >= this.#fullBytes
  }

  /**
   * Returns the number of the snapshot interval that holds a log index. Intervals are offset by the
   * Raft id, so that managers do not all snapshot at the same time.
   */
  #intervalOf(index: number): number {
    return Math.floor((index + (this.#deps.raftId % this.#everyEntries)) / this.#everyEntries)
  }

  async #write(meta: SnapshotMeta, encoding: Promise<Uint8Array>): Promise<void> {
    const snapshot = { meta, data: await encoding }
    await this.#deps.storage.saveSnapshotFile(snapshot)
    this.#written = snapshot
    this.#deps.onWritten()
  }
}
