import type { NodeId, NodeRole } from '../base/ids.ts'
import type { CatalogDelta } from '../catalog/types.ts'
import type { RaftId } from '../raft/types.ts'
import { CatalogFeed } from './replica/catalog-feed.ts'
import { Consensus } from './consensus/consensus.ts'
import type { MeshNodeDeps } from './mesh-node-options.ts'
import { openRaftLog, type RaftIncarnation } from './consensus/raft-incarnation.ts'
import type { RoleTransport } from './role-transport.ts'
import type { MemberRegistry } from './member-registry.ts'
import { segmentBytesOf } from './consensus/snapshotter.ts'
import type { CatalogSource } from './replica/catalog-source.ts'
import { WorkerReplica } from './replica/worker-replica.ts'

/** What a node runs because of its role. */
export interface RoleRuntime {
  readonly role: NodeRole
  readonly table: CatalogSource
  /** Zero for a worker. */
  readonly raftId: RaftId
  /** Whether the rest of the cluster can be heard through it: a leader, or a feed. */
  isInTouch(): boolean
  /** Whether the table is of this life: one from the disk may be long out of date. */
  isCurrent(): boolean
  isRaftMember(node: NodeId): boolean
  stop(): Promise<void>
}

export interface RoleRuntimeDeps extends MeshNodeDeps {
  readonly self: NodeId
  readonly logBytesMax?: number
  readonly transport: RoleTransport
  readonly roster: MemberRegistry
}

/** `saved` is what the node knew in its former role or life. */
export function openWorkerPart(deps: RoleRuntimeDeps, saved: CatalogDelta | null): RoleRuntime {
  const table = new WorkerReplica(deps, saved)
  return {
    role: 'worker',
    table,
    raftId: 0,
    isInTouch: () => table.isFed,
    isCurrent: () => table.isCurrent,
    isRaftMember: () => false,
    stop: () => table.stop(),
  }
}

export async function openManagerPart(
  deps: RoleRuntimeDeps,
  life: RaftIncarnation,
): Promise<RoleRuntime> {
  const { raftId } = life
  const log = deps.log.child('raft')
  const storage = await openRaftLog(life, {
    disk: deps.disk,
    log,
    segmentBytes: segmentBytesOf(deps.logBytesMax),
  })
  const table = new Consensus({ ...deps, raftId, storage, log })
  const feed = new CatalogFeed({
    ...deps,
    catalog: () => table.catalog(),
    watchCatalog: (listener) => table.watchCatalog(listener),
    isCurrent: () => table.leader().leader !== null,
  })
  return {
    role: 'manager',
    table,
    raftId,
    isInTouch: () => table.isConnected(),
    isCurrent: () => table.isConnected(),
    isRaftMember: (node) => table.isRaftMember(node),
    stop: async () => {
      feed.stop()
      await table.stop()
      deps.transport.forgetListeners()
    },
  }
}
