import { accessStateOf, withServices } from '#model/access/access-state.ts'
import { bypassWarnings, findBypasses } from '#model/access/bypasses.ts'
import { listWays } from '#model/access/list-ways.ts'
import type { AccessTarget } from '#model/access/way.ts'
import { plannedEdgeOf } from '#model/cluster/edge-containers.ts'
import { edgeServiceOf, edgeSettingsOf } from '#model/cluster/edge.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'

/** Returns the warnings about the unguarded ways to a service that is about to be stored. */
export function accessWarnings(view: ClusterView, service: ServiceView): string[] {
  const settings = edgeSettingsOf(view.catalog)
  if (settings === null) return []
  const { mesh, hasTraefikLabels, isOnHostNetwork, stack } = edgeServiceOf(service)
  const mayBeRoutedByFile = settings.Dynamic && (service.ports.length > 0 || isOnHostNetwork)
  if (!hasTraefikLabels && mesh.routers.length === 0 && !mayBeRoutedByFile) return []

  const edge = plannedEdgeOf(view, settings, service)
  const hasGuards = edge.routers.some(({ isGuarded }) => isGuarded)
  if (!hasGuards && !hasTraefikLabels) return []

  const state = accessStateOf(view)
  const services = withServices(state.services, [service])
  const isOwn = ({ name }: AccessTarget): boolean => name === service.name
  const ways = listWays({ ...state, services, edge }, (it) =>
    stack ? it.stack === stack : isOwn(it),
  )
  return bypassWarnings(findBypasses(ways, edge).filter(({ target }) => isOwn(target)))
}
