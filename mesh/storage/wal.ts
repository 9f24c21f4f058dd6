import type { AppendFile } from '../base/disk.ts'
import { MeshError } from '../base/mesh-error.ts'
import type { HardState } from '../raft/types.ts'
import type { SnapshotStoreOptions } from './snapshot-store.ts'
import { isDiskFull } from './fs-disk.ts'
import { decodeRecord, encodeRecord, type RawRecord, type WalRecord } from './wal-record.ts'
import {
  corruptionError,
  WalReplay,
  type RecoveredLog,
  type SnapshotMarker,
} from './wal-recovery.ts'
import {
  readHeader,
  readSegment,
  encodeBatchFrame,
  segmentHeaderBytes,
  segmentName,
  startSegment,
  type SegmentState,
} from './wal-segment.ts'
import { WalManifest } from './wal-manifest.ts'

const defaultSegmentBytes = 16 * 1024 * 1024
/** The target size of one frame. A single record may be larger. */
const targetFrameBytes = 1024 * 1024

/** Options of `Wal.open`. A segment is closed once it reaches `segmentBytes` (default 16 MiB). */
export interface WalOptions extends SnapshotStoreOptions {
  readonly segmentBytes?: number
}

/** The end of the log, saved so that a failed write can be rolled back. */
interface WalPosition {
  readonly segment: SegmentState | null
  readonly nextSequence: number
  readonly lastIndex: number
  readonly hardState: HardState | null
  readonly marker: SnapshotMarker | null
}

/** A fix to the newest segment. It runs only after the manifest confirms that no data was lost. */
type Repair = () => Promise<void>

interface ClosedSegment {
  readonly path: string
  readonly bytes: number
  readonly lastIndex: number
}

/**
 * The write-ahead log of Raft, stored as a sequence of encrypted segment files. Callers must run
 * one `save` at a time. Each takes one write and at most one fdatasync (group commit).
 */
export class Wal {
  readonly #options: WalOptions
  readonly #manifest: WalManifest
  readonly #closed: ClosedSegment[] = []
  #file: AppendFile | null = null
  #segment: SegmentState | null = null
  #path = ''
  #lastIndex = 0
  #nextSequence = 1
  #chain = 0
  /**
   * The latest hard state and snapshot marker. They are repeated at the start of each segment, so
   * that older segments can be removed.
   */
  #hardState: HardState | null = null
  #marker: SnapshotMarker | null = null

  private constructor(options: WalOptions) {
    this.#options = options
    this.#manifest = new WalManifest(options)
  }

