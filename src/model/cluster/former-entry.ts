// A machine that is installed anew, or that leaves and joins again, becomes a new node. Its former
// entry stays in the catalog, and its address then answers for the new node.
import { nodesOf, type NodeView } from '../node.ts'
import { isPresent, presenceOf, type ClusterView } from '../observed.ts'

/**
 * Returns the newer node that runs at the address of an absent node, if there is one. Outbound-only
 * nodes do not count, because machines behind different NATs can have the same address.
 */
export function findNodeAtAddressOf(view: ClusterView, absent: NodeView): NodeView | undefined {
  const isRunning = ({ id }: NodeView): boolean => isPresent(presenceOf(view.observed, id))
  if (isRunning(absent) || absent.mesh.OutboundOnly === true) return undefined
  return nodesOf(view.catalog).find(
    (node) =>
      node.mesh.ControlAddress === absent.mesh.ControlAddress &&
      node.mesh.OutboundOnly !== true &&
      node.createdAtMs > absent.createdAtMs &&
      isRunning(node),
  )
}

/** Whether the machine of a node has joined again, with the same host name and address. */
export const isFormerEntry = (view: ClusterView, node: NodeView): boolean =>
  findNodeAtAddressOf(view, node)?.hostname === node.hostname

/** Tells the operator how to remove a former entry. It gives the id, because two nodes have the name. */
export function adviseOnFormerEntry({ id, role }: NodeView): string {
  const demote = role === 'manager' ? `\`meshctl node demote ${id}\` and ` : ''
  return `remove the former node with ${demote}\`meshctl node rm --force ${id}\``
}
