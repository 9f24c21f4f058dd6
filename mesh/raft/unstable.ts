import { assert } from '../base/assert.ts'
import type { Entry, Snapshot } from './types.ts'

/**
 * The tail of the log that is not known to be on disk: the entries from `offset` on, and possibly a
 * snapshot from the leader. They are "in progress" once a Ready has returned them. They remain here
 * until they are stable, because a new leader may still replace them.
 */
export class Unstable {
  #snapshot: Snapshot | null = null
  #isSnapshotInProgress = false
  #entries: readonly Entry[] = []
  /** The index of the first unstable entry. */
  #offset: number
  /**
   * The index of the first entry that no Ready has returned yet. The entries before it are being
   * written.
   */
  #offsetInProgress: number

  constructor(offset: number) {
    this.#offset = offset
    this.#offsetInProgress = offset
  }

  get offset(): number {
    return this.#offset
  }

  get snapshot(): Snapshot | null {
    return this.#snapshot
  }

  get hasEntries(): boolean {
    return this.#entries.length > 0
  }

  get nextEntries(): readonly Entry[] {
    return this.#entries.slice(this.#offsetInProgress - this.#offset)
  }

  get hasNextEntries(): boolean {
    return this.#entries.length > this.#offsetInProgress - this.#offset
  }

  get nextSnapshot(): Snapshot | null {
    return this.#isSnapshotInProgress ? null : this.#snapshot
  }

  /**
   * Returns the first index after the unstable snapshot, or undefined if there is no such snapshot.
   */
  firstIndex(): number | undefined {
    return this.#snapshot === null ? undefined : this.#snapshot.meta.index + 1
  }

  /**
   * Returns the index of the last unstable entry or of the unstable snapshot, or undefined if there
   * is neither.
   */
  lastIndex(): number | undefined {
    if (this.#entries.length > 0) return this.#offset + this.#entries.length - 1
    return this.#snapshot?.meta.index
  }

  /** Returns the term of the entry at `index`, or undefined if that entry is not unstable. */
  term(index: number): number | undefined {
    if (index >= this.#offset) return this.#entries[index - this.#offset]?.term
    return this.#snapshot?.meta.index === index ? this.#snapshot.meta.term : undefined
  }

  slice(low: number, high: number): readonly Entry[] {
    const end = this.#offset + this.#entries.length
    assert(low <= high && low >= this.#offset && high <= end, 'unstable entries out of bounds')
    return this.#entries.slice(low - this.#offset, high - this.#offset)
  }

  /** Marks all entries and the snapshot as being written. */
  acceptInProgress(): void {
    this.#offsetInProgress = this.#offset + this.#entries.length
    if (this.#snapshot !== null) this.#isSnapshotInProgress = true
  }

  /**
   * Drops the entries up to `index` after their write, unless they were replaced in the meantime.
   */
  stableTo(index: number, term: number): void {
    if (index < this.#offset || this.term(index) !== term) return
    this.#entries = this.#entries.slice(index + 1 - this.#offset)
    this.#offset = index + 1
    this.#offsetInProgress = Math.max(this.#offsetInProgress, this.#offset)
  }

  stableSnapshotTo(index: number): void {
    if (this.#snapshot?.meta.index !== index) return
    this.#snapshot = null
    this.#isSnapshotInProgress = false
  }

  restore(snapshot: Snapshot): void {
    this.#offset = snapshot.meta.index + 1
    this.#offsetInProgress = this.#offset
    this.#entries = []
    this.#snapshot = snapshot
    this.#isSnapshotInProgress = false
  }

  truncateAndAppend(entries: readonly Entry[]): void {
    const from = entries[0]?.index
    if (from === undefined) return
    if (from <= this.#offset) {
      // This also truncates the stable log: the caller overwrites it from this index on.
      this.#entries = entries
      this.#offset = from
      this.#offsetInProgress = from
      return
    }
    this.#entries = [...this.slice(this.#offset, from), ...entries]
    // In-progress entries from this index on were replaced, and must be written again.
    this.#offsetInProgress = Math.min(this.#offsetInProgress, from)
  }
}
