// Finds the ports of `mesh.http` on which any neighbour could pass as the edge.
import type { Cause } from '#mesh/base/mesh-error.ts'
import { internalPortsOf } from '../cluster/internal-ports.ts'
import { allowLabel } from '../labels/allow-label.ts'
import { httpLabel } from '../labels/http-label.ts'
import type { ServiceView } from '../service.ts'
import { describeGuards, type AccessWay } from './way.ts'

/** Whether a service has `mesh.http`, and does not name its callers. */
export const hasUnnamedCallers = (service: ServiceView): boolean =>
  internalPortsOf(service).length > 0 && !(allowLabel in service.labels)

/**
 * Returns how unnamed callers get past a guarded route of a service, or null. Their requests come
 * from the edge's address, from which an application believes a header such as `Remote-User`.
 */
export function findInternalBypass(
  service: ServiceView,
  ways: readonly AccessWay[],
): Required<Cause> | null {
  if (!hasUnnamedCallers(service)) return null
  const ports = internalPortsOf(service).map(({ port }) => `${port}/tcp`)
  const way = ways.find(
    ({ route, target, port, guards }) =>
      route && target.name === service.name && ports.includes(port) && guards.length > 0,
  )
  if (way === undefined) return null
  return {
    why: `with ${httpLabel}, its neighbours reach port ${way.port} from the edge's address, without the ${describeGuards(way.guards)} of ${way.address}`,
    hint: `name the callers that you trust with ${allowLabel}`,
  }
}
