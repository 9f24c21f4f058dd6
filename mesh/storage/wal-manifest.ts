import type { Disk } from '../base/disk.ts'
import { SerialQueue } from '../base/fifo.ts'
import type { HardState } from '../raft/types.ts'
import type { StorageKey } from './storage-key.ts'
import { decodeRecord, encodeRecord } from './wal-record.ts'
import { corruptionError } from './wal-recovery.ts'
import {
  readHeader,
  readSegment,
  encodeBatchFrame,
  startSegment,
  type SegmentState,
} from './wal-segment.ts'

interface ManifestState {
  /** The sequence number of the newest segment. */
  readonly sequence: number
  readonly hardState: HardState
  /** The number of bytes of that segment that were synced. */
  readonly synced: number
}

const emptyHardState: HardState = { term: 0, vote: 0, commit: 0 }

/**
 * A small file beside the WAL that records its newest segment, the term and the vote.
 *
 * From the WAL alone, recovery cannot distinguish a torn write, which was never acknowledged, from
 * the loss of acknowledged data. A node that loses its vote could vote twice in one term. The
 * manifest is written after the WAL is synced and before the write is acknowledged, so an intact
 * WAL is never behind it.
 *
 * Ordinary commits do not write it, because that would double the syncs. It is written for a new
 * segment, term or vote, and when the log becomes idle. In between, each frame of the WAL records
 * how much was synced before it.
 *
 * The file is named `witness`. Its format is that of a segment with one hard state record.
 */
export class WalManifest {
  readonly #disk: Disk
  readonly #path: string
  readonly #key: StorageKey
  #isPresent = false
  #state: ManifestState | null = null
  /** Runs the writes of the manifest one at a time. */
  readonly #writes = new SerialQueue()

  constructor({ disk, directory, key }: { disk: Disk; directory: string; key: StorageKey }) {
    this.#disk = disk
    this.#path = `${directory}/witness`
    this.#key = key
  }

  /** Durably updates the manifest if the segment, term or vote has changed. */
  async update(segment: SegmentState, hardState: HardState | null): Promise<void> {
    const { term, vote } = hardState ?? emptyHardState
    const last = this.#state
    const isCurrent =
      last?.sequence === segment.sequence &&
      last.hardState.term === term &&
      last.hardState.vote === vote
    if (!isCurrent) await this.#enqueueWrite(segment, hardState)
  }

  /** Durably records the segment's synced length. The WAL may be written to in the meantime. */
  async checkpoint(segment: SegmentState, hardState: HardState | null): Promise<void> {
    const last = this.#state
    const isCurrent = last?.sequence === segment.sequence && last.synced >= segment.synced
    if (!isCurrent) await this.#enqueueWrite(segment, hardState)
  }

  /** Reads the manifest file, which is absent if the WAL is new. Call it before reading the WAL. */
  async load(): Promise<void> {
    const file = await this.#disk.read(this.#path)
    this.#isPresent = file !== null
    this.#state = file === null ? null : this.#parse(file)
  }

  get isPresent(): boolean {
    return this.#isPresent
  }

  /**
   * Compares the recovered WAL with the manifest.
   *
   * @throws MeshError `storage/corrupt` if the WAL is behind, or the manifest is damaged.
   */
  verify(lastSequence: number, endOffset: number, found: HardState | null): void {
    const recorded = this.#state
    if (!this.#isPresent) return
    if (recorded === null) throw corruptionError(this.#path, 0, 'the manifest is damaged')
    if (lastSequence < recorded.sequence) {
      throw corruptionError(this.#path, 0, 'the newest segment is missing')
    }
    if (lastSequence === recorded.sequence && endOffset < recorded.synced) {
      throw corruptionError(this.#path, 0, 'the end of the log is damaged or missing')
    }
    const { term, vote } = found ?? emptyHardState
    const { term: recordedTerm, vote: recordedVote } = recorded.hardState
    const isVotePreserved =
      term > recordedTerm || (term === recordedTerm && [0, vote].includes(recordedVote))
    if (!isVotePreserved) throw corruptionError(this.#path, 0, 'the log has lost a vote')
  }

  #enqueueWrite({ sequence, synced }: SegmentState, hardState: HardState | null): Promise<void> {
    const recorded = { sequence, synced, hardState: hardState ?? emptyHardState }
    return this.#writes.run(() => this.#write(recorded))
  }

  async #write(recorded: ManifestState): Promise<void> {
    const { header, state } = startSegment(this.#key, recorded.sequence, 0)
    const record = encodeRecord({ kind: 'hard-state', hardState: recorded.hardState })
    const frame = encodeBatchFrame({ ...state, synced: recorded.synced }, [record])
    await this.#disk.replace(this.#path, Buffer.concat([header, frame]))
    this.#state = recorded
  }

  #parse(file: Uint8Array): ManifestState | null {
    const header = readHeader(file)
    if (header?.keyId !== this.#key.id) return null
    const { records, state } = readSegment(file, header, this.#key)
    const record = records[0] === undefined ? null : decodeRecord(records[0])
    if (record?.kind !== 'hard-state') return null
    return { sequence: header.sequence, hardState: record.hardState, synced: state.synced }
  }
}
