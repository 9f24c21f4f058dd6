// Finds the data of a lost cluster's volumes on nodes that have joined the new cluster with new ids.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { nodeById, nodesOf } from '../node.ts'
import { isPresent, presenceOf, type ClusterView } from '../observed.ts'
import { candidatesFor, type HomeCandidate } from './evidence.ts'
import { servicesOfVolume } from './users.ts'
import { adoptedVolume, updateVolume, volumesOf, type Volume } from './volume.ts'

/**
 * Returns the best candidate that has outlived the cluster with a volume's data, which is newer
 * than any backup.
 */
export function survivorOf(
  { catalog, observed }: ClusterView,
  id: string,
  body: Volume,
): HomeCandidate | undefined {
  const nodes = nodesOf(catalog).filter((node) => isPresent(presenceOf(observed, node.id)))
  const candidates = candidatesFor(observed, nodes, {
    id,
    body,
    users: servicesOfVolume(catalog, body),
  })
  return candidates.find(({ record }) => record.hasData)
}

/** Whether the home is not a node of this cluster. */
export const isHomeRemoved = (catalog: CatalogReader, { Home }: Volume): boolean =>
  Home !== null && nodeById(catalog, Home) === undefined

/**
 * Returns the changes that give each volume whose home was removed to a node that proves to have
 * its data.
 */
export function planSurvivors(view: ClusterView): Change[] {
  return volumesOf(view.catalog).flatMap((volume) => {
    const { id, body } = volume
    if (body.Transfer !== undefined || !isHomeRemoved(view.catalog, body)) return []
    const candidate = survivorOf(view, id, body)
    if (candidate?.kind !== 'valid') return []
    const adopted = adoptedVolume(volume, candidate.node.id, 'as-is')
    return updateVolume(volume, { ...adopted, Epoch: candidate.epoch + 1 })
  })
}
