// Which nodes serve the edge. Only they open its entry points, and get its routes and keys.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import { nodeById, nodesOf, type NodeView } from '../node.ts'
import { findUnsatisfied, parseConstraint } from './constraint.ts'
import { edgeSettingsOf } from './edge.ts'

const unsatisfiedFor = memoize(({ Constraints = [] }: EdgeSettings) =>
  memoize((node: NodeView) => ({ constraint: findUnsatisfied(node, Constraints) })),
)

/**
 * Whether a node meets the edge's constraints. A worker lacks the labels of other nodes, so its
 * projection has the manager's result.
 */
const isSelected = (node: NodeView, settings: EdgeSettings): boolean =>
  node.body.IsEdgeNode ?? unsatisfiedFor(settings)(node).constraint === undefined

/** Lists the nodes that meet the constraints of these settings, enabled or not. */
export const selectedNodes = (catalog: CatalogReader, settings: EdgeSettings): NodeView[] =>
  nodesOf(catalog).filter((node) => isSelected(node, settings))

/** Whether the edge is enabled, and the node meets its constraints. */
export function servesEdge(catalog: CatalogReader, id: string): boolean {
  const settings = edgeSettingsOf(catalog)
  if (settings === null) return false
  if (!settings.Constraints?.length) return true
  const node = nodeById(catalog, id)
  return node !== undefined && isSelected(node, settings)
}

/** Whether the edge is enabled, but on other nodes than this one. */
export const isLeftOutOfEdge = (catalog: CatalogReader, id: string): boolean =>
  edgeSettingsOf(catalog) !== null && !servesEdge(catalog, id)

/** Whether a node can meet the constraint by what it reports about itself. */
export function isSelfReported(text: string): boolean {
  const { key = '', isNegated } = parseConstraint(text) ?? {}
  if (/^node\.(?:id$|role$|labels\.)/i.test(key)) return false
  // No node can take the name of another.
  return isNegated === true || key.toLowerCase() !== 'node.hostname'
}
