// A site is the set of nodes that have the same value of a node label. `mesh.prefer` names the label.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nodeById, nodesOf, type NodeView } from '../node.ts'

/** Returns the node's value of a label, or undefined if it has none. */
export const siteOf = (node: NodeView | undefined, label: string): string | undefined =>
  node !== undefined && Object.hasOwn(node.labels, label) ? node.labels[label] : undefined

/**
 * Lists the nodes of the site of `self`, in order of creation. It is empty if `self` lacks the label.
 * A worker's projection has enough of the other nodes' labels for its own site.
 */
export function nodesOfSite(catalog: CatalogReader, self: NodeId, label: string): NodeId[] {
  const site = siteOf(nodeById(catalog, self), label)
  if (site === undefined) return []
  return nodesOf(catalog).flatMap((node) => (siteOf(node, label) === site ? node.id : []))
}
