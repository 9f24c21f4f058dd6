import { setImmediate } from 'node:timers/promises'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { edgeSettingsOf, storedEdgeServiceOf } from '#model/cluster/edge.ts'

/**
 * How many services are read between two turns of the event loop. The labels of one service take
 * about 0.1 ms.
 */
const servicesPerIteration = 100

/**
 * Fills the cache of the services' edge labels, and lets other work run in between. Reading them is
 * most of the first compilation, which would otherwise block the loop of a starting daemon.
 */
export async function readEdgeLabels(catalog: CatalogReader): Promise<void> {
  if (edgeSettingsOf(catalog) === null) return
  for (const [index, object] of catalog.list('service').entries()) {
    if (index > 0 && index % servicesPerIteration === 0) await setImmediate()
    storedEdgeServiceOf(object)
  }
}
