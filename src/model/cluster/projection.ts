// What a worker receives of the kinds that it does not get in full. `kinds.ts` assigns the functions.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Viewer } from '#mesh/catalog/policy.ts'
import type { CatalogReader, ObjectRef, StoredObject } from '#mesh/catalog/types.ts'
import { toJson, typedBody } from '../catalog-object.ts'
import { taskHostname } from '../container-template.ts'
import { dependsOnLabel } from '../dependencies.ts'
import { labelsNamedBy } from '../edge/read/traefik/default-rule.ts'
import { formerHostsLabel } from './swarm-import.ts'
import { isNetworkLabel } from './edge-network.ts'
import { servesEdge } from './edge-nodes.ts'
import { edgeSettingsOf, isEdgeLabel, routedOf } from './edge.ts'
import { constrainedAddressesOf, isSelectedFor } from './floating-address.ts'
import { siteOf } from './sites.ts'
import { nodeById, nodeView } from '../node.ts'
import { dataView, shippedPathLabel } from '../secrets/data-object.ts'
import { referencesOf } from '../secrets/data-reference.ts'
import { namespaceLabel } from '../docker.ts'
import {
  acceptedWritersLabel,
  deployLabel,
  imageKeysOf,
  networksOfVersions,
  serviceView,
  servingOf,
} from '../service.ts'
import { taskView } from '../task.ts'
import { imageRefOf, type PushedImageRef } from '../formats/image-reference.ts'

/** The labels of a service that its node needs, to decide whether a task waits for another writer. */
const writerLabels: readonly string[] = [acceptedWritersLabel, formerHostsLabel]

/**
 * Lists the secrets, configs and images that an object entitles a worker to receive. A worker holds
 * them only while it runs, or is about to run, a task with them.
 */
export const grantsOf = (object: StoredObject, worker: NodeId): readonly ObjectRef[] => [
  ...dataGrantsOf(object, worker),
  ...imageGrantsOf(object, worker),
]

function dataGrantsOf(object: StoredObject, worker: NodeId): readonly ObjectRef[] {
  if (object.kind !== 'task' || typedBody('task', object).NodeID !== worker) return []
  const { isRunnable, hasEnded, spec } = taskView(object)
  return isRunnable && !hasEnded ? referencesOf(spec.settings) : []
}

/**
 * The images that a task or a volume lets a worker pull: that of a task which it is to run, and those
 * of the services that move to it with a volume.
 */
export function imageGrantsOf(object: StoredObject, worker: NodeId): PushedImageRef[] {
  if (object.kind === 'volume') {
    const { Transfer } = typedBody('volume', object)
    return Transfer?.To === worker
      ? (Transfer.Images ?? []).map(({ Image }) => imageRefOf(Image))
      : []
  }
  if (object.kind !== 'task' || typedBody('task', object).NodeID !== worker) return []
  const { isRunnable, hasEnded, spec } = taskView(object)
  return isRunnable && !hasEnded ? [imageRefOf(spec.image)] : []
}

/**
 * Lists the service labels that the edge reads only because its default rule or its service
 * constraints name them.
 */
function extraLabelsOf(catalog: CatalogReader): string[] {
  const { DefaultRule, ServiceConstraints } = edgeSettingsOf(catalog) ?? {}
  return [...labelsNamedBy(DefaultRule), ...labelsNamedBy(ServiceConstraints)]
}

/**
 * Returns a key that changes whenever a worker's whole projection must be recomputed. It covers
 * what the reducers read beyond their own object: the nodes of the edge and of addresses, and the
 * worker's labels.
 */
export const scopeOf = (catalog: CatalogReader, worker: NodeId): string =>
  JSON.stringify([
    servesEdge(catalog, worker),
    edgeSettingsOf(catalog)?.Constraints ?? [],
    extraLabelsOf(catalog),
    constrainedAddressesOf(catalog).map(({ Address, Constraints }) => [Address, Constraints]),
    nodeById(catalog, worker)?.labels,
  ])

/** Passes an object with the edge's keys to a worker only if the worker serves the edge. */
export const reduceEdgeKey = (object: StoredObject, viewer: Viewer): StoredObject | undefined =>
  servesEdge(viewer.catalog, viewer.worker) ? object : undefined

