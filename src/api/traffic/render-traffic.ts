// Renders what was decided about a service from its traffic.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { hasTrafficLabel } from '#model/labels/traffic-labels.ts'
import type { ApiCanary, ApiTraffic } from '#model/responses/traffic.ts'
import type { ServiceView } from '#model/service.ts'
import { canaryOnTrial, isAsleep, trafficStateOf, type CanaryState } from '#model/traffic/state.ts'
import { describeCanary, stepOf } from '#model/traffic/canary.ts'
import { describeCoverage } from '#model/traffic/coverage.ts'
import { hasOwnCount } from './replicas.ts'

/**
 * Renders a service's canary, sleep and rebalancing state, with its decisions. Returns undefined
 * for a service that has neither a traffic label nor a decision.
 */
export function renderTraffic(
  catalog: CatalogReader,
  service: ServiceView,
): ApiTraffic | undefined {
  const state = trafficStateOf(catalog, service.id)
  const { Decisions = [], Rebalance } = state
  const { mode } = service
  if (!hasTrafficLabel(service.mesh.traffic) && Decisions.length === 0 && !Rebalance) {
    return undefined
  }
  const canary = canaryOnTrial(state, service)
  return {
    ...(canary && { Canary: renderCanary(catalog, canary, service) }),
    ...(hasOwnCount(service) && mode.kind === 'replicated' && { SpecReplicas: mode.replicas }),
    ...(isAsleep(state, service) && { IsAsleep: true }),
    ...(Rebalance?.IsRequested && { IsRebalancing: true }),
    Decisions,
  }
}

function renderCanary(
  catalog: CatalogReader,
  canary: CanaryState,
  service: ServiceView,
): ApiCanary {
  const { Version, Step, Percent, StartedAt, Hold } = canary
  const Coverage = describeCoverage(catalog, service)
  const durationMs = stepOf(canary, service)?.durationMs
  return {
    Version,
    Step: Step + 1,
    Steps: service.mesh.traffic.canary?.steps.length ?? 0,
    Percent,
    ...(StartedAt !== undefined && { StartedAt }),
    ...(Hold === undefined ? durationMs && { Seconds: durationMs / 1000 } : { Hold }),
    ...(Coverage !== null && { Coverage }),
    Message: describeCanary(canary, service),
  }
}