  /** Replays all segments, and truncates a torn tail. See `RaftStorage.open` for the errors. */
  static async open(options: WalOptions): Promise<{ wal: Wal; recovered: RecoveredLog }> {
    const wal = new Wal(options)
    return { wal, recovered: await wal.#recover() }
  }

  /** Appends records. If the disk is full, the write is rolled back and may be retried. */
  async save(records: readonly WalRecord[], mustSync: boolean): Promise<void> {
    if (records.length === 0) return
    if (this.#isFull()) await this.#endSegment()
    const before = this.#position()
    try {
      const chunks: Uint8Array[] = []
      const segment = await this.#writableSegment(chunks)
      for (const group of groupIntoFrames(records)) chunks.push(encodeBatchFrame(segment, group))
      for (const record of records) this.#track(record)
      await this.#file?.append(Buffer.concat(chunks))
      if (!mustSync) return
      await this.#file?.sync()
      segment.synced = segment.offset
      await this.#manifest.update(segment, this.#hardState)
    } catch (error) {
      if (isDiskFull(error)) await this.#rollBack(before)
      throw error
    }
  }

  /** Records the synced length in the manifest, so that recovery detects any loss before it. */
  async checkpoint(): Promise<void> {
    if (this.#segment !== null) await this.#manifest.checkpoint(this.#segment, this.#hardState)
  }

  /** The total size of the segments. */
  get bytes(): number {
    return this.#closed.reduce((sum, { bytes }) => sum + bytes, this.#segment?.offset ?? 0)
  }

  /** Whether there is no segment, because the log was never created or has been lost. */
  get isMissing(): boolean {
    return this.#segment === null && this.#closed.length === 0
  }

  /** Writes the first segment, so that an empty log can be distinguished from a lost one. */
  async create(): Promise<void> {
    if (!this.isMissing) return
    const chunks: Uint8Array[] = []
    await this.#writableSegment(chunks)
    await this.#file?.append(Buffer.concat(chunks))
    await this.#file?.sync()
  }

  /** Removes the segments with no entry above `index`. The newest segment always stays. */
  async removeThrough(index: number): Promise<void> {
    for (let oldest = this.#closed[0]; oldest !== undefined; oldest = this.#closed[0]) {
      if (oldest.lastIndex > index) return
      await this.#options.disk.remove(oldest.path)
      this.#closed.shift()
    }
  }

  async close(): Promise<void> {
    const file = this.#file
    this.#file = null
    if (file === null) return
    await file.sync()
    await file.close()
  }

  /** Returns the segment to append to. For a new segment, it adds the first bytes to `chunks`. */
  async #writableSegment(chunks: Uint8Array[]): Promise<SegmentState> {
    this.#segment ??= this.#beginSegment(chunks)
    this.#file ??= await this.#options.disk.openAppend(this.#path)
    return this.#segment
  }

  #isFull(): boolean {
    const { segmentBytes = defaultSegmentBytes } = this.#options
    return this.#segment !== null && this.#segment.offset >= segmentBytes
  }

  #position(): WalPosition {
    return {
      segment: this.#segment === null ? null : { ...this.#segment },
      nextSequence: this.#nextSequence,
      lastIndex: this.#lastIndex,
      hardState: this.#hardState,
      marker: this.#marker,
    }
  }