/**
 * Returns what a worker receives of a secret or config: its name, data and templating, and only
 * while a task grants it; see `grantsOf`.
 */
export function reduceData(object: StoredObject, { isGranted }: Viewer): StoredObject | undefined {
  if (!isGranted) return undefined
  const { Name, Data, Templating, Labels } = dataView(object).body.Spec
  const shipped = Labels?.[shippedPathLabel] !== undefined && { Labels: { [shippedPathLabel]: '' } }
  return withBody(object, { Spec: { Name, Data, Templating, ...shipped } })
}

/** Passes a pushed image to a worker only while a task or a volume grants it; see `grantsOf`. */
export const reduceImage = (object: StoredObject, viewer: Viewer): StoredObject | undefined =>
  viewer.isGranted ? object : undefined

/** Passes the password of a backup folder only to the workers that it is granted to. */
export const reduceAccess = (object: StoredObject, { worker }: Viewer): StoredObject | undefined =>
  typedBody('backup-access', object).Nodes.includes(worker) ? object : undefined

/**
 * Passes a backup repository to a worker only while the worker has a run or a restore to perform on
 * it.
 */
export function reduceRepository(object: StoredObject, viewer: Viewer): StoredObject | undefined {
  const { Run, ImageSets: _sets, ...repository } = typedBody('backup-repository', object)
  if ((Run ?? repository.Restore)?.Node !== viewer.worker) return undefined
  if (Run === undefined) return withBody(object, repository)
  // The images are also those of services on other nodes.
  const { Images: _images, ...run } = Run
  return withBody(object, { ...repository, Run: run })
}

/**
 * Returns what a worker receives of a volume. Only the destination of a transfer gets the
 * credentials for its images.
 */
export function reduceVolume(object: StoredObject, { worker }: Viewer): StoredObject {
  const volume = typedBody('volume', object)
  if (volume.Transfer === undefined || volume.Transfer.To === worker) return object
  const { Images: _, ...Transfer } = volume.Transfer
  return withBody(object, { ...volume, Transfer })
}

/**
 * Returns what a worker receives of a service's traffic state: what routing needs, without the
 * history.
 */
export function reduceTraffic(object: StoredObject): StoredObject {
  const { Decisions: _decisions, Counts: _counts, ...state } = typedBody('traffic', object)
  return withBody(object, state)
}

/**
 * Returns what a worker receives of the cluster object. It omits the CA key, the join secrets and
 * the unlock key.
 */
export function reduceCluster(object: StoredObject): StoredObject {
  const cluster = typedBody('cluster', object)
  const { CreatedAt, CaCertificatePem, CaIntermediatePem, CaRotation, Succession } = cluster
  const { GossipKeys, PseudoAddressKey } = cluster.Secrets
  const Dispatcher = cluster.Spec?.['Dispatcher']
  return withBody(object, {
    ...(Dispatcher !== undefined && { Spec: { Dispatcher } }),
    CreatedAt,
    CaCertificatePem,
    GossipKeys,
    ...(PseudoAddressKey !== undefined && { PseudoAddressKey }),
    ...(CaIntermediatePem !== undefined && { CaIntermediatePem }),
    ...(CaRotation !== undefined && { CaRotation }),
    ...(Succession !== undefined && { Succession }),
  })
}

/**
 * Returns what a worker receives of the edge's settings. It gets no ACME settings, because only the
 * leader speaks ACME. Only edge nodes get the dynamic file, which may hold password hashes and
 * tokens.
 */
export function reduceEdge(object: StoredObject, { catalog, worker }: Viewer): StoredObject {
  const {
    Acme: _,
    ImportDigests: _digests,
    FileSource: _source,
    Dynamic,
    TraefikLabels,
    UsersFiles,
    ...settings
  } = typedBody('edge', object)
  return withBody(object, {
    ...settings,
    ...(Dynamic && servesEdge(catalog, worker) && { Dynamic }),
    ...(TraefikLabels && servesEdge(catalog, worker) && { TraefikLabels }),
    ...(UsersFiles && servesEdge(catalog, worker) && { UsersFiles }),
  })
}

