// Labels that are prepared for a node before it joins. `meshctl swarm import` writes them.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'

/** The labels of a node's spec. */
export type NodeLabels = Readonly<Record<string, string>>

/**
 * The catalog kind of the labels that are prepared for a node before it joins. The id is a host
 * name in lower case.
 */
export const nodePresetKind = 'node-preset'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [nodePresetKind]: { readonly Labels: NodeLabels }
  }
}

/** Returns the labels that a node with this host name gets when it joins. */
export function presetLabelsOf(catalog: CatalogReader, hostname: string): NodeLabels | undefined {
  return getBody(catalog, nodePresetKind, hostname.toLowerCase())?.Labels
}
