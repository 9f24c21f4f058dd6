import type { NodeId } from '#mesh/base/ids.ts'
import type { Viewer } from '#mesh/catalog/policy.ts'
import type { CatalogReader, ObjectKind, ObjectRef, StoredObject } from '#mesh/catalog/types.ts'
import { toJson, typedBody } from '../catalog-object.ts'
import { orderKind, projectOrder } from '../certificates/acme-order.ts'
import { certificateKind } from '../certificates/certificate.ts'
import { edgeKeysKind } from '../certificates/edge-keys.ts'
import { taskHostname } from '../container-template.ts'
import { isEdgeLabel } from './edge.ts'
import { dataKinds, type DataObject } from '../secrets/data-object.ts'
import { referencesOf } from '../secrets/data-reference.ts'
import { taskView } from '../task.ts'

type Reducer = (object: StoredObject, viewer: Viewer) => StoredObject | undefined

const inFull: Reducer = (object) => object

/** This is an allow-list, so a new field or kind stays hidden until it is added here. */
const reducers: ReadonlyMap<ObjectKind, Reducer> = new Map<ObjectKind, Reducer>([
  ['cluster', reduceCluster],
  ['node', reduceNode],
  ['edge', reduceEdge],
  ['network', inFull],
  ['service', reduceService],
  ['task', reduceTask],
  ...dataKinds.map((kind) => [kind, reduceData] as const),
  [certificateKind, inFull],
  [edgeKeysKind, inFull],
  [orderKind, projectOrder],
])

/**
 * Returns the part of the catalog that a worker may see: its own node and tasks in full, and of
 * other objects only what routing and display need.
 */
export function project(catalog: CatalogReader, worker: NodeId): StoredObject[] {
  const grants = catalog.list('task').flatMap((task) => grantsOf(task, worker))
  const granted = new Set(grants.map(({ kind, id }) => catalog.get(kind, id)))
  return [...reducers.keys()]
    .flatMap((kind) => catalog.list(kind))
    .flatMap(
      (object) => projectObject(object, { catalog, worker, isGranted: granted.has(object) }) ?? [],
    )
}

/** Returns one object of a worker's projection, or undefined if the worker may not see it. */
export const projectObject = (object: StoredObject, viewer: Viewer): StoredObject | undefined =>
  reducers.get(object.kind)?.(object, viewer)

/** A worker holds a secret or config only while it runs, or is about to run, a task with it. */
export function grantsOf(object: StoredObject, worker: NodeId): readonly ObjectRef[] {
  if (object.kind !== 'task' || typedBody('task', object).NodeID !== worker) return []
  const { isRunnable, hasEnded, spec } = taskView(object)
  return isRunnable && !hasEnded ? referencesOf(spec.settings) : []
}

function reduceData(object: StoredObject, { isGranted }: Viewer): StoredObject | undefined {
  if (!isGranted) return undefined
  const { Name, Data, Templating } = (object.body as unknown as DataObject).Spec
  return withBody(object, { Spec: { Name, Data, Templating } })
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

function reduceNode(object: StoredObject, { worker }: Viewer): StoredObject {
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
function reduceTask(object: StoredObject, { worker, catalog }: Viewer): StoredObject | undefined {
  const task = typedBody('task', object)
  if (task.NodeID === undefined) return undefined
  if (task.NodeID === worker) return object
  const { ServiceID, Slot, NodeID, DesiredState, Generation, IngressPorts, RoutePorts } = task
  const Status = { State: task.Status.State }
  const placement = { ServiceID, Slot, NodeID, DesiredState, Generation, Status }
  const ports = { ...(IngressPorts && { IngressPorts }), ...(RoutePorts && { RoutePorts }) }
  return withBody(object, { ...placement, ...ports, ...networkFields(object, catalog) })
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
