import type { NodeId, NodeRole } from '../base/ids.ts'
import type { Json } from '../base/json.ts'
import type { MeshError } from '../base/mesh-error.ts'
import type { MemberAddress } from '../catalog/policy.ts'
import type { ApplyResult, CatalogDelta, Change } from '../catalog/types.ts'
import type { DiscoveryRecord, PublishRefusal, RecordKey } from '../discovery/types.ts'
import type { NodeIdentity } from '../identity/node-identity.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'
import type { Member, MemberMeta } from '../membership/types.ts'
import type { JoinReply, JoinRequest } from '../wire/join-message.ts'
import type { RenewalReply, RenewalRequest } from '../wire/renewal-message.ts'
import type { UdpProbeTarget } from './gossip/udp-probe.ts'
import type { ProbeResult } from './manager-probe.ts'

export type { NodeRole } from '../base/ids.ts'

/** The Raft leader, as this node currently knows it. */
export interface LeaderView {
  /** The leader's node id, or null when no leader is known. */
  readonly leader: NodeId | null
  readonly isSelf: boolean
  readonly term: number
}

/** The options of `MeshNode.propose`. */
export interface ProposeOptions {
  /** An id that makes retries idempotent. The default is a random one. */
  readonly request?: string
  /** The write keeps services running, so a leader with a nearly full disk takes it. */
  readonly isEssential?: boolean
}

/**
 * The mesh as `src/` uses it: the catalog, gossiped records, membership and this node's identity.
 *
 * Listeners are called in order and must not throw. Each `watch…` method returns a function that
 * unsubscribes.
 */
export interface MeshNode {
  readonly self: NodeId
  readonly clusterId: string
  /** The role that this process performs now. It follows the role in the catalog after a delay. */
  readonly role: NodeRole
  /**
   * Whether the catalog has been confirmed by the cluster since the start, and not only loaded from
   * disk.
   */
  readonly isCurrent: boolean
  /**
   * The factor by which waits for other nodes are lengthened: 1, or up to 8 while this node or its
   * peers respond late.
   */
  readonly slowdown: number
  /** The current keys, certificate and trusted roots. */
  readonly identity: NodeIdentity
  /** All members including this node, from the newest catalog or as last saved. */
  readonly members: readonly MemberAddress[]
  /** Resolves when a manager reports that this node was removed from the cluster. */
  readonly removed: Promise<void>

  /**
   * Proposes changes as one transaction, and resolves when it is applied or refused on this node. A
   * follower forwards it to the leader once.
   *
   * @throws MeshError `raft/no-leader`, `raft/stopped` or `raft/not-a-manager` if nothing was
   *   written; `raft/outcome-unknown` if the proposal was sent. Retry that with the same `request`.
   */
  propose(changes: readonly Change[], options?: ProposeOptions): Promise<ApplyResult>
  /**
   * A linearizable read. When it resolves, listeners have seen every write acknowledged before the
   * call.
   *
   * @throws MeshError as `propose` does.
   */
  barrier(): Promise<void>
  /**
   * Emits a reset and then deltas: of the full catalog on a manager, or of a worker's projection.
   */
  watchCatalog(listener: (delta: CatalogDelta) => void): () => void
  leader(): LeaderView
  watchLeader(listener: (view: LeaderView) => void): () => void
  /**
   * Whether the node is in the Raft configuration. A demoted manager stays in it briefly. Always
   * false on a worker.
   */
  isRaftMember(node: NodeId): boolean
  /**
   * The nodes that count towards the quorum, or null unless this node follows the Raft log. A new
   * manager is not among them until it has caught up. Each change comes with a delta of the catalog.
   */
  voters(): readonly NodeId[] | null
  /** `storage/full` or `storage/hanging` while this manager cannot write its Raft log, or null. */
  stallError(): MeshError | null

  /** Sets one of this node's records, or deletes it with null. It is broadcast within 100 ms. */
  publish(key: RecordKey, value: Json): PublishRefusal | null
  /** Emits the records of all nodes, including this one, and then batches of changes. */
  watchRecords(listener: (records: readonly DiscoveryRecord[]) => void): () => void

  /** Emits SWIM's view of all members, including this node, and then batches of changes. */
  watchMembers(listener: (members: readonly Member[]) => void): () => void
  /** Emits the results of this manager's probes of other nodes, and then changes. */
  watchProbeResults(listener: (results: readonly ProbeResult[]) => void): () => void
  /** Pings the gossip port of other nodes over UDP, and resolves with those that acked in 4 s. */
  probeGossipPorts(targets: readonly UdpProbeTarget[]): Promise<ReadonlySet<NodeId>>
  /** Gossips new addresses of this node. The leader then writes them to the catalog. */
  advertise(meta: MemberMeta): void

  /** Calls `listener` after each change of the certificate or the trusted roots. */
  onIdentity(listener: (identity: NodeIdentity) => void): void
  /** Whether an authenticated peer belongs to the cluster. See `MemberRegistry`. */
  isMember(peer: PeerIdentity): boolean
  /** Handles a join request from the control port. */
  handleJoin(request: JoinRequest, remoteHost: string): Promise<JoinReply>
  /** Handles a certificate renewal request from the control port. */
  handleRenewal(request: RenewalRequest): Promise<RenewalReply>

  /**
   * Transfers leadership if this node has it. Resolves when another node leads, or after 2 s.
   *
   * @param among - The possible successors. The default is all managers.
   */
  transferLeadership(among?: readonly NodeId[]): Promise<void>
  /** Transfers leadership, gossips `left`, and closes all sockets and files. */
  stop(): Promise<void>
}
