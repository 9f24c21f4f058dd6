/** The data types of the Raft core, after etcd's `raftpb` package and its `Ready` and `Storage`. */

/** Identifies a voter or learner. It is a positive integer; 0 means none. */
export type RaftId = number

/**
 * The type of a log entry. `conf-change` is etcd's version 1 format, which meshd reads but does not
 * write.
 */
export type EntryKind = 'normal' | 'conf-change' | 'conf-change-v2'

/** A log entry. The core does not interpret the data of a `normal` entry. */
export interface Entry {
  readonly term: number
  readonly index: number
  readonly kind: EntryKind
  readonly data: Uint8Array
}

/** The state that must be persisted besides the log. */
export interface HardState {
  readonly term: number
  readonly vote: RaftId
  readonly commit: number
}

/** A configuration as stored in snapshots. `votersOutgoing` is empty unless it is joint. */
export interface ConfState {
  readonly voters: readonly RaftId[]
  readonly votersOutgoing: readonly RaftId[]
  readonly learners: readonly RaftId[]
  readonly learnersNext: readonly RaftId[]
  readonly autoLeave: boolean
}

/** The last entry that a snapshot covers, and the configuration at that entry. */
export interface SnapshotMeta {
  readonly index: number
  readonly term: number
  readonly confState: ConfState
}

/** The serialised state machine, which replaces the log up to `meta.index`. */
export interface Snapshot {
  readonly meta: SnapshotMeta
  readonly data: Uint8Array
}

/**
 * What a conf change does to one member. `add-node` adds a voter or promotes a learner.
 * `update-node` has no effect in the core.
 */
export type ConfChangeKind = 'add-node' | 'remove-node' | 'update-node' | 'add-learner'

/** A change to one member. */
export interface ConfChangeSingle {
  readonly kind: ConfChangeKind
  readonly node: RaftId
}

/** A membership change (etcd's `ConfChangeV2`). `context` is opaque data for the application. */
export interface ConfChange {
  readonly transition: 'auto' | 'joint-implicit' | 'joint-explicit'
  readonly changes: readonly ConfChangeSingle[]
  readonly context: Uint8Array
}

/** The equivalents of etcd's `MessageType`. `hup` starts a campaign and `beat` sends heartbeats. */
export type MessageKind =
  | 'hup'
  | 'beat'
  | 'propose'
  | 'append'
  | 'append-response'
  | 'vote'
  | 'vote-response'
  | 'snapshot'
  | 'heartbeat'
  | 'heartbeat-response'
  | 'unreachable'
  | 'snapshot-status'
  | 'check-quorum'
  | 'transfer-leader'
  | 'timeout-now'
  | 'read-index'
  | 'read-index-response'
  | 'pre-vote'
  | 'pre-vote-response'

/** A Raft message. As in etcd, all kinds share one shape, and unused fields are zero. */
export interface Message {
  readonly kind: MessageKind
  readonly to: RaftId
  readonly from: RaftId
  readonly term: number
  readonly logTerm: number
  readonly index: number
  readonly entries: readonly Entry[]
  readonly commit: number
  readonly vote: RaftId
  readonly snapshot: Snapshot | null
  readonly reject: boolean
  readonly rejectHint: number
  readonly context: Uint8Array
}

/** The role of a node in its current term. A learner is a follower. */
export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader'

/** Volatile state that the application may observe. It is not persisted. */
export interface SoftState {
  readonly lead: RaftId
  readonly role: Role
}

/** The result of `readIndex(context)`. The read may be served once `index` is applied. */
export interface ReadState {
  readonly index: number
  readonly context: Uint8Array
}

/**
 * One batch of work for the caller, in this order: persist `hardState`, `entries` and `snapshot`
 * (with fdatasync if `mustSync`), send `messages`, apply `snapshot`, apply `committed`, and call
 * `advance()`.
 */
export interface Ready {
  readonly softState: SoftState | null
  readonly hardState: HardState | null
  readonly entries: readonly Entry[]
  readonly snapshot: Snapshot | null
  readonly committed: readonly Entry[]
  readonly messages: readonly Message[]
  readonly readStates: readonly ReadState[]
  readonly mustSync: boolean
}

/** The requested entries, or whether the range starts before the log or ends after it. */
export type EntriesResult = readonly Entry[] | 'compacted' | 'unavailable'

/** Read access to the stable log (etcd's `Storage`). The caller writes to it for each Ready. */
export interface LogStorage {
  initialState(): { hardState: HardState; confState: ConfState }
  /** Returns the entries in [low, high), limited to `maxBytes` but at least one. */
  entries(low: number, high: number, maxBytes: number): EntriesResult
  term(index: number): number | 'compacted' | 'unavailable'
  firstIndex(): number
  lastIndex(): number
  /** Returns the latest snapshot, or null if none is available. */
  snapshot(): Snapshot | null
}
