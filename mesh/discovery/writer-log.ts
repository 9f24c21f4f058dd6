import type { NodeId } from '../base/ids.ts'
import type { Json } from '../base/json.ts'
import {
  overheadBytes,
  recordBytes,
  restoringKey,
  utf8Bytes,
  type DiscoveryOptions,
} from './limits.ts'
import type { DiscoveryRecord, HighWaterMark, VersionedValue, VersionRange } from './types.ts'
import { VersionCoverage } from './version-coverage.ts'

interface Entry {
  readonly epoch: number
  readonly version: number
  readonly value: Json
  readonly bytes: number
  /** When this node first saw the tombstone. Null for a live record. */
  readonly deletedAtMs: number | null
}

/** What a received range has done. */
export interface MergedRange {
  /** The records that changed. A null value means that the key was deleted. */
  readonly changed: readonly DiscoveryRecord[]
  /** The keys of the records that were not stored, because they exceed the writer's limits. */
  readonly droppedKeys: readonly string[]
}

/** The local replica of one writer's records: the latest version of each key, and tombstones. */
export class WriterLog {
  readonly #node: NodeId
  readonly #options: DiscoveryOptions
  readonly #entries = new Map<string, Entry>()
  readonly #coverage: VersionCoverage
  #epoch: number
  #bytes = 0
  #tombstones = 0
  /**
   * The highest version whose tombstone may have been purged here. A peer behind this version needs
   * the full state.
   */
  #purgedThrough = 0
  /** When the records of earlier epochs are dropped. Null if there are none. */
  #dropOlderAtMs: number | null = null
  #restartedAtMs = 0

  constructor(node: NodeId, epoch: number, options: DiscoveryOptions) {
    this.#node = node
    this.#epoch = epoch
    this.#options = options
    this.#coverage = new VersionCoverage(options.maxGaps)
  }

