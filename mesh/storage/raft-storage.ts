import type { Disk, DiskSpace } from '../base/disk.ts'
import type { Log } from '../base/log.ts'
import { MemoryLog } from '../raft/memory-log.ts'
import type {
  ConfState,
  EntriesResult,
  Entry,
  HardState,
  LogStorage,
  Ready,
  Snapshot,
} from '../raft/types.ts'
import { isDiskFull } from './fs-disk.ts'
import { SnapshotStore } from './snapshot-store.ts'
import { openStorageKey } from './storage-key.ts'
import { corruptionError, type RecoveredLog, type SnapshotMarker } from './wal-recovery.ts'
import type { WalRecord } from './wal-record.ts'
import { Wal } from './wal.ts'

const walDirectory = 'raft/wal'
const snapshotDirectory = 'raft/snapshots'

export interface RaftStorageOptions {
  readonly disk: Disk
  readonly log: Log
  /** The size at which a WAL segment is closed. Defaults to 16 MiB. */
  readonly segmentBytes?: number
  /** Set if a log was created earlier. A missing log then means data loss, and `open` fails. */
  readonly mustExist?: boolean
}

/** The approximate bytes that the WAL adds to each entry, and the size of a hard state record. */
const recordOverheadBytes = 64

const storedBytesOf = (entries: readonly Entry[]): number =>
  entries.reduce((bytes, { data }) => bytes + data.length + recordOverheadBytes, 0)

const markerOf = ({ meta: { index, term } }: Snapshot): WalRecord => ({
  kind: 'snapshot-marker',
  index,
  term,
})

/** The part of a Ready that must be persisted. */
export type Persistable = Pick<Ready, 'hardState' | 'entries' | 'snapshot' | 'mustSync'>

/**
 * Raft's durable storage: the write-ahead log and the snapshots, with an in-memory mirror that the
 * core reads synchronously. Callers must make one change at a time. After `storage/sync-failed` the
 * process must end.
 */
export class RaftStorage implements LogStorage {
  readonly #mirror = new MemoryLog()
  readonly #disk: Disk
  readonly #wal: Wal
  readonly #snapshots: SnapshotStore
  #bytesSinceSnapshot = 0
  /**
   * A hard state that is not in the WAL yet. A change of only the commit index need not be durable,
   * so it waits for the next write.
   */
  #unwrittenHardState: HardState | null = null

  private constructor(disk: Disk, wal: Wal, snapshots: SnapshotStore) {
    this.#disk = disk
    this.#wal = wal
    this.#snapshots = snapshots
  }

  /**
   * Recovers the log and the latest snapshot from the disk.
   *
   * @throws MeshError `storage/corrupt` if acknowledged data is damaged or missing,
   *   `storage/key-missing` or `storage/wrong-key` if it cannot be decrypted, and
   *   `storage/newer-format` if a later version wrote it.
   */
  static async open(options: RaftStorageOptions): Promise<RaftStorage> {
    const { disk, log } = options
    const existing = await disk.list(walDirectory)
    const key = await openStorageKey(disk, existing.length === 0)
    const snapshots = new SnapshotStore({ disk, directory: snapshotDirectory, key, log })
    const walOptions = { ...options, directory: walDirectory, key }
    const { wal, recovered } = await Wal.open(walOptions)
    if (options.mustExist === true && wal.isMissing) {
      throw corruptionError(walDirectory, 0, 'the write-ahead log is missing')
    }
    const storage = new RaftStorage(disk, wal, snapshots)
    await storage.#restore(recovered)
    await snapshots.removeUnmarked(recovered.markers)
    return storage
  }

  /**
   * Whether nothing was ever stored, as on a manager that has not been contacted by a leader yet.
   */
  get isEmpty(): boolean {
    const { term, vote } = this.#mirror.initialState().hardState
    return this.lastIndex() === 0 && term === 0 && vote === 0
  }

  /** The approximate size of the log that a restart would replay. */
  get bytesSinceSnapshot(): number {
    return this.#bytesSinceSnapshot
  }

  /** The size of the WAL on disk, excluding snapshots. */
  get logBytes(): number {
    return this.#wal.bytes
  }

  /** Returns the free space on the disk that holds the log. */
  freeSpace(): Promise<DiskSpace> {
    return this.#disk.freeSpace()
  }

  /**
   * Creates the first WAL segment if there is none, so that an empty log differs from a lost one.
   */
  create(): Promise<void> {
    return this.#wal.create()
  }

  initialState(): { hardState: HardState; confState: ConfState } {
    return this.#mirror.initialState()
  }

  entries(low: number, high: number, maxBytes: number): EntriesResult {
    return this.#mirror.entries(low, high, maxBytes)
  }

  term(index: number): number | 'compacted' | 'unavailable' {
    return this.#mirror.term(index)
  }

  firstIndex(): number {
    return this.#mirror.firstIndex()
  }

  lastIndex(): number {
    return this.#mirror.lastIndex()
  }

  snapshot(): Snapshot | null {
    return this.#mirror.snapshot()
  }

  /** Persists a Ready. Once it resolves, the acknowledged votes and entries survive any crash. */
  async save(ready: Persistable): Promise<void> {
    const { hardState, entries, snapshot } = ready
    if (hardState !== null) this.#unwrittenHardState = hardState
    if (entries.length > 0 || snapshot !== null || ready.mustSync) {
      const records: WalRecord[] = []
      if (snapshot !== null) {
        await this.#snapshots.save(snapshot)
        records.push(markerOf(snapshot))
      }
      for (const entry of entries) records.push({ kind: 'entry', entry })
      await this.#write(records, ready.mustSync || snapshot !== null)
    }
    this.#updateMirror(ready)
    if (snapshot === null) return
    this.#snapshots.recordMarker(snapshot.meta)
    await this.#removeObsoleteFiles(snapshot.meta.index)
  }

