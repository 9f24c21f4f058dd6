import { accessStateOf, withServices } from '#model/access/access-state.ts'
import { findInternalBypass, portsWithUnnamedCallers } from '#model/access/internal-bypass.ts'
import { listWays } from '#model/access/list-ways.ts'
import { plannedEdgeOf } from '#model/cluster/edge-containers.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { httpLabel } from '#model/labels/http-label.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import { badRequest } from '../server/api-error.ts'
import { requireVersion } from '../server/version-guards.ts'

/**
 * Checks `mesh.http` of a service that is about to be stored. The routes of a disabled edge count too.
 *
 * @throws ApiError 409 if a node would ignore the label, and 400 if it leads past a route's guard.
 */
export function checkHttpLabel(view: ClusterView, service: ServiceView): void {
  if (!(httpLabel in service.labels)) return
  if (serviceById(view.catalog, service.id)?.labels[httpLabel] === undefined) {
    requireVersion(view.catalog, `the label ${httpLabel}`, { version: '0.9' })
  }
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
