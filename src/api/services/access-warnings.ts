import { accessStateOf, withServices } from '#model/access/access-state.ts'
import { bypassWarnings, findBypasses } from '#model/access/bypasses.ts'
import { listWays } from '#model/access/list-ways.ts'
import { firstWarnings } from '#model/access/risk.ts'
import { checkRoutes } from '#model/access/check/route-risks.ts'
import { scopeOfBypasses } from '#model/access/scope.ts'
import type { AccessDestination } from '#model/access/way.ts'
import { plannedEdgeOf, servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { edgeServiceOf } from '#model/cluster/edge.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import type { EdgeService } from '#model/edge/declarations.ts'
import { isNamedByUrl } from '#model/edge/name-warnings.ts'
import type { ClusterView } from '#model/observed.ts'
import { servingById, type ServiceView } from '#model/service.ts'

/**
 * Returns the warnings about a service that is about to be stored: the risks for which `meshctl`
 * would stop, the open paths under guarded sites, and the unguarded ways to guarded tasks.
 */
export function accessWarnings(view: ClusterView, service: ServiceView): string[] {
  const before = servedEdgeOf(view)
  if (before === null) return []
  const { hasTraefikLabels } = edgeServiceOf(service)
  const stored = servingById(view.catalog, service.id) ?? service
  if (![stored, service].some((it) => concernsEdge(before, edgeServiceOf(it)))) return []

  const edge = plannedEdgeOf(view, before.settings, service)
  const { risks, warnings } = checkRoutes({ before, after: edge, changed: new Set([service.name]) })
  const mayHaveGuards = hasTraefikLabels || edge.routers.some(({ isGuarded }) => isGuarded)
  return [
    ...firstWarnings(risks.map(({ text }) => text)),
    ...firstWarnings(warnings),
    ...(mayHaveGuards ? bypassWarningsOf(view, edge, service) : []),
  ]
}

/** Whether a service may have routes, or be the server of a route or a login. Others need no compilation. */
const concernsEdge = (edge: CompiledEdge, service: EdgeService): boolean =>
  service.hasTraefikLabels ||
  service.mesh.routers.length > 0 ||
  (service.isEnabled ?? edge.settings.ExposedByDefault) ||
  isNamedByUrl(edge, service)

/** Warns of the bypasses to a service, and to the services whose tasks its routers borrow. */
function bypassWarningsOf(view: ClusterView, edge: CompiledEdge, service: ServiceView): string[] {
  const members = edge.routers
    .filter((linked) => linked.service.id === service.id)
    .map(({ backend }) => backend?.members ?? [])
    .filter((all) => all.every(({ serviceId }) => serviceId !== service.id))
    .flat()
  const names = new Set([service.name, ...members.map(({ serviceName }) => serviceName)])
  const isOwn = ({ name }: AccessDestination): boolean => names.has(name)

  const state = accessStateOf(view)
  const services = withServices(state.services, [service])
  const ways = listWays({ ...state, services, edge }, scopeOfBypasses(edge, names))
  return bypassWarnings(findBypasses(ways, edge).filter(({ destination }) => isOwn(destination)))
}