/**
 * Returns what a worker receives of a node. Of another node it gets only the name, state and
 * addresses, whether that node serves the edge or may hold a floating address, and the labels that
 * both share, which define the worker's sites.
 */
export function reduceNode(object: StoredObject, { catalog, worker }: Viewer): StoredObject {
  if (object.id === worker) return object

  const { Spec, Description, Status, ManagerStatus, Mesh } = typedBody('node', object)
  const { Hostname, Platform, Runtime } = Description
  const hasConstraints = (edgeSettingsOf(catalog)?.Constraints ?? []).length > 0
  const labels = Object.entries(Spec.Labels ?? {}).filter(
    ([label, value]) => siteOf(nodeById(catalog, worker), label) === value,
  )
  const constrained = constrainedAddressesOf(catalog)
  const selected = constrained.filter((it) => isSelectedFor(catalog, it, nodeView(object)))

  return withBody(object, {
    Spec: {
      Name: Spec.Name,
      Role: Spec.Role,
      Availability: Spec.Availability,
      ...(labels.length > 0 && { Labels: Object.fromEntries(labels) }),
    },
    Description: { Hostname, Platform, Runtime },
    Status: { State: Status.State, Addr: Status.Addr },
    ManagerStatus,
    Mesh,
    ...(hasConstraints && { IsEdgeNode: servesEdge(catalog, object.id) }),
    ...(constrained.length > 0 && { SelectedAddresses: selected.map(({ Address }) => Address) }),
  })
}

/**
 * Returns what a worker receives of a service: only what routing, DNS and the cleanup need. Labels
 * of routes may hold hashes and tokens. During a canary, a worker gets the version that is in
 * effect.
 */
export function reduceService(object: StoredObject, { catalog, worker }: Viewer): StoredObject {
  const service = serviceView(object)
  const { Spec, Endpoint, SpecVersion } = routedOf(servingOf(service)).body
  const ruleLabels = extraLabelsOf(catalog)
  const isVisible = (label: string): boolean => {
    if (isEdgeLabel(label)) return isNetworkLabel(label) || servesEdge(catalog, worker)
    const stackLabels = [namespaceLabel, deployLabel, dependsOnLabel, ...writerLabels]
    if (label.startsWith('mesh.') || stackLabels.includes(label)) {
      return true
    }
    return ruleLabels.includes(label) && servesEdge(catalog, worker)
  }
  const labels = Object.entries(Spec.Labels ?? {}).filter(([label]) => isVisible(label))

  const networks = networksOfVersions(service)
  const Networks = networks.length === 0 ? undefined : networks
  const { Ports, VirtualIPs } = Endpoint
  const { Comparison } = service.body.Deploy ?? {}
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
    ImageKeys: imageKeysOf(service.body),
    ...(service.body.OneOff && { OneOff: service.body.OneOff }),
    ...(Comparison && { Deploy: { Comparison } }),
  })
}

/**
 * Returns what a worker receives of a task: its own tasks in full, and the placement and ports of
 * the others. An unassigned task is omitted, because no connection can be routed to it.
 */
export function reduceTask(
  object: StoredObject,
  { worker, catalog }: Viewer,
): StoredObject | undefined {
  const task = typedBody('task', object)
  if (task.NodeID === undefined) return undefined
  if (task.NodeID === worker) return object

  const { ServiceID, Slot, NodeID, DesiredState, Generation, IngressPorts, RoutePorts } = task
  const Status = { State: task.Status.State }
  const placement = {
    ServiceID,
    Slot,
    NodeID,
    DesiredState,
    Generation,
    Status,
    ...(task.IsLost && { IsLost: true }),
    ...(task.RunningAt !== undefined && { RunningAt: task.RunningAt }),
    ...(task.QuickExits !== undefined && { QuickExits: task.QuickExits }),
    ...(task.KeptVolumes && { KeptVolumes: task.KeptVolumes }),
    ...(task.Canary !== undefined && { Canary: task.Canary }),
    ...(task.OldVersion !== undefined && { OldVersion: task.OldVersion }),
    ...(task.Linger && { Linger: task.Linger }),
  }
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
