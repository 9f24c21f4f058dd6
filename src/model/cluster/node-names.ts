// A node may join under any name, but not change its name to that of another node: it would get
// the tasks that `node.hostname` pins there, and their secrets.
import type { NodeId } from '#mesh/base/ids.ts'
import { nodeById, nodesOf, type NodeView } from '../node.ts'
import type { ClusterView } from '../observed.ts'

/** Whether a node's name or hostname is `wanted`. It ignores case, as constraints do. */
const isNamed = ({ name, hostname }: NodeView, wanted: string): boolean =>
  [name, hostname].some((each) => each.toLowerCase() === wanted.toLowerCase())

/** Returns the other node that keeps `node` from being renamed to `name`, if there is one. */
export function findNameHolder(
  node: NodeView,
  name: string,
  nodes: () => readonly NodeView[],
): NodeView | undefined {
  if (name.toLowerCase() === node.hostname.toLowerCase()) return undefined
  return nodes().find((other) => other.id !== node.id && isNamed(other, name))
}

/**
 * Returns the hostname that a node reports, if it is refused because another node has that name.
 */
export function refusedNameOf({ catalog, observed }: ClusterView, id: NodeId): string | undefined {
  const node = nodeById(catalog, id)
  const reported = observed.nodes.get(id)?.description.Hostname
  if (node === undefined || reported === undefined) return undefined
  return findNameHolder(node, reported, () => nodesOf(catalog)) && reported
}

/** Returns the status message of a node whose new name was refused. */
export const describeRefusedName = (name: string): string =>
  `was not renamed to ${name}, because another node has that name`
