import type { Raft } from './raft.ts'
import type { Configuration } from './tracker/configuration.ts'
import type { Progress, ProgressState, ProgressStart } from './tracker/progress.ts'
import type { RaftId, Role, HardState } from './types.ts'

/** The leader's replication state for one member, which may be the leader itself. */
export interface PeerStatus extends ProgressStart {
  readonly id: RaftId
  readonly state: ProgressState
  readonly isPaused: boolean
  /** The index of the snapshot in flight, or 0. */
  readonly pendingSnapshot: number
  readonly inflightMessages: number
  readonly isInflightFull: boolean
}

/** A point-in-time copy of a Raft node's state (etcd's `Status`). */
export interface RaftStatus extends HardState {
  readonly id: RaftId
  readonly applied: number
  readonly lead: RaftId
  /** The target of the leadership transfer in progress, or 0. */
  readonly leadTransferee: RaftId
  readonly role: Role
  readonly firstIndex: number
  readonly lastIndex: number
  readonly configuration: Configuration
  /**
   * The replication state of each member, in ascending id order. Empty unless this node is the
   * leader.
   */
  readonly peers: readonly PeerStatus[]
}

/** Copies the node's current state, for callers outside this folder. */
export function getRaftStatus(raft: Raft): RaftStatus {
  const { id, term, vote, lead, leadTransferee, role, log, tracker } = raft
  return {
    id,
    term,
    vote,
    commit: log.committed,
    applied: log.applied,
    lead,
    leadTransferee,
    role,
    firstIndex: log.firstIndex,
    lastIndex: log.lastIndex,
    configuration: tracker.configuration,
    peers: role === 'leader' ? getPeerStatuses(raft) : [],
  }
}

const getPeerStatuses = ({ tracker }: Raft): PeerStatus[] =>
  Array.from(tracker.progress, ([id, peer]) => getPeerStatus(id, peer))

/** Copies the leader's progress record of one peer. */
export function getPeerStatus(id: RaftId, peer: Progress): PeerStatus {
  return {
    id,
    match: peer.match,
    next: peer.next,
    state: peer.state,
    isLearner: peer.isLearner,
    isPaused: peer.isPaused,
    pendingSnapshot: peer.pendingSnapshot,
    isRecentlyActive: peer.isRecentlyActive,
    inflightMessages: peer.inflights.count,
    isInflightFull: peer.inflights.isFull,
  }
}
