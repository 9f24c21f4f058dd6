import { assert } from '../base/assert.ts'
import type { RaftId } from './types.ts'

/** The settings of one Raft node (etcd's `Config`). A size of `Infinity` means no limit. */
export interface RaftOptions {
  /** This node's Raft id. It must be positive, and must never be reused by another node. */
  readonly id: RaftId
  /**
   * The election timeout. Each timeout is chosen at random from [electionTicks, 2 × electionTicks).
   */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** Limits the entries in one append message. A message always has room for one entry. */
  readonly maxBytesPerMessage: number
  readonly maxCommittedBytesPerReady: number
  /** The leader drops proposals that would take its uncommitted entries above this size. */
  readonly maxUncommittedBytes: number
  readonly maxInflightMessages: number
  readonly maxInflightBytes: number
  readonly isPreVoteOn: boolean
  readonly isCheckQuorumOn: boolean
  /** A leader that is removed or demoted becomes a follower at once. */
  readonly stepDownOnRemoval: boolean
  /**
   * Lets the leader append conf changes without checking them. For tests only, because applying an
   * invalid change ends the process.
   */
  readonly disableConfChangeValidation: boolean
  readonly disableProposalForwarding: boolean
  /**
   * Accepts a snapshot whose configuration lacks this node, unlike etcd. A new member may be sent a
   * snapshot from before it was added; the entries that follow add it.
   */
  readonly acceptsSnapshotWithoutSelf: boolean
  /**
   * How the leader confirms a read: by a round of heartbeats (`safe`), or by its lease.
   * `lease-based` is unsafe if the process is paused, so meshd always uses `safe`.
   */
  readonly readOnly: 'safe' | 'lease-based'
  /** The last index that the caller has applied. Set it when restarting. */
  readonly applied?: number
}

/** meshd's settings, for a LAN and a tick of 100 ms. */
export const lanRaftOptions: Omit<RaftOptions, 'id'> = {
  electionTicks: 5,
  heartbeatTicks: 1,
  maxBytesPerMessage: 512 * 1024,
  maxCommittedBytesPerReady: 4 * 1024 * 1024,
  maxUncommittedBytes: 4 * 1024 * 1024,
  maxInflightMessages: 256,
  maxInflightBytes: 2 * 1024 * 1024,
  isPreVoteOn: true,
  isCheckQuorumOn: true,
  stepDownOnRemoval: true,
  disableConfChangeValidation: false,
  disableProposalForwarding: false,
  acceptsSnapshotWithoutSelf: true,
  readOnly: 'safe',
}

/**
 * Checks that the options are consistent.
 *
 * @throws InvariantError if they are not.
 */
export function checkRaftOptions(options: RaftOptions): void {
  assert(Number.isSafeInteger(options.id) && options.id > 0, 'id must be a positive integer')
  assert(options.heartbeatTicks > 0, 'heartbeatTicks must be positive')
  assert(
    options.electionTicks > options.heartbeatTicks,
    'electionTicks must be larger than heartbeatTicks',
  )
  assert(options.maxCommittedBytesPerReady > 0, 'maxCommittedBytesPerReady must be positive')
  assert(options.maxInflightMessages > 0, 'maxInflightMessages must be positive')
  assert(
    options.maxInflightBytes >= options.maxBytesPerMessage,
    'maxInflightBytes must hold at least one message',
  )
  assert(
    options.readOnly === 'safe' || options.isCheckQuorumOn,
    'lease-based reads require isCheckQuorumOn',
  )
}
