import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { managersOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'

/**
 * If this node leads and its disk has a fault, transfers leadership to a manager without one. Such a
 * leader refuses changes, and a manager with a full disk can still win an election.
 */
export async function handOverLeadership(
  node: Pick<MeshNode, 'self' | 'leader' | 'transferLeadership'>,
  { catalog, observed }: ClusterView,
): Promise<void> {
  if (!node.leader().isSelf || diskFaultOf(observed, node.self) === undefined) return
  const sound = managersOf(catalog).filter(
    ({ id }) => observed.nodes.has(id) && diskFaultOf(observed, id) === undefined,
  )
  await node.transferLeadership(sound.map(({ id }) => id))
}
