import type { Disk } from '../base/disk.ts'
import type { HardState } from '../raft/types.ts'
import type { StorageKey } from './storage-key.ts'
import { decodeRecord, encodeRecord } from './wal-record.ts'
import { corrupt } from './wal-recovery.ts'
import {
  readHeader,
  readSegment,
  sealRecords,
  startSegment,
  type SegmentState,
} from './wal-segment.ts'

interface Known {
  /** Of the newest segment. */
  readonly sequence: number
  readonly hardState: HardState
  /** How much of that segment was on the disk for sure. */
  readonly synced: number
}

const nothingSaid: HardState = { term: 0, vote: 0, commit: 0 }

/**
 * A small file beside the log that says which segment is its newest, and what was voted. The end of
 * a log alone cannot tell whether a crash cut short what nobody had been promised, or the disk lost
 * what somebody was: and a node that forgets a vote may vote again. It is written after the log was
 * synced and before anybody hears of it, so that the log never knows less; and only when a segment,
 * a term or a vote is new, so that commits do not pay for it.
 *
 * Where the log ends it says only once nothing was written for a while: to know it of each commit
 * would take a second sync. Until then the next write tells that the last one was promised.
 *
 * The file is a segment of one record, whose frame says how much of the log was synced.
 */
export class WalManifest {
  readonly #disk: Disk
  readonly #path: string
  readonly #key: StorageKey
  #isThere = false
  #known: Known | null = null
  /** One after the other. */
  #noting: Promise<void> = Promise.resolve()

  constructor({ disk, directory, key }: { disk: Disk; directory: string; key: StorageKey }) {
    this.#disk = disk
    this.#path = `${directory}/witness`
    this.#key = key
  }

  /** Durable when it resolves. */
  async see(segment: SegmentState, hardState: HardState | null): Promise<void> {
    const { term, vote } = hardState ?? nothingSaid
    const last = this.#known
    const isKnown =
      last?.sequence === segment.sequence &&
      last.hardState.term === term &&
      last.hardState.vote === vote
    if (!isKnown) await this.#note(segment, hardState)
  }

  /** The same for all that is synced, whatever it is; the log may be written to meanwhile. */
  async seeEnd(segment: SegmentState, hardState: HardState | null): Promise<void> {
    const last = this.#known
    const isKnown = last?.sequence === segment.sequence && last.synced >= segment.synced
    if (!isKnown) await this.#note(segment, hardState)
  }

  /** To be called before the log is read. There is none when the log is new, or of an older meshd. */
  async load(): Promise<void> {
    const file = await this.#disk.read(this.#path)
    this.#isThere = file !== null
    this.#known = file === null ? null : this.#parse(file)
  }

  get isThere(): boolean {
    return this.#isThere
  }

  /** Throws `storage/corrupt` when the log that was found knows less than it must. */
  examine(newest: number, endsAt: number, found: HardState | null): void {
    const known = this.#known
    if (!this.#isThere) return
    if (known === null) throw corrupt(this.#path, 0, 'it is damaged')
    if (newest < known.sequence) throw corrupt(this.#path, 0, 'the newest segment is missing')
    if (newest === known.sequence && endsAt < known.synced) {
      throw corrupt(this.#path, 0, 'the end of the log is damaged or missing')
    }
    const { term, vote } = found ?? nothingSaid
    const { term: termKnown, vote: voteKnown } = known.hardState
    const isKept = term > termKnown || (term === termKnown && [0, vote].includes(voteKnown))
    if (!isKept) throw corrupt(this.#path, 0, 'the log has forgotten a vote')
  }

  #note({ sequence, synced }: SegmentState, said: HardState | null): Promise<void> {
    const known = { sequence, synced, hardState: said ?? nothingSaid }
    const noted = this.#noting.then(() => this.#write(known))
    this.#noting = noted.catch(() => {})
    return noted
  }

  async #write(known: Known): Promise<void> {
    const { header, state } = startSegment(this.#key, known.sequence, 0)
    const record = encodeRecord({ kind: 'hard-state', hardState: known.hardState })
    const frame = sealRecords({ ...state, synced: known.synced }, [record])
    await this.#disk.replace(this.#path, Buffer.concat([header, frame]))
    this.#known = known
  }

  #parse(file: Uint8Array): Known | null {
    const header = readHeader(file)
    if (header?.keyId !== this.#key.id) return null
    const { records, state } = readSegment(file, header, this.#key)
    const record = records[0] === undefined ? null : decodeRecord(records[0])
    if (record?.kind !== 'hard-state') return null
    return { sequence: header.sequence, hardState: record.hardState, synced: state.synced }
  }
}
