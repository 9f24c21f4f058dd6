import { hash32 } from '../base/hash.ts'
import type { NodeId } from '../base/ids.ts'
import type { Json } from '../base/json.ts'
import { jsonBytes, recordBytes, utf8Bytes, type DiscoveryOptions } from './limits.ts'
import type {
  Digest,
  DigestSummary,
  DiscoveryRecord,
  PublishRefusal,
  VersionRange,
} from './types.ts'
import { WriterLog, type MergedRange } from './writer-log.ts'

/** Writers are divided into this many groups by the hash of their id. See `DigestSummary`. */
export const writerGroups = 64

export interface RecordSetOptions {
  readonly self: NodeId
  /** The wall-clock time at which this process started, in milliseconds. */
  readonly epoch: number
  readonly options: DiscoveryOptions
  /** Whether a node is a member of the cluster. Only the records of members are kept. */
  readonly isMember: (node: NodeId) => boolean
}

/** The outcome of `RecordSet.publish`. */
export type PublishResult =
  | { readonly kind: 'published'; readonly record: DiscoveryRecord }
  | { readonly kind: 'unchanged' }
  | { readonly kind: 'refused'; readonly reason: PublishRefusal }

/** Restricts what one anti-entropy response contains. */
export interface SyncScope {
  readonly maxBytes: number
  /** The groups of writers whose records the response may contain. The default is all groups. */
  readonly groups?: ReadonlySet<number>
  /** Whether the response contains only this node's own records. */
  readonly isLocalOnly?: boolean
}

/** The records that a peer lacks. */
export interface SyncDelta {
  readonly ranges: VersionRange[]
  /**
   * Whether `ranges` has all that the peer lacks. False if the byte limit left some writers out.
   */
  readonly isComplete: boolean
}

/** The outcome of `RecordSet.merge`. */
export type MergeResult =
  | ({ readonly kind: 'merged' } & MergedRange)
  | { readonly kind: 'not-a-member' }

/**
 * The gossiped key-value records of all nodes, as one single-writer log per node.
 *
 * It is reconciled by Scuttlebutt anti-entropy (van Renesse et al. 2008). Version ranges may be
 * reordered, duplicated or lost. Nodes converge by comparing digests and exchanging deltas.
 */
export class RecordSet {
  readonly #self: NodeId
  readonly #options: DiscoveryOptions
  readonly #isMember: (node: NodeId) => boolean
  readonly #logs = new Map<NodeId, WriterLog>()
  #localLog: WriterLog

  constructor({ self, epoch, options, isMember }: RecordSetOptions) {
    this.#self = self
    this.#options = options
    this.#isMember = isMember
    this.#localLog = new WriterLog(self, epoch, options)
    this.#logs.set(self, this.#localLog)
  }

  /** This node's epoch. It changes only through `bumpEpoch`. */
  get epoch(): number {
    return this.#localLog.highWaterMark.epoch
  }

