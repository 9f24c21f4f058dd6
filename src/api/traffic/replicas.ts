// The count of a service that sleeps or scales. The API shows the current one in its spec, because
// Docker's CLI waits for that many tasks. Clients write it back, and that must change nothing.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { inSwarmForm } from '#model/formats/swarm-spec-form.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { scaleLabel, trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import { withReplicas, type ServiceView } from '#model/service.ts'
import { modeView } from '#model/service-mode.ts'
import { hasJustWoken } from '#model/traffic/sleep.ts'
import {
  isAsleep,
  replicasOfSpec,
  trafficStateOf,
  type TrafficState,
} from '#model/traffic/state.ts'

/** Whether the current count of a service may differ from that of its stored spec. */
export const hasOwnCount = ({ mesh }: ServiceView): boolean =>
  !mesh.isStopped && (mesh.traffic.sleep ?? mesh.traffic.scale) !== null

/**
 * Returns the spec to show, with the current number of replicas if the service sleeps or scales.
 */
export function withCurrentCount(
  catalog: CatalogReader,
  service: ServiceView,
  spec: ServiceSpec,
): ServiceSpec {
  if (!hasOwnCount(service)) return spec
  return withReplicas(spec, replicasOfSpec(trafficStateOf(catalog, service.id), service)) ?? spec
}

/** Returns the spec to store for an update, and a warning if it asks for a count that is ignored. */
export function withStoredCount<Spec extends Omit<ServiceSpec, 'Name'>>(
  catalog: CatalogReader,
  before: ServiceView,
  spec: Spec,
  nowMs: number,
): { readonly spec: Spec; readonly warnings: readonly string[] } {
  const stored = before.body.Spec.Mode?.Replicated?.Replicas ?? 0
  const { sleep, scale } = before.mesh.traffic
  const asSubmitted = { spec, warnings: [] }
  if ((sleep ?? scale) === null || stored === 0 || modeView(spec.Mode).kind !== 'replicated') {
    return asSubmitted
  }
  const retained = { ...spec, Mode: { Replicated: { Replicas: stored } } }
  const state = trafficStateOf(catalog, before.id)
  const submitted = spec.Mode?.Replicated?.Replicas
  const { name } = before

  if (submitted === 0) {
    const isOnlyChange = jsonEqual(settingsOf(spec), settingsOf(before.body.Spec))
    const wasAsleep = !isOnlyChange && mayHaveReadZero(state, before, nowMs)
    if (!isAsleep(state, before) && !wasAsleep) return asSubmitted
    const warning = `the count 0 is ignored, because ${name} wakes for its next client; \`meshctl service stop ${name}\` stops it`
    return { spec: retained, warnings: isOnlyChange || wasAsleep ? [warning] : [] }
  }

  if (scale === null || trafficSettingsOf(spec.Labels ?? {}).scale === null) return asSubmitted
  const current = before.mesh.isStopped ? stored : replicasOfSpec(state, before)
  const warning = `the count ${submitted} is ignored, because ${scaleLabel} has chosen ${current}; change the range of that label instead`
  return {
    spec: retained,
    warnings: submitted === undefined || submitted === current ? [] : [warning],
  }
}

/**
 * Whether a client may have read a service that is now awake while it slept. A wake keeps the
 * version of a service, so a form or a saved plan may still have the 0 of its sleep.
 */
function mayHaveReadZero({ Sleep }: TrafficState, service: ServiceView, nowMs: number): boolean {
  if (Sleep?.IsAsleep !== false) return false
  return hasJustWoken(Sleep, nowMs) || (parseRfc3339(Sleep.At) ?? 0) > service.updatedAtMs
}

/** The parts of a spec that clients change, in the form in which they read them. */
function settingsOf(spec: Omit<ServiceSpec, 'Name'>): object {
  const { Labels, TaskTemplate, EndpointSpec } = inSwarmForm('service', { ...spec, Name: '' })
  const { PullOptions: _credentials, ...ContainerSpec } = TaskTemplate.ContainerSpec
  return { Labels, TaskTemplate: { ...TaskTemplate, ContainerSpec }, EndpointSpec }
}
