import type { NodeId } from '../../mesh/base/ids.ts'
import type { CatalogReader } from '../../mesh/catalog/types.ts'
import type { Member } from '../../mesh/membership/types.ts'
import type { NodeRecord, TaskRecord } from './docker.ts'

/** What is said by the nodes themselves or found out about them; nothing of it went through Raft. */
export interface Observed {
  readonly members: ReadonlyMap<NodeId, Member>
  /**
   * Task records by the node that published them, then by task id. A node can publish a record
   * for any id: only that of the task's own node counts (see `taskRecordOf`).
   */
  readonly tasks: ReadonlyMap<NodeId, ReadonlyMap<string, TaskRecord>>
  readonly nodes: ReadonlyMap<NodeId, NodeRecord>
  /** Whether this node's ingress reaches that node's data path; absent when it never tried. */
  readonly dataPath: ReadonlyMap<NodeId, boolean>
  /** Absent while there is nothing to complain of. */
  readonly contacts: ReadonlyMap<NodeId, Contact>
}

/** What a manager finds out when it calls another node; workers call nobody. */
export interface Contact {
  /** It can be talked to over the mesh, and hears what the cluster wants of it. */
  readonly isFollowing: boolean
  /** Its wall clock against ours; 0 when the difference does not matter. */
  readonly clockAheadMs: number
}

/** Everything one node knows, at one moment: the input of every rule in `src/`. */
export interface ClusterView {
  readonly catalog: CatalogReader
  readonly observed: Observed
}

/** The record of a task from the node that the catalog assigns it to; undefined if there is none. */
export function taskRecordOf(
  observed: Observed,
  task: { readonly id: string; readonly node: NodeId | null },
): TaskRecord | undefined {
  return task.node === null ? undefined : observed.tasks.get(task.node)?.get(task.id)
}
