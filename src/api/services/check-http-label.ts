import { accessStateOf, withServices } from '#model/access/access-state.ts'
import { findInternalBypass, portsWithUnnamedCallers } from '#model/access/internal-bypass.ts'
import { listWays } from '#model/access/list-ways.ts'
import { plannedEdgeOf } from '#model/cluster/edge-containers.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { httpLabel } from '#model/labels/http-label.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { badRequest } from '../server/api-error.ts'

/**
 * Checks `mesh.http` of a service that is about to be stored. The routes of a disabled edge count too.
 *
 * @throws ApiError 400 if the label leads past a route's guard.
 */
export function checkHttpLabel(view: ClusterView, service: ServiceView): void {
  if (!(httpLabel in service.labels)) return
  if (portsWithUnnamedCallers(service).length === 0) return

  const edge = plannedEdgeOf(view, storedEdgeSettings(view.catalog), service)
  const state = accessStateOf(view)
  const services = withServices(state.services, [service])
  const ways = listWays({ ...state, services, edge }, ({ name }) => name === service.name)
  const bypass = findInternalBypass(service, ways)
  if (bypass !== null) {
    throw badRequest(`label ${httpLabel} would open a guarded port`, bypass.why, bypass.hint)
  }
}
