// Finds the ports of `mesh.http` on which any neighbour could impersonate the edge.
import type { Cause } from '#mesh/base/mesh-error.ts'
import { internalPortsOf } from '../cluster/internal-ports.ts'
import { callersLabel } from '../labels/callers-label.ts'
import { httpLabel } from '../labels/http-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import type { ServiceView } from '../service.ts'
import { describeGuards, type AccessWay } from './way.ts'

/** Lists the ports of `mesh.http`, as `80/tcp`, that `mesh.callers` does not limit to named callers. */
export const portsWithUnnamedCallers = (service: ServiceView): string[] =>
  internalPortsOf(service).flatMap((port) => {
    const callers = readLabel(service.labels, callersLabel)
    const isOpen = callers?.some((it) => it.name === '*' && (it.port ?? port) === port) ?? true
    return isOpen ? `${port}/tcp` : []
  })

/**
 * Returns how unnamed callers get past a guarded route of a service, or null. Their requests come
 * from the edge's address, from which an application believes a header such as `Remote-User`.
 */
export function findInternalBypass(
  service: ServiceView,
  ways: readonly AccessWay[],
): Required<Cause> | null {
  const ports = portsWithUnnamedCallers(service)
  if (ports.length === 0) return null
  const way = ways.find(
    ({ route, destination, port, guards }) =>
      route && destination.name === service.name && ports.includes(port) && guards.length > 0,
  )
  if (way === undefined) return null
  return {
    why: `with ${httpLabel}, other containers on its networks reach port ${way.port} from the edge's address, without the ${describeGuards(way.guards)} of ${way.address}`,
    hint: `name the callers that you trust with ${callersLabel}, without * for that port`,
  }
}
