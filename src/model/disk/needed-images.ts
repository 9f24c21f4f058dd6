// The images that a node keeps, however full its disk is. A worker gets hashes of the services' images, and
// no names. A collision keeps an image longer.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, typedBody } from '../catalog-object.ts'
import { imageKey } from '../formats/image-reference.ts'
import { imageKeysOf } from '../service.ts'
import { tasksOfNode } from '../task.ts'

const keysOfServices = memoize((services: readonly StoredObject[]) =>
  services.flatMap((service) => imageKeysOf(typedBody('service', service))),
)

/**
 * Returns the keys of the images that `node` needs. The images of all services count, because a
 * service without a task there, such as a stopped service or a scheduled job, may get a task at any
 * time.
 */
export function neededImageKeys(catalog: CatalogReader, node: NodeId): ReadonlySet<number> {
  const live = tasksOfNode(catalog, node).filter(({ hasEnded }) => !hasEnded)
  const ofTasks = live.map(({ spec }) => imageKey(spec.image))
  return new Set([...keysOfServices(catalog.list('service')), ...ofTasks])
}
