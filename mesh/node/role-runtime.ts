import type { Clock } from '../base/clock.ts'
import type { NodeId, NodeRole } from '../base/ids.ts'
import type { MeshError } from '../base/mesh-error.ts'
import type { CatalogDelta } from '../catalog/types.ts'
import type { RaftId } from '../raft/types.ts'
import { Consensus } from './consensus/consensus.ts'
import { openRaftLog, type RaftIncarnation } from './consensus/raft-incarnation.ts'
import { segmentBytesOf } from './consensus/snapshotter.ts'
import type { MemberRegistry } from './member-registry.ts'
import type { MeshNodeDeps } from './mesh-node-options.ts'
import { CatalogFeed } from './replica/catalog-feed.ts'
import type { CatalogSource } from './replica/catalog-source.ts'
import { ManagerSource } from './replica/manager-source.ts'
import { WorkerReplica } from './replica/worker-replica.ts'
import type { RoleTransport } from './role-transport.ts'

/**
 * The components that depend on the role: Raft and the catalog feed on a manager, or the replica on
 * a worker.
 */
export interface RoleRuntime {
  readonly role: NodeRole
  readonly source: CatalogSource
  /** This node's Raft id as a manager, or zero on a worker. */
  readonly raftId: RaftId
  /** Whether a manager is in contact with a leader, or a worker has a catalog feed. */
  isConnected(): boolean
  /**
   * Whether the cluster has confirmed the catalog. One that was loaded from disk may be very old.
   */
  isCurrent(): boolean
  /** Returns the Raft ids under which the node is a voter or learner. A worker knows of none. */
  memberIdsOf(node: NodeId): readonly RaftId[]
  /**
   * Returns `storage/full` or `storage/hanging` while this manager cannot write its Raft log, or
   * null.
   */
  stallError(): MeshError | null
  /** See `MeshNode.voters`. */
  voters(): readonly NodeId[] | null
  stop(): Promise<void>
}

export interface RoleRuntimeDeps extends MeshNodeDeps {
  /**
   * The clock for a worker's waits for its manager, which runs slower while the cluster responds
   * late. Raft adapts its own timeouts.
   */
  readonly peerClock: Clock
  readonly self: NodeId
  /**
   * The disk budget of the Raft log. Required, because it reaches `Consensus` through a spread,
   * where a missing field would go unnoticed.
   */
  readonly maxLogBytes: number
  readonly transport: RoleTransport
  readonly registry: MemberRegistry
  /** Whether gossip has found the node dead. See `RaftGroupDeps`. */
  readonly isDead: (node: NodeId) => boolean
}

/** Starts a worker's replica from `saved`, the catalog of its previous run or role. */
export function openWorkerRuntime(deps: RoleRuntimeDeps, saved: CatalogDelta | null): RoleRuntime {
  const source = new WorkerReplica({ ...deps, clock: deps.peerClock }, saved)
  return {
    role: 'worker',
    source,
    raftId: 0,
    isConnected: () => source.follower.manager() !== null,
    isCurrent: () => source.follower.isCurrent,
    memberIdsOf: () => [],
    stallError: () => null,
    voters: () => null,
    stop: () => source.stop(),
  }
}

/** Opens the Raft log, starts consensus, and serves the catalog to workers. */
export async function openManagerRuntime(
  deps: RoleRuntimeDeps,
  incarnation: RaftIncarnation,
): Promise<RoleRuntime> {
  const { raftId } = incarnation
  const log = deps.log.child('raft')
  const segmentBytes = segmentBytesOf(deps.maxLogBytes)
  const storage = await openRaftLog(incarnation, { disk: deps.disk, log, segmentBytes })
  const consensus = new Consensus({ ...deps, raftId, storage, log })

  const source = new ManagerSource(consensus, {
    ...deps,
    log,
    managers: () => deps.transport.managers(),
  })
  const isConnected = (): boolean => source.leader().leader !== null
  const feed = new CatalogFeed({
    ...deps,
    catalog: () => consensus.catalog(),
    watchCatalog: (listener) => consensus.watchCatalog(listener),
    isCurrent: () => consensus.isConnected(),
    barrier: () => consensus.barrier().then(() => consensus.leader()),
  })

  return {
    role: 'manager',
    source,
    raftId,
    isConnected,
    isCurrent: isConnected,
    memberIdsOf: (node) => consensus.memberIdsOf(node),
    stallError: () => consensus.stallError(),
    voters: () => (source.current === consensus ? consensus.voters() : null),
    stop: async () => {
      feed.stop()
      await source.stop()
      deps.transport.removeListeners()
    },
  }
}