  /** Returns the live records of all writers. */
  records(): DiscoveryRecord[] {
    return [...this.#logs.values()].flatMap((log) => log.liveRecords())
  }

  /** Returns the high-water marks of the writers in `groups`, or of all writers. */
  digest(groups?: ReadonlySet<number>): Digest {
    return this.#logsIn(groups).map(([, { highWaterMark }]) => highWaterMark)
  }

  /** Returns one salted checksum of the digest for each group of writers. */
  summary(salt: number): DigestSummary {
    const sums = Array.from({ length: writerGroups }, () => 0)
    for (const [, { highWaterMark }] of this.#logs) {
      const { node, epoch, through } = highWaterMark
      const group = groupOf(node)
      sums[group] = ((sums[group] ?? 0) + hash32(`${node} ${epoch} ${through} ${salt}`)) % 2 ** 32
    }
    return { salt, sums }
  }

  /** Returns the groups in which a peer's summary differs from the local one. */
  differingGroups({ salt, sums }: DigestSummary): number[] {
    return this.summary(salt).sums.flatMap((sum, group) => (sum === sums[group] ? [] : [group]))
  }

  /** Returns the writers for which some versions are missing below a received one. */
  writersWithGaps(): NodeId[] {
    return [...this.#logs].filter(([, log]) => log.hasGap).map(([node]) => node)
  }

  hasGap(writer: NodeId): boolean {
    return this.#logs.get(writer)?.hasGap === true
  }

  /** Whether merging `range` would change nothing, because all of its versions have arrived. */
  isKnown({ node, epoch, through, isComplete }: VersionRange): boolean {
    const mark = this.#logs.get(node)?.highWaterMark
    return !isComplete && mark?.epoch === epoch && through <= mark.through
  }

  /** Sets one of this node's records. A null value deletes it. */
  publish(key: string, value: Json, nowMs: number): PublishResult {
    const { maxKeyBytes, maxValueBytes } = this.#options
    if (utf8Bytes(key) > maxKeyBytes) return { kind: 'refused', reason: 'key-too-long' }
    if (jsonBytes(value) > maxValueBytes) return { kind: 'refused', reason: 'value-too-long' }
    if (isJsonEqual(this.#localLog.value(key), value)) return { kind: 'unchanged' }
    if (!this.#localLog.hasCapacity(key, value)) return { kind: 'refused', reason: 'full' }
    return { kind: 'published', record: this.#localLog.append(key, value, nowMs) }
  }

  /**
   * Returns this node's changes after version `since`, split for broadcast. With no changes, it
   * returns one empty range.
   */
  localChangesSince(since: number, maxBytes: number): VersionRange[] {
    return this.#localLog.changesSince(since, maxBytes)
  }

  /** Applies a received range. A range of this node's own records can only bump its epoch. */
  merge(range: VersionRange, nowMs: number): MergeResult {
    if (range.node === this.#self) {
      return { kind: 'merged', changed: this.bumpEpoch(range.epoch, nowMs), droppedKeys: [] }
    }
    if (!this.#isMember(range.node)) return { kind: 'not-a-member' }
    const log = this.#logs.get(range.node) ?? new WriterLog(range.node, range.epoch, this.#options)
    this.#logs.set(range.node, log)
    return { kind: 'merged', ...log.merge(range, nowMs) }
  }

  /**
   * Moves past `observedEpoch` if a peer knows this node under a later epoch. That happens when the
   * clock went back across a restart, and peers would then ignore all new records.
   *
   * @returns This node's records, republished in the new epoch, or nothing if the epoch is kept.
   */
  bumpEpoch(observedEpoch: number, nowMs: number): DiscoveryRecord[] {
    if (observedEpoch <= this.epoch) return []
    const live = this.#localLog.liveRecords()
    this.#localLog = new WriterLog(this.#self, observedEpoch + 1, this.#options)
    this.#logs.set(this.#self, this.#localLog)
    return live.map(({ key, value }) => this.#localLog.append(key, value, nowMs))
  }

  /**
   * Returns what a peer with `digest` lacks: as many complete ranges as fit into `maxBytes`, but at
   * least one.
   */
  deltaFor(digest: Digest, { maxBytes, groups, isLocalOnly }: SyncScope): SyncDelta {
    const theirs = new Map(digest.map((mark) => [mark.node, mark]))
    const ranges: VersionRange[] = []
    let bytes = 0
    for (const [node, log] of this.#logsIn(groups)) {
      if (isLocalOnly === true && node !== this.#self) continue
      const range = log.deltaFor(theirs.get(node))
      if (range === null) continue
      for (const { key, value } of range.records) bytes += recordBytes(key, value)
      if (bytes > maxBytes && ranges.length > 0) return { ranges, isComplete: false }
      ranges.push(range)
    }
    return { ranges, isComplete: true }
  }

  /** Whether a tombstone or a record of an old epoch waits for `tick`. */
  get isExpiring(): boolean {
    return [...this.#logs.values()].some((log) => log.isExpiring)
  }

  /**
   * Expires tombstones, records of old epochs, and writers that are no longer members. Call it
   * about once a second while `isExpiring`.
   *
   * @returns The deleted records, with null values.
   */
  tick(nowMs: number): DiscoveryRecord[] {
    const deleted: DiscoveryRecord[] = []
    for (const [node, log] of this.#logs) {
      if (node !== this.#self && !this.#isMember(node)) deleted.push(...this.removeWriter(node))
      else deleted.push(...log.tick(nowMs))
    }
    return deleted
  }

  /** Drops all records of `node`, and returns them with null values. */
  removeWriter(node: NodeId): DiscoveryRecord[] {
    const log = this.#logs.get(node)
    if (log === undefined || node === this.#self) return []
    this.#logs.delete(node)
    return log.liveRecords().map((record) => ({ ...record, value: null }))
  }

  #logsIn(groups: ReadonlySet<number> | undefined): [NodeId, WriterLog][] {
    const all = [...this.#logs]
    return groups === undefined ? all : all.filter(([node]) => groups.has(groupOf(node)))
  }
}

/** Returns the summary group of a writer. */
export const groupOf = (node: NodeId): number => hash32(node) % writerGroups

const isJsonEqual = (left: Json, right: Json): boolean =>
  JSON.stringify(left) === JSON.stringify(right)
