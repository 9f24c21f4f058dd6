// Tells the operator what a canary changes, and which of that waits for its promotion.
import { hasCurrentContainer } from '#manager/orchestrator/task-dirty.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import { edgeSettingsOf, routePortsOf } from '#model/cluster/edge.ts'
import { listOf } from '#model/formats/words.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isTraefikLabel } from '#model/edge/read/traefik/labels.ts'
import type { ApiTrafficStatus } from '#model/responses/traffic.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import type { DataKind } from '#model/secrets/data-object.ts'
import { referencesOf } from '#model/secrets/data-reference.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { describeSpecChange, specChanges } from '#model/spec-changes.ts'
import { deferredChangesOf } from '#model/traffic/stable-version.ts'
import { portKey } from '#model/task-ports.ts'

/** Lists the differences between the two versions of a canary. It shows no value that may be secret. */
export function renderChanges(
  catalog: CatalogReader,
  service: ServiceView,
): Pick<ApiTrafficStatus, 'Changes' | 'Deferred'> {
  if (service.stable === null) return {}
  const before = withNetworkNames(catalog, service.stable.body.Spec)
  const changes = specChanges(before, withNetworkNames(catalog, service.body.Spec))
  const Changes = changes.length > 0 ? changes.map(describeSpecChange) : ['the update was forced']
  const Deferred = describeDeferred(catalog, service)
  return { Changes, ...(Deferred !== null && { Deferred }) }
}

function withNetworkNames(catalog: CatalogReader, spec: ServiceSpec): ServiceSpec {
  const Networks = (spec.TaskTemplate.Networks ?? []).map((one) => ({
    ...one,
    Target: getBody(catalog, 'network', one.Target)?.Spec.Name ?? one.Target,
  }))
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } }
}

/**
 * Whether a label is a Traefik label while the edge is disabled. It is then meant for a proxy that
 * reads it from the API.
 */
const isReadByOthers = (catalog: CatalogReader, label: string): boolean =>
  isTraefikLabel(label) && edgeSettingsOf(catalog) === null

const named = (noun: string, names: readonly string[]): string =>
  `${noun}${names.length > 1 ? 's' : ''} ${listOf(names)}`

function describeDeferred(catalog: CatalogReader, service: ServiceView): string | null {
  const { openedPorts, closedPorts, replicas, hasEndpointMode, ...rest } =
    deferredChangesOf(service)
  const labels = rest.labels.filter((label) => !isReadByOthers(catalog, label))
  const parts = [
    openedPorts.length > 0 && `the opening of ${named('port', openedPorts)}`,
    closedPorts.length > 0 && `the closing of ${named('port', closedPorts)}`,
    labels.length > 0 && `the change of ${named('the label', labels)}`,
    replicas !== null && `the change from ${replicas[0]} to ${replicas[1]} replicas`,
    hasEndpointMode && 'the change of the endpoint mode',
  ].filter((part) => part !== false)
  return parts.length === 0 ? null : parts.join('; ')
}

/** Returns the warnings for a write that begins, continues or skips a canary. */
export function stableVersionWarnings(catalog: CatalogReader, service: ServiceView): string[] {
  const { stable, name } = service
  if (skipsCanary(catalog, service)) {
    return [`this update of ${name} has no canary and is not judged, because no old task runs`]
  }
  if (stable === null || service.body.Stable?.IsSuperseded === true) return []
  const deferred = describeDeferred(catalog, service)
  const foreign = deferredChangesOf(service).labels.filter((it) => isReadByOthers(catalog, it))
  const current = referencesOf(service.template.settings)
  const rotated = referencesOf(stable.template.settings).filter((old) =>
    current.some((one) => one.kind === old.kind && one.name === old.name && one.id !== old.id),
  )
  const unserved = unservedPortsOf(catalog, service, stable)
  const obstacle = findRollbackObstacle(catalog, stable.body.Spec)

  return [
    deferred === null
      ? []
      : `this waits for the promotion of the canary of ${name}, because it cannot have two versions: ${deferred}`,
    foreign.length === 0
      ? []
      : `a Traefik of your own sees the change of ${named('the label', foreign)} at once, and applies it to both versions`,
    unserved.length === 0
      ? []
      : `the canary gets none of the traffic of ${named('port', unserved)}, because it has neither that published port nor its target port`,
    [...new Set(rotated.map((data) => keptDataWarning(service, data)))],
    obstacle === null ? [] : `the canary of ${name} cannot be rolled back: ${obstacle}`,
  ].flat()
}

/** Whether a write brings containers that no task has yet, and they get all traffic at once. */
function skipsCanary(catalog: CatalogReader, service: ServiceView): boolean {
  const { id, mesh, stable, body, updateStatus } = service
  const before = serviceById(catalog, id)
  if (mesh.traffic.canary === null || stable !== null || before === undefined) return false
  if (updateStatus?.State === 'rollback_started') return false
  return (
    !isSameContainer(before.body.Spec.TaskTemplate, body.Spec.TaskTemplate) &&
    !tasksOfService(catalog, id).some(
      (task) => task.isRunnable && hasCurrentContainer(task, service),
    )
  )
}

/** Lists the ports of the stable version that lead to no port of the new one, while it publishes others. */
function unservedPortsOf(
  catalog: CatalogReader,
  service: ServiceView,
  stable: ServiceView,
): string[] {
  const { openedPorts, closedPorts } = deferredChangesOf(service)
  if (openedPorts.length === 0) return []
  const targets = new Set([
    ...service.ports.map(({ targetPort }) => targetPort),
    ...routePortsOf(catalog, service).map(({ TargetPort }) => TargetPort),
  ])
  return stable.ports
    .filter(({ targetPort }) => !targets.has(targetPort))
    .map(({ protocol, publishedPort }) => portKey(protocol, publishedPort))
    .filter((port) => closedPorts.includes(port))
}

/**
 * Returns the warning that the stable tasks of a canary keep the old content of a rotated secret or
 * config.
 */
export const keptDataWarning = (
  { name }: ServiceView,
  data: { readonly kind: DataKind; readonly name: string },
): string =>
  `the stable tasks of ${name} keep the old content of the ${data.kind} ${data.name} until the promotion of its canary, and a rollback returns to it; \`meshctl service promote --full ${name}\` replaces them now`
