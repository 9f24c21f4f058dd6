import type { NodeId } from '../../../mesh/base/ids.ts'
import type { CatalogReader, StoredObject } from '../../../mesh/catalog/types.ts'
import { toJson, typedBody } from '../catalog-object.ts'
import { projectOrders } from '../certificates/acme-order.ts'
import { certificateKind } from '../certificates/certificate.ts'
import { edgeKeysKind } from '../certificates/edge-keys.ts'
import { taskHostname } from '../container-template.ts'
import { isEdgeLabel } from './edge.ts'
import { dataById } from '../secrets/data-object.ts'
import { referencesOf } from '../secrets/data-reference.ts'
import { tasksOf, taskView } from '../task.ts'

/**
 * Returns the part of the catalog that a worker may see: its own node and tasks in full, and of
 * other objects only what routing and display need. This is an allow-list, so a new field or kind
 * stays hidden until it is added here.
 */
export function project(catalog: CatalogReader, worker: NodeId): StoredObject[] {
  return [
    ...catalog.list('cluster').map(reduceCluster),
    ...catalog.list('node').map((object) => reduceNode(object, worker)),
    ...catalog.list('edge').map(reduceEdge),
    ...catalog.list('network'),
    ...catalog.list('service').map(reduceService),
    ...catalog.list('task').flatMap((object) => reduceTask(object, worker, catalog)),
    ...dataOfTasks(catalog, worker),
    ...catalog.list(certificateKind),
    ...catalog.list(edgeKeysKind),
    ...projectOrders(catalog),
  ]
}

/** A worker holds a secret or config only while it runs, or is about to run, a task with it. */
function dataOfTasks(catalog: CatalogReader, worker: NodeId): StoredObject[] {
  const live = tasksOf(catalog).filter(
    (task) => task.node === worker && task.isRunnable && !task.hasEnded,
  )
  const references = live.flatMap(({ spec }) => referencesOf(spec.settings))
  const versions = new Set(references.flatMap(({ kind, id }) => dataById(catalog, kind, id) ?? []))
  return [...versions].map(({ object, body: { Spec } }) => {
    const { Name, Data, Templating } = Spec
    return withBody(object, { Spec: { Name, Data, Templating } })
  })
}

function reduceCluster(object: StoredObject): StoredObject {
  const cluster = typedBody('cluster', object)
  const { CreatedAt, CaCertificatePem, CaIntermediatePem, CaRotation } = cluster
  const { GossipKeys } = cluster.Secrets
  return withBody(object, {
    CreatedAt,
    CaCertificatePem,
    GossipKeys,
    ...(CaIntermediatePem !== undefined && { CaIntermediatePem }),
    ...(CaRotation !== undefined && { CaRotation }),
  })
}

/** Only the leader speaks ACME. */
function reduceEdge(object: StoredObject): StoredObject {
  const { Acme: _, ...settings } = typedBody('edge', object)
  return withBody(object, settings)
}

function reduceNode(object: StoredObject, worker: NodeId): StoredObject {
  if (object.id === worker) return object
  const { Spec, Description, Status, ManagerStatus, Mesh } = typedBody('node', object)
  const { Hostname, Platform, Runtime } = Description
  return withBody(object, {
    Spec: { Name: Spec.Name, Role: Spec.Role, Availability: Spec.Availability },
    Description: { Hostname, Platform, Runtime },
    Status: { State: Status.State, Addr: Status.Addr },
    ManagerStatus,
    Mesh,
  })
}

function reduceService(object: StoredObject): StoredObject {
  const { Spec, Endpoint, SpecVersion } = typedBody('service', object)
  const labels = Object.entries(Spec.Labels ?? {}).filter(
    ([name]) => name.startsWith('mesh.') || isEdgeLabel(name),
  )
  const { Networks } = Spec.TaskTemplate
  const { Ports, VirtualIPs } = Endpoint
  return withBody(object, {
    Spec: {
      Name: Spec.Name,
      Labels: Object.fromEntries(labels),
      Mode: Spec.Mode,
      ...(Networks !== undefined && { TaskTemplate: { ContainerSpec: { Image: '' }, Networks } }),
    },
    Endpoint: {
      Ports,
      ...(Networks !== undefined && { Spec: { Mode: Endpoint.Spec?.Mode } }),
      ...(VirtualIPs !== undefined && { VirtualIPs }),
    },
    SpecVersion,
  })
}

/** An unassigned task is omitted, because no connection can be routed to it. */
function reduceTask(object: StoredObject, worker: NodeId, catalog: CatalogReader): StoredObject[] {
  const task = typedBody('task', object)
  if (task.NodeID === undefined) return []
  if (task.NodeID === worker) return [object]
  const { ServiceID, Slot, NodeID, DesiredState, Generation, IngressPorts, RoutePorts } = task
  const Status = { State: task.Status.State }
  const placement = { ServiceID, Slot, NodeID, DesiredState, Generation, Status }
  const ports = { ...(IngressPorts && { IngressPorts }), ...(RoutePorts && { RoutePorts }) }
  return [withBody(object, { ...placement, ...ports, ...networkFields(object, catalog) })]
}

/** What DNS needs of a task on an overlay network. Its hostname is expanded here. */
function networkFields(object: StoredObject, catalog: CatalogReader): object {
  const { Addresses, ServiceName, JobIteration, Status } = typedBody('task', object)
  if (Addresses === undefined) return {}
  const Hostname = taskHostname(catalog, taskView(object))
  const ContainerID = Status.ContainerStatus?.ContainerID
  return {
    Addresses,
    ServiceName,
    ...(JobIteration !== undefined && { JobIteration }),
    Status: { State: Status.State, ...(ContainerID && { ContainerStatus: { ContainerID } }) },
    ...(Hostname !== null && { Spec: { ContainerSpec: { Image: '', Hostname } } }),
  }
}

const withBody = (object: StoredObject, body: object): StoredObject => ({
  ...object,
  body: toJson(body),
})
