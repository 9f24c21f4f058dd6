// The part of a cluster's state that decides access, as it is or as a change would make it.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { nameClaim, toJson } from '../catalog-object.ts'
import { recordOfContainer, servedEdgeOf } from '../cluster/edge-containers.ts'
import type { NetworkIsolation, PortConfig, ServiceSpec } from '../docker.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import type { EdgeContainerRecord } from '../edge/container-record.ts'
import type { EdgeContainer } from '../edge/declarations.ts'
import { networkView } from '../network.ts'
import type { ClusterView } from '../observed.ts'
import { serviceByName, servicesOf, serviceView, servingOf, type ServiceView } from '../service.ts'

/** A network of the cluster, with the field names of Docker's API. */
export interface AccessNetwork {
  readonly Id: string
  readonly Name: string
  readonly Driver: string
  readonly Attachable: boolean
  readonly Isolation?: NetworkIsolation | undefined
}

/** The input of `listWays`. */
export interface AccessState {
  readonly services: readonly ServiceView[]
  readonly networks: readonly AccessNetwork[]
  /** Null while the edge is disabled. */
  readonly edge: CompiledEdge | null
  readonly recordOf?: (container: EdgeContainer) => EdgeContainerRecord | undefined
}

/** Returns the state that is in effect. It needs the catalog of a manager. */
export const accessStateOf = (view: ClusterView): AccessState => ({
  services: servicesOf(view.catalog).map(servingOf),
  networks: view.catalog
    .list('network')
    .map(networkView)
    .map(({ id, name, body, isAttachable }) => ({
      Id: id,
      Name: name,
      Driver: body.Spec.Driver ?? 'overlay',
      Attachable: isAttachable,
      Isolation: body.Isolation,
    })),
  edge: servedEdgeOf(view),
  recordOf: (container) => recordOfContainer(view, container),
})

/** Returns `services` with the `changed` services added, each in place of the service with its name. */
export const withServices = (
  services: readonly ServiceView[],
  changed: readonly ServiceView[],
): ServiceView[] => [...new Map([...services, ...changed].map((it) => [it.name, it])).values()]

/**
 * Returns the service that a spec would become, as far as access depends on it. A new port that the
 * cluster will choose has the number 0.
 */
export function plannedService(catalog: CatalogReader, spec: ServiceSpec): ServiceView {
  const stored = serviceByName(catalog, spec.Name)
  const Networks = (spec.TaskTemplate.Networks ?? []).map((attachment) => ({
    ...attachment,
    Target: catalog.holder(nameClaim('network', attachment.Target))?.id ?? attachment.Target,
  }))
  const Ports = (spec.EndpointSpec?.Ports ?? []).map((port) => ({
    ...port,
    PublishedPort: port.PublishedPort || chosenPortOf(stored, port),
  }))

  const Spec = { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } }
  const body = { Spec, Endpoint: { Ports }, SpecVersion: { Index: 0 } }
  const id = stored?.id ?? `planned/${spec.Name}`
  const object = { kind: 'service', id, claims: [], version: 0, createdAtMs: 0, updatedAtMs: 0 }
  return serviceView({ ...object, body: toJson(body) })
}

/** Returns the port that the cluster has chosen earlier for a port without a number, or 0. */
function chosenPortOf(stored: ServiceView | undefined, wanted: PortConfig): number {
  const fixed = stored?.body.Spec.EndpointSpec?.Ports?.map((it) => it.PublishedPort)
  const chosen = stored?.ports.find(
    ({ targetPort, protocol, publishedPort }) =>
      targetPort === wanted.TargetPort &&
      protocol === (wanted.Protocol || 'tcp') &&
      !fixed?.includes(publishedPort),
  )
  return wanted.PublishMode === 'host' ? 0 : (chosen?.publishedPort ?? 0)
}
