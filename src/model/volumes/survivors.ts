// Finds the data of a lost cluster's volumes on nodes that have joined the new cluster with new ids.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nodeById, nodesOf } from '../node.ts'
import { isPresent, presenceOf, type ClusterView } from '../observed.ts'
import { adoptedVolume, updateVolume, volumesOf, type Volume } from './volume.ts'

/** The node that has outlived the cluster with a volume's valid copy, which is newer than any backup. */
export function survivorOf(
  { catalog, observed }: ClusterView,
  id: string,
  { Name, Epoch }: Volume,
): NodeId | undefined {
  const copies = nodesOf(catalog).flatMap((node) => {
    const { marker, hasData } = observed.volumes.get(node.id)?.get(Name) ?? {}
    const isValid = marker?.id === id && marker.epoch >= Epoch && hasData
    return isValid && isPresent(presenceOf(observed, node.id)) ? { node, marker } : []
  })
  return copies.toSorted((a, b) => b.marker.epoch - a.marker.epoch)[0]?.node.id
}

/** Whether the home is not a node of this cluster. */
export const isHomeRemoved = (catalog: CatalogReader, { Home }: Volume): boolean =>
  Home !== null && nodeById(catalog, Home) === undefined

/** Makes each node with a surviving copy the home again. */
export function planSurvivors(view: ClusterView): Change[] {
  return volumesOf(view.catalog).flatMap((volume) => {
    const node =
      volume.body.Transfer === undefined &&
      isHomeRemoved(view.catalog, volume.body) &&
      survivorOf(view, volume.id, volume.body)
    if (!node) return []
    const found = view.observed.volumes.get(node)?.get(volume.name)?.marker?.epoch ?? volume.epoch
    return updateVolume(volume, { ...adoptedVolume(volume, node, 'as-is'), Epoch: found + 1 })
  })
}