  get highWaterMark(): HighWaterMark {
    return { node: this.#node, epoch: this.#epoch, through: this.#coverage.through }
  }

  get hasGap(): boolean {
    return this.#coverage.hasGap
  }

  /** Returns the current records, without tombstones. */
  liveRecords(): DiscoveryRecord[] {
    return [...this.#entries]
      .filter(([, { deletedAtMs }]) => deletedAtMs === null)
      .map(([key, entry]) => this.#toRecord(key, entry))
  }

  value(key: string): Json {
    return this.#entries.get(key)?.value ?? null
  }

  /** Whether the record fits within the writer's limits. The writer checks this before `append`. */
  hasCapacity(key: string, value: Json): boolean {
    const old = this.#entries.get(key)
    if (old === undefined && this.#entries.size >= this.#options.maxRecordsPerNode) return false
    const bytes = recordBytes(key, value) - (old?.bytes ?? 0)
    return this.#bytes + bytes <= this.#options.maxBytesPerNode
  }

  /** Writes the next version. Only the writer itself calls this. */
  append(key: string, value: Json, nowMs: number): DiscoveryRecord {
    const version = this.#coverage.through + 1
    const entry = this.#put({ version, key, value }, recordBytes(key, value), nowMs)
    this.#coverage.cover(version - 1, version)
    return this.#toRecord(key, entry)
  }

  /**
   * Applies a received range. A range of an older epoch is ignored.
   */
  merge(range: VersionRange, nowMs: number): MergedRange {
    if (range.epoch < this.#epoch) return { changed: [], droppedKeys: [] }
    if (range.epoch > this.#epoch) this.startEpoch(range.epoch, nowMs)

    const changed = range.isComplete ? this.#dropUnlisted(range) : []
    const droppedKeys: string[] = []
    for (const record of range.records) {
      // Any node can replay a signed broadcast. It must not undo a deletion whose tombstone is gone.
      if (record.version <= this.#coverage.through) continue
      const old = this.#entries.get(record.key)
      if (old?.epoch === this.#epoch && old.version >= record.version) continue
      const bytes = recordBytes(record.key, record.value)
      if (!this.#isWithinLimits(record.key, bytes)) {
        droppedKeys.push(record.key)
        continue
      }
      changed.push(this.#toRecord(record.key, this.#put(record, bytes, nowMs)))
    }

    this.#coverage.cover(range.since, range.through)
    // A full state lacks the tombstones that its sender has purged.
    if (range.isComplete && range.since === 0) {
      this.#purgedThrough = Math.max(this.#purgedThrough, range.through)
    }
    return { changed, droppedKeys }
  }

  /** Handles a restart of the writer. Its old records stay for `restartGraceMs`. */
  startEpoch(epoch: number, nowMs: number): void {
    this.#epoch = epoch
    this.#coverage.reset()
    this.#purgedThrough = 0
    for (const [key, { deletedAtMs }] of this.#entries) {
      if (deletedAtMs !== null) this.#drop(key)
    }
    this.#restartedAtMs = nowMs
    this.#dropOlderAtMs = nowMs + this.#options.restartGraceMs
  }

  /** Returns what a peer at `peerMark` lacks, or null if it is up to date. */
  deltaFor(peerMark: HighWaterMark | undefined): VersionRange | null {
    const { node, epoch, through } = this.highWaterMark
    if (peerMark !== undefined && peerMark.epoch > epoch) return null
    const theirs = peerMark?.epoch === epoch ? peerMark.through : null
    if (theirs !== null && theirs >= through) return null
    const since = theirs === null || theirs < this.#purgedThrough ? 0 : theirs
    return { node, epoch, since, through, isComplete: true, records: this.#valuesSince(since) }
  }

  /**
   * Returns the changes after `since` as consecutive ranges of about `maxBytes` each. They start
   * after the last purged tombstone, so that a peer that lacks it sees a gap.
   */
  changesSince(since: number, maxBytes: number): VersionRange[] {
    const ranges: VersionRange[] = []
    const header = { ...this.highWaterMark, isComplete: false }
    let records: VersionedValue[] = []
    let bytes = 0
    let from = Math.max(since, this.#purgedThrough)
    for (const record of this.#valuesSince(from)) {
      const nextBytes = recordBytes(record.key, record.value)
      const last = records.at(-1)
      if (last !== undefined && bytes + nextBytes > maxBytes) {
        ranges.push({ ...header, since: from, through: last.version, records })
        from = last.version
        records = []
        bytes = 0
      }
      records.push(record)
      bytes += nextBytes
    }
    return [...ranges, { ...header, since: from, records }]
  }

  /** Whether `tick` has something to purge, now or later. */
  get isExpiring(): boolean {
    return this.#dropOlderAtMs !== null || this.#tombstones > 0
  }

  /**
   * Purges old tombstones and the records of earlier epochs. Returns the latter with null values.
   */
  tick(nowMs: number): DiscoveryRecord[] {
    if (this.#dropOlderAtMs !== null && this.#isRestoring(nowMs)) {
      this.#dropOlderAtMs = nowMs + this.#options.restartGraceMs
    }
    const isGraceExpired = this.#dropOlderAtMs !== null && nowMs >= this.#dropOlderAtMs
    if (isGraceExpired) this.#dropOlderAtMs = null
    if (!isGraceExpired && this.#tombstones === 0) return []

    const deleted: DiscoveryRecord[] = []
    for (const [key, entry] of this.#entries) {
      if (isGraceExpired && entry.epoch < this.#epoch) deleted.push(this.#dropAndReport(key, entry))
      const { deletedAtMs, version } = entry
      if (deletedAtMs === null || nowMs < deletedAtMs + this.#options.tombstoneMs) continue
      // The range that fills a gap may still hold the deleted value.
      if (version > this.#coverage.through) continue
      this.#drop(key)
      this.#purgedThrough = Math.max(this.#purgedThrough, version)
    }
    return deleted
  }

  #isRestoring(nowMs: number): boolean {
    const entry = this.#entries.get(restoringKey)
    const isInTime = nowMs < this.#restartedAtMs + this.#options.maxRestoreMs
    return entry?.epoch === this.#epoch && entry.value !== null && isInTime
  }

  /**
   * Drops the keys in a complete range's interval that the range omits, and returns those that were
   * live. Such a key was deleted, and the sender has purged its tombstone.
   */
  #dropUnlisted({ since, through, records }: VersionRange): DiscoveryRecord[] {
    const listed = new Set(records.map(({ key }) => key))
    const deleted: DiscoveryRecord[] = []
    for (const [key, entry] of this.#entries) {
      const isCovered = entry.version > since && entry.version <= through
      if (entry.epoch < this.#epoch || !isCovered || listed.has(key)) continue
      if (entry.deletedAtMs === null) deleted.push(this.#dropAndReport(key, entry))
      else this.#drop(key)
    }
    return deleted
  }

  #valuesSince(since: number): VersionedValue[] {
    return [...this.#entries]
      .filter(([, { epoch, version }]) => epoch === this.#epoch && version > since)
      .map(([key, { version, value }]) => ({ version, key, value }))
      .sort((left, right) => left.version - right.version)
  }

  /**
   * Whether a received record may be stored, which bounds a misbehaving writer. The totals are
   * doubled to allow for records that are about to expire.
   */
  #isWithinLimits(key: string, bytes: number): boolean {
    const { maxKeyBytes, maxValueBytes, maxRecordsPerNode, maxBytesPerNode } = this.#options
    const keyBytes = utf8Bytes(key)
    if (keyBytes > maxKeyBytes || bytes - keyBytes > maxValueBytes + overheadBytes) return false
    const isNew = !this.#entries.has(key)
    if (isNew && this.#entries.size >= maxRecordsPerNode * 2) return false
    return this.#bytes < maxBytesPerNode * 2
  }

  #put({ version, key, value }: VersionedValue, bytes: number, nowMs: number): Entry {
    this.#drop(key)
    const deletedAtMs = value === null ? nowMs : null
    const entry: Entry = { epoch: this.#epoch, version, value, bytes, deletedAtMs }
    this.#entries.set(key, entry)
    this.#bytes += bytes
    if (value === null) this.#tombstones++
    return entry
  }

  #dropAndReport(key: string, entry: Entry): DiscoveryRecord {
    this.#drop(key)
    return this.#toRecord(key, { ...entry, value: null })
  }

  #drop(key: string): void {
    const entry = this.#entries.get(key)
    if (entry === undefined) return
    this.#bytes -= entry.bytes
    if (entry.deletedAtMs !== null) this.#tombstones--
    this.#entries.delete(key)
  }

  #toRecord(key: string, { epoch, version, value }: Entry): DiscoveryRecord {
    return { node: this.#node, epoch, version, key, value }
  }
}
