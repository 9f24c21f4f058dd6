import { assert } from '../base/assert.ts'
import { entriesSize, limitSize } from './entry-size.ts'
import { Unstable } from './unstable.ts'
import type { Entry, LogStorage, Snapshot } from './types.ts'

/** An index and a term. Together they identify an entry in all logs (Raft paper §5.3). */
export interface EntryId {
  readonly term: number
  readonly index: number
}

/**
 * A node's log: the entries in stable storage, followed by the unstable ones (etcd's `raftLog`).
 */
export class RaftLog {
  readonly #storage: LogStorage
  readonly #maxApplyingBytes: number
  readonly unstable: Unstable
  /** The highest index known to be stored on a quorum. `applied <= committed`. */
  #committed: number
  #applied: number

  constructor(storage: LogStorage, maxApplyingBytes: number) {
    this.#storage = storage
    this.#maxApplyingBytes = maxApplyingBytes
    this.unstable = new Unstable(storage.lastIndex() + 1)
    const before = storage.firstIndex() - 1
    this.#committed = before
    this.#applied = before
  }

  get committed(): number {
    return this.#committed
  }

  get applied(): number {
    return this.#applied
  }

  get firstIndex(): number {
    return this.unstable.firstIndex() ?? this.#storage.firstIndex()
  }

  get lastIndex(): number {
    return this.unstable.lastIndex() ?? this.#storage.lastIndex()
  }

  get last(): EntryId {
    const index = this.lastIndex
    const term = this.term(index)
    assert(typeof term === 'number', `the term of the last entry ${index} is ${term}`)
    return { term, index }
  }

  /** The latest snapshot, or null if none is available. */
  get snapshot(): Snapshot | null {
    return this.unstable.snapshot ?? this.#storage.snapshot()
  }

  term(index: number): number | 'compacted' | 'unavailable' {
    const term = this.unstable.term(index)
    if (term !== undefined) return term
    if (index + 1 < this.firstIndex) return 'compacted'
    if (index > this.lastIndex) return 'unavailable'
    return this.#storage.term(index)
  }

  /** Returns the entries from `low` on, limited to `maxBytes` but at least one if there is any. */
  entriesFrom(low: number, maxBytes: number): readonly Entry[] | 'compacted' {
    const { lastIndex } = this
    return low > lastIndex ? [] : this.slice(low, lastIndex + 1, maxBytes)
  }

  /** Returns the entries in [low, high), limited to `maxBytes` but at least one if there is any. */
  slice(low: number, high: number, maxBytes: number): readonly Entry[] | 'compacted' {
    assert(low <= high && high <= this.lastIndex + 1, `entries [${low}, ${high}) out of bounds`)
    if (low < this.firstIndex) return 'compacted'
    if (low === high) return []
    const { offset } = this.unstable
    if (low >= offset) return limitSize(this.unstable.slice(low, high), maxBytes)

    const cut = Math.min(high, offset)
    const stable = this.#storage.entries(low, cut, maxBytes)
    assert(stable !== 'unavailable', `entries [${low}, ${cut}) are missing in the storage`)
    if (stable === 'compacted' || high <= offset || stable.length < cut - low) return stable
    const size = entriesSize(stable)
    if (size >= maxBytes) return stable
    const rest = limitSize(this.unstable.slice(offset, high), maxBytes - size)
    const isOverLimit = rest.length === 1 && size + entriesSize(rest) > maxBytes
    return isOverLimit ? stable : [...stable, ...rest]
  }

  matches(id: EntryId): boolean {
    return this.term(id.index) === id.term
  }

  /**
   * Whether a log that ends at `candidate` is at least as up to date as this (Raft paper §5.4.1).
   */
  isUpToDate(candidate: EntryId): boolean {
    const { last } = this
    return (
      candidate.term > last.term || (candidate.term === last.term && candidate.index >= last.index)
    )
  }

  append(entries: readonly Entry[]): void {
    const first = entries[0]
    if (first === undefined) return
    assert(first.index > this.#committed, `entry ${first.index} would replace a committed one`)
    this.unstable.truncateAndAppend(entries)
  }

  /**
   * Appends the leader's entries on a follower, replacing any that conflict.
   *
   * @returns The index of the last of `entries`, or null if this log does not contain `previous`.
   */
  maybeAppend(previous: EntryId, entries: readonly Entry[], commit: number): number | null {
    if (!this.matches(previous)) return null
    const last = previous.index + entries.length
    const firstNew = entries.findIndex((entry) => !this.matches(entry))
    if (firstNew >= 0) this.append(entries.slice(firstNew))
    this.commitTo(Math.min(commit, last))
    return last
  }

  /**
   * Finds the last entry at or before `index` whose term is at most `term`. All later entries must
   * conflict with a log that has `term` at `index`, so a probe may skip them. A result with term 0
   * means that the term is unknown.
   */
  findConflictByTerm(index: number, term: number): EntryId {
    for (let at = index; at > 0; at--) {
      const localTerm = this.term(at)
      if (typeof localTerm !== 'number') return { index: at, term: 0 }
      if (localTerm <= term) return { index: at, term: localTerm }
    }
    return { index: 0, term: 0 }
  }

  commitTo(index: number): void {
    if (index <= this.#committed) return
    assert(
      index <= this.lastIndex,
      `commit ${index} is beyond the log, which may be truncated or lost`,
    )
    this.#committed = index
  }

  /**
   * Commits `at` if it matches. Only entries of the leader's term commit by counting replicas (Raft
   * paper §5.4.2, figure 8).
   */
  maybeCommit(at: EntryId): boolean {
    if (at.term === 0 || at.index <= this.#committed || !this.matches(at)) return false
    this.commitTo(at.index)
    return true
  }

  restore(snapshot: Snapshot): void {
    this.#committed = snapshot.meta.index
    this.unstable.restore(snapshot)
  }

  get hasNextCommitted(): boolean {
    return this.unstable.snapshot === null && this.#applied < this.#committed
  }

  /**
   * Returns the next entries to apply. The caller persists a Ready's entries before it applies any.
   */
  nextCommitted(): readonly Entry[] {
    if (!this.hasNextCommitted) return []
    const entries = this.slice(this.#applied + 1, this.#committed + 1, this.#maxApplyingBytes)
    assert(entries !== 'compacted', 'entries were compacted before they were applied')
    return entries
  }

  appliedTo(index: number): void {
    assert(
      index >= this.#applied && index <= this.#committed,
      `applied ${index} is outside of [${this.#applied}, ${this.#committed}]`,
    )
    this.#applied = index
  }
}