  /** Removes a partial write, which would make all later frames unreadable. */
  async #rollBack(before: WalPosition): Promise<void> {
    const { disk } = this.#options
    const path = this.#path
    this.#segment = before.segment
    this.#nextSequence = before.nextSequence
    this.#lastIndex = before.lastIndex
    this.#hardState = before.hardState
    this.#marker = before.marker
    if (before.segment !== null) return disk.truncate(path, before.segment.offset)
    const file = this.#file
    this.#file = null
    await file?.close()
    await disk.remove(path)
  }

  async #endSegment(): Promise<void> {
    await this.close()
    const { chain = 0, offset: bytes = 0 } = this.#segment ?? {}
    this.#chain = chain
    this.#closed.push({ path: this.#path, bytes, lastIndex: this.#lastIndex })
    this.#segment = null
    this.#lastIndex = 0
  }

  #beginSegment(chunks: Uint8Array[]): SegmentState {
    const sequence = this.#nextSequence++
    const { header, state } = startSegment(this.#options.key, sequence, this.#chain)
    this.#path = `${this.#options.directory}/${segmentName(sequence)}`
    chunks.push(header)
    const head: WalRecord[] = []
    if (this.#marker !== null) head.push({ kind: 'snapshot-marker', ...this.#marker })
    if (this.#hardState !== null) head.push({ kind: 'hard-state', hardState: this.#hardState })
    if (head.length > 0) chunks.push(encodeBatchFrame(state, head.map(encodeRecord)))
    return state
  }

  #track(record: WalRecord): void {
    if (record.kind === 'entry') this.#lastIndex = Math.max(this.#lastIndex, record.entry.index)
    if (record.kind === 'hard-state') this.#hardState = record.hardState
    if (record.kind === 'snapshot-marker') {
      this.#marker = { index: record.index, term: record.term }
    }
  }

  async #recover(): Promise<RecoveredLog> {
    const { disk, directory } = this.#options
    const names = (await disk.list(directory)).filter((name) => name.endsWith('.wal'))
    const replay = new WalReplay()
    await this.#manifest.load()

    let repair: Repair | null = null
    for (const [at, name] of names.entries()) {
      const path = `${directory}/${name}`
      const isLast = at === names.length - 1
      repair = await this.#recoverSegment({ path, isFirst: at === 0, isLast }, replay)
    }

    const recovered = replay.result()
    const endOffset = this.#segment?.offset ?? this.#closed.at(-1)?.bytes ?? 0
    this.#manifest.verify(this.#nextSequence - 1, endOffset, recovered.hardState)
    await repair?.()
    return recovered
  }

  async #recoverSegment(
    { path, isFirst, isLast }: { path: string; isFirst: boolean; isLast: boolean },
    replay: WalReplay,
  ): Promise<Repair | null> {
    const file = (await this.#options.disk.read(path)) ?? new Uint8Array()
    const header = readHeader(file)
    if (header === null) {
      // The manifest check will detect whether the segment held acknowledged data.
      const isUnfinished = file.length <= segmentHeaderBytes || this.#manifest.isPresent
      if (!isLast || !isUnfinished) throw corruptionError(path, 0, 'segment header')
      return () => this.#removeUnfinished(path)
    }

    // The segment must belong to this log, at this position.
    if (header.keyId !== this.#options.key.id) {
      throw new MeshError({ code: 'storage/wrong-key', path })
    }
    const matchesName = path.endsWith(`/${segmentName(header.sequence)}`)
    if (!matchesName) throw corruptionError(path, 0, 'the header does not match the file name')
    const isContiguous = header.sequence === this.#nextSequence && header.chain === this.#chain
    if (!isFirst && !isContiguous) {
      throw corruptionError(path, 0, 'a segment before this one is missing')
    }

    // Only the end of the newest segment may be damaged, and only by a torn write.
    const { records, state, damage } = readSegment(file, header, this.#options.key)
    if (damage !== null && !(isLast && damage.isTorn)) {
      throw corruptionError(path, damage.offset, 'record')
    }

    this.#path = path
    this.#lastIndex = 0
    for (const raw of records) {
      const record = decodeRecord(raw)
      if (record === null) throw new MeshError({ code: 'storage/newer-format', path })
      if (!replay.add(record)) {
        throw corruptionError(path, 0, 'entries before this segment are missing')
      }
      this.#track(record)
    }

    this.#nextSequence = header.sequence + 1
    this.#chain = state.chain
    if (isLast) {
      this.#segment = state
      return () => this.#truncateAndSync(path, state, file.length)
    }
    this.#closed.push({ path, bytes: file.length, lastIndex: this.#lastIndex })
    return null
  }

  /** Removes a segment whose first write was interrupted. Nothing in it was acknowledged. */
  async #removeUnfinished(path: string): Promise<void> {
    this.#options.log.warn({ path }, 'removed an unfinished segment of the write-ahead log')
    await this.#options.disk.remove(path)
    this.#lastIndex = 0
  }

  /**
   * Cuts the newest segment after its last intact frame, and syncs it. Even an intact segment is
   * synced, because a killed process may have left it in the page cache.
   */
  async #truncateAndSync(path: string, state: SegmentState, length: number): Promise<void> {
    const { offset } = state
    const bytesCut = length - offset
    const { log, disk } = this.#options
    if (bytesCut > 0) {
      log.warn({ path, offset, bytesCut }, 'truncated the torn tail of the write-ahead log')
    }
    await disk.truncate(path, offset)
    state.synced = offset
  }
}

/**
 * Splits records into frames. The final hard state gets its own frame, so that damage to the
 * preceding entries is followed by an intact frame and is not mistaken for a torn tail.
 */
function* groupIntoFrames(records: readonly WalRecord[]): Generator<readonly RawRecord[]> {
  let group: RawRecord[] = []
  let bytes = 0
  for (const record of records) {
    const raw = encodeRecord(record)
    const startsNewFrame =
      record.kind === 'hard-state' || bytes + raw.payload.length > targetFrameBytes
    if (group.length > 0 && startsNewFrame) {
      yield group
      group = []
      bytes = 0
    }
    group.push(raw)
    bytes += raw.payload.length
  }
  if (group.length > 0) yield group
}
