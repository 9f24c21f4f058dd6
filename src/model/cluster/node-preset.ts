// Labels that are prepared for a node before it joins. `meshctl import` writes them.
import type { CatalogReader } from '#mesh/catalog/types.ts'

/** The labels of a node's spec. */
export type NodeLabels = Readonly<Record<string, string>>

/** The kind of the catalog objects. The id is a host name in lower case, and the body `{ Labels }`. */
export const nodePresetKind = 'node-preset'

/** Returns the labels that a node with this host name gets when it joins. */
export function presetLabelsOf(catalog: CatalogReader, hostname: string): NodeLabels | undefined {
  const body = catalog.get(nodePresetKind, hostname.toLowerCase())?.body
  return (body as { readonly Labels: NodeLabels } | undefined)?.Labels
}
