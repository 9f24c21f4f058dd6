import type { Json } from '../base/json.ts'
import type { NodeId } from '../base/ids.ts'

// The records that nodes gossip, and the messages that anti-entropy exchanges about them.

/**
 * One key and value that a node publishes about its observed state, such as a running task.
 *
 * Only `node` writes records under its id. `epoch` is the writer's start time in milliseconds since
 * 1970, and `version` counts within the epoch. The higher (epoch, version) wins. A null value is a
 * tombstone.
 */
export interface DiscoveryRecord extends VersionedValue {
  readonly node: NodeId
  readonly epoch: number
}

/**
 * The keys of the records that a node can publish. One that ends with a slash is a prefix. An
 * application adds its own with `declare module`.
 */
export interface RecordKinds {
  readonly 'node/authority': true
  readonly 'node/restoring': true
}

/** A kind of record, named by its key or by the prefix that its keys share. */
export type RecordKind = keyof RecordKinds

/** The type of the record keys of one kind, or by default of all kinds. */
export type RecordKey<Kind = RecordKind> = Kind extends `${string}/` ? `${Kind}${string}` : Kind

/**
 * Why a record was not published. `full` means that the node's records have reached their total
 * limit.
 */
export type PublishRefusal = 'key-too-long' | 'value-too-long' | 'full'

/** The records of one writer that are still current among the versions in (since, through]. */
export interface VersionRange extends HighWaterMark {
  readonly since: number
  /**
   * Whether the range lists every current record of its interval. True for an anti-entropy delta,
   * which also lists the records beyond `through`. A key of the interval that it omits was
   * therefore deleted. False for a broadcast, where an omitted key may only have been overwritten
   * by a later version.
   */
  readonly isComplete: boolean
  readonly records: readonly VersionedValue[]
}

/** A record within a `VersionRange`, which supplies its writer and epoch. */
export interface VersionedValue {
  readonly version: number
  readonly key: string
  readonly value: Json
}

/** States that all versions of a writer's epoch up to `through` have been received. */
export interface HighWaterMark {
  readonly node: NodeId
  readonly epoch: number
  readonly through: number
}

/** A Scuttlebutt digest: one high-water mark for each known writer. */
export type Digest = readonly HighWaterMark[]

/**
 * One checksum of the digest for each group of writers. Peers compare summaries first, and then
 * exchange digests only for the groups that differ. The salt changes each time, so a collision
 * cannot hide a difference twice.
 */
export interface DigestSummary {
  readonly salt: number
  readonly sums: readonly number[]
}