  /**
   * Durably writes a local snapshot, which `commitSnapshot` activates. It may run during `save`.
   */
  saveSnapshotFile(snapshot: Snapshot): Promise<void> {
    return this.#snapshots.save(snapshot)
  }

  /**
   * Marks a saved snapshot as valid in the WAL, and compacts the log. At most `maxEntries` entries
   * and `maxBytes` bytes before the snapshot are retained for slow followers.
   */
  async commitSnapshot(snapshot: Snapshot, maxEntries: number, maxBytes = Infinity): Promise<void> {
    const { index, confState } = snapshot.meta
    if (index <= (this.#mirror.snapshot()?.meta.index ?? 0)) return
    await this.#write([markerOf(snapshot)], true)
    this.#snapshots.recordMarker(snapshot.meta)
    this.#mirror.createSnapshot(index, confState, snapshot.data)
    const since = this.#mirror.entries(index + 1, this.lastIndex() + 1, Infinity)
    this.#bytesSinceSnapshot = typeof since === 'string' ? 0 : storedBytesOf(since)
    const compactTo = this.#compactionIndex(index, { maxEntries, maxBytes })
    if (compactTo < this.firstIndex()) return
    this.#mirror.compact(compactTo)
    await this.#removeObsoleteFiles(compactTo)
  }

  /** Frees disk space by keeping only the latest snapshot and the entries after it. */
  async compactAll(): Promise<void> {
    const covered = this.#mirror.snapshot()?.meta.index ?? 0
    if (covered < this.firstIndex()) return
    this.#mirror.compact(covered)
    await this.#wal.removeThrough(covered)
    await this.#snapshots.prune(1)
  }

  /**
   * Records the WAL's synced length, so that recovery detects the loss of even the last entry. Call
   * it between writes when the log is idle. The next write need not wait for it.
   */
  async checkpoint(): Promise<void> {
    try {
      await this.#wal.checkpoint()
    } catch (error) {
      // The checkpoint only helps to detect corruption, so it is skipped on a full disk.
      if (!isDiskFull(error)) throw error
    }
  }

  /** Writes a commit index that `save` has deferred. */
  async saveCommitIndex(): Promise<void> {
    try {
      if (this.#unwrittenHardState !== null) await this.#write([], true)
    } catch (error) {
      // A full disk is no failure here, because other managers know the commit index.
      if (!isDiskFull(error)) throw error
    }
  }

  async close(): Promise<void> {
    try {
      await this.saveCommitIndex()
      await this.checkpoint()
    } finally {
      await this.#wal.close()
    }
  }

  /**
   * Appends records to the WAL, followed by the hard state even if that is unchanged. See
   * `groupIntoFrames` in `wal.ts`.
   */
  async #write(records: readonly WalRecord[], mustSync: boolean): Promise<void> {
    const unwritten = this.#unwrittenHardState
    const hardState = unwritten ?? this.#mirror.initialState().hardState
    await this.#wal.save([...records, { kind: 'hard-state', hardState }], mustSync)
    if (this.#unwrittenHardState === unwritten) this.#unwrittenHardState = null
  }

  #compactionIndex(index: number, limits: { maxEntries: number; maxBytes: number }): number {
    const lowest = Math.max(index - limits.maxEntries, this.firstIndex() - 1)
    let bytes = 0
    for (let at = index; at > lowest; at--) {
      const found = this.#mirror.entries(at, at + 1, Infinity)
      bytes += typeof found === 'string' ? 0 : storedBytesOf(found)
      if (bytes > limits.maxBytes) return at
    }
    return lowest
  }

  #updateMirror({ hardState, entries, snapshot }: Persistable): void {
    if (snapshot !== null) {
      this.#mirror.applySnapshot(snapshot)
      this.#bytesSinceSnapshot = 0
    }
    this.#mirror.append(entries)
    this.#bytesSinceSnapshot +=
      storedBytesOf(entries) + (hardState === null ? 0 : recordOverheadBytes)
    if (hardState !== null) this.#mirror.setHardState(hardState)
  }

  async #removeObsoleteFiles(index: number): Promise<void> {
    await this.#wal.removeThrough(index)
    await this.#snapshots.prune()
  }

  async #restore({ hardState, entries, markers }: RecoveredLog): Promise<void> {
    const snapshot = await this.#loadNewestSnapshot(markers)
    if (snapshot !== null) this.#mirror.applySnapshot(snapshot)
    const base = snapshot?.meta.index ?? 0
    const retained = entries.filter((entry) => entry.index > base)
    const isContiguous = (retained[0]?.index ?? base + 1) === base + 1
    const end = retained.at(-1)?.index ?? base
    if (!isContiguous || end < (markers.at(-1)?.index ?? 0)) {
      throw corruptionError(snapshotDirectory, 0, 'no readable snapshot connects to the log')
    }
    this.#mirror.append(retained)
    this.#bytesSinceSnapshot += storedBytesOf(retained)
    if (hardState === null) return
    // The stored commit index may lag, but everything in a durable snapshot was committed.
    this.#mirror.setHardState({ ...hardState, commit: Math.max(hardState.commit, base) })
  }

  async #loadNewestSnapshot(markers: readonly SnapshotMarker[]): Promise<Snapshot | null> {
    for (const marker of markers.toReversed()) {
      const snapshot = await this.#snapshots.load(marker)
      if (snapshot !== null) return snapshot
    }
    return null
  }
}
