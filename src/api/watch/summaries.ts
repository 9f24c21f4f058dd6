// Renders the objects of `GET /mesh/watch`. Every field is named here, so that a new field of a
// spec cannot reach a browser by itself.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { capacityOf } from '#manager/allocator/address-space.ts'
import { healthOfService } from '#manager/health/service-health.ts'
import {
  failingTaskIds,
  latestCrashedTasks,
  type ServiceContext,
} from '#manager/health/service-rules.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { describePathsTo } from '#model/diagnosis/paths.ts'
import type {
  NetworkSummary,
  NodeSummary,
  PortSummary,
  ServiceSummary,
  TaskSummary,
} from '#model/cluster/watch.ts'
import { namespaceLabel, type NetworkAddress } from '#model/docker.ts'
import { visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import { hostOf, type NetworkView } from '#model/network.ts'
import { nodeById, nodeView } from '#model/node.ts'
import { hasProcess, type ClusterView } from '#model/observed.ts'
import { findRollbackTarget } from '#model/releases/rollback-target.ts'
import {
  isRollback,
  serviceView,
  servingOf,
  type PortView,
  type ServiceView,
} from '#model/service.ts'
import { modeView } from '#model/service-mode.ts'
import { hasEnded, tasksOfService, taskView } from '#model/task.ts'
import { needsNewTask } from '#manager/orchestrator/task-dirty.ts'
import { containersOn } from '../networks/network-users.ts'
import { asStored } from '../server/lookup.ts'
import {
  countServiceTasks,
  reachabilityOf,
  isTaskRunning,
  nodeStatus,
  taskStatus,
} from '../server/render.ts'
import { apiUpdateStatus } from '../services/update-status.ts'
import { renderTraffic } from '../traffic/render-traffic.ts'
import { abbreviateImage } from '#model/formats/image-reference.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import { showNodeError } from '#model/node-errors.ts'

/** Summarises a node, with its observed state. */
export function summarizeNode(
  object: StoredObject,
  view: ClusterView,
  leader: NodeId | null,
): NodeSummary {
  const node = nodeView(object)
  const stored = asStored('node', object)
  const { State, Message } = nodeStatus(stored, view)
  const { Engine, MeshVersion } = node.body.Description
  const record = view.observed.nodes.get(node.id)
  const { publishAddr = '::', portConflicts = {}, networkError, secretsError } = record ?? {}
  const reachability = reachabilityOf(stored, view, leader)
  const managerStatus = node.id === leader ? 'leader' : reachability

  return {
    ID: node.id,
    Name: node.name,
    Role: node.role,
    Availability: node.availability,
    State,
    Message: Message || undefined,
    ManagerStatus: node.role === 'manager' ? managerStatus : undefined,
    Addr: node.address,
    Paths: describePathsTo(view, node.id) || undefined,
    PublishAddr: ['::', '0.0.0.0'].includes(publishAddr) ? node.address : publishAddr,
    NanoCPUs: node.resources.nanoCpus,
    MemoryBytes: node.resources.memoryBytes,
    Runtime: node.runtime,
    EngineVersion: Engine.EngineVersion,
    Version: MeshVersion || undefined,
    Problems: [
      ...Object.entries(portConflicts).map(
        ([port, why]) =>
          `port ${port} is closed: ${showNodeError(why, record?.portRemedies?.[port])}`,
      ),
      // The process runtime never has networks or secrets, which is not a problem of the node.
      ...(node.runtime === 'docker'
        ? [
            networkError ? showNodeError(networkError, record?.networkRemedy) : [],
            secretsError ? quote(secretsError) : [],
          ].flat()
        : []),
    ],
  }
}

const tasksPerSlice = 250

/** Summarises a service. It compares every task with the spec, and yields between slices of them. */
export function* summarizeService(
  object: StoredObject,
  context: ServiceContext,
): Generator<void, ServiceSummary> {
  const { view, nowMs } = context
  const { catalog } = view
  const service = serviceView(object)
  const { body, template } = service
  const serving = servingOf(service)

  let UpToDateTasks = 0
  let ConfirmedTasks = 0
  for (const [index, task] of tasksOfService(catalog, service.id).entries()) {
    if (index % tasksPerSlice === 0) yield
    if (!task.isRunnable || !isTaskRunning(task, view) || task.body.IsLost === true) continue
    if (hasProcess(view.observed, task)) ConfirmedTasks++
    if (!needsNewTask(catalog, task, service, nodeById(catalog, task.node ?? ''))) UpToDateTasks++
  }

  const FailingTasks = failingTaskIds(view, service, nowMs)
  const CrashedTasks = latestCrashedTasks(view, service, nowMs).map(({ id }) => id)
  const counts = countServiceTasks(asStored('service', object), view)
  const traffic = summarizeTraffic(catalog, service)
  const isAsleep = traffic.Traffic?.IsAsleep === true
  const { Replicas } = body.Spec.Mode?.Replicated ?? {}
  return {
    ID: service.id,
    Name: service.name,
    Stack: service.labels[namespaceLabel] || undefined,
    Image: template.image,
    Mode: modeView(body.Spec.Mode).kind,
    Health: healthOfService(context, service, { desiredTasks: counts.DesiredTasks, isAsleep }),
    ...counts,
    ConfirmedTasks,
    Job: summarizeJob(service),
    UpToDateTasks,
    UpdateStatus: apiUpdateStatus(body),
    ...(isRollback(body) && !body.UpdateStatus?.Cause && { IsManualRollback: true }),
    ...(FailingTasks.length > 0 && { FailingTasks }),
    ...(CrashedTasks.length > 0 && { CrashedTasks }),
    IsStopped: service.mesh.isStopped,
    ...(body.Inactive !== undefined && { Inactive: body.Inactive }),
    ...(service.mesh.isStopped && Replicas !== undefined && { StoppedReplicas: Replicas }),
    ...traffic,
    CanRollBack: canRollBack(catalog, service),
    Ports: serving.ports.map((port) => summarizePort(port, serving)),
    Networks: template.overlayIds,
    VirtualIPs: byNetwork(body.Endpoint.VirtualIPs ?? []),
    UpdatedAt: formatRfc3339(service.updatedAtMs),
  }
}

/** Whether a service or its stack has an earlier version. */
function canRollBack(catalog: CatalogReader, { body, labels }: ServiceView): boolean {
  if (body.Inactive !== undefined) return false
  const { kind } = findRollbackTarget(catalog, labels[namespaceLabel] ?? '', {})
  // After a rollback of the stack, a person has to name the release.
  if (kind === 'is-rollback') return false
  return kind === 'found' || body.PreviousSpec !== undefined
}

function summarizeTraffic(
  catalog: CatalogReader,
  service: ServiceView,
): Pick<ServiceSummary, 'Traffic'> {
  const traffic = renderTraffic(catalog, service)
  if (traffic === undefined) return {}
  const { Canary, IsAsleep } = traffic
  return {
    Traffic: {
      ...(Canary && { CanaryPercent: Canary.Percent, CanaryVersion: Canary.Version }),
      ...(IsAsleep && { IsAsleep }),
    },
  }
}

function summarizeJob({ body }: ServiceView): ServiceSummary['Job'] {
  if (body.JobStatus === undefined) return undefined
  const { State, NextExecution } = body.JobStatus
  return { State, ...(NextExecution && { NextExecution }) }
}

function summarizePort(port: PortView, { mesh }: ServiceView): PortSummary {
  const { publishedPort, targetPort, protocol, publishMode } = port
  const proxied = protocol === 'udp' ? 'udp' : (mesh.ingress.get(publishedPort)?.protocol ?? 'tcp')
  return {
    PublishedPort: publishedPort,
    TargetPort: targetPort,
    Protocol: protocol,
    Mode: publishMode === 'host' ? 'host' : proxied,
  }
}

/** Summarises a task, with the progress that its node gossips. */
export function summarizeTask(object: StoredObject, view: ClusterView): TaskSummary {
  const task = taskView(object)
  const { body, spec } = task
  const { State, Message, Err, ContainerStatus } = taskStatus(asStored('task', object), view)
  const { nanoCpus, memoryBytes } = spec.reservations
  return {
    ID: task.id,
    ServiceID: task.serviceId,
    Slot: visibleSlot(body),
    NodeID: task.node ?? undefined,
    State,
    DesiredState: visibleDesiredState(body),
    Message: (State !== 'running' && Message) || undefined,
    Err: Err || undefined,
    ExitCode: hasEnded(State) ? ContainerStatus?.ExitCode : undefined,
    Image: abbreviateImage(spec.image),
    Canary: body.Canary,
    NanoCPUs: nanoCpus > 0 ? nanoCpus : undefined,
    MemoryBytes: memoryBytes > 0 ? memoryBytes : undefined,
    Addresses: body.Addresses && byNetwork(body.Addresses),
    CreatedAtMs: task.createdAtMs,
    UpdatedAtMs: task.updatedAtMs,
  }
}

/** Summarises an overlay network. */
export function summarizeNetwork(network: NetworkView, view: ClusterView): NetworkSummary {
  return {
    ID: network.id,
    Name: network.name,
    Stack: network.body.Spec.Labels?.[namespaceLabel] || undefined,
    Subnet: network.subnet,
    Internal: network.isInternal,
    Attachable: network.isAttachable,
    Capacity: capacityOf(network.body),
    Containers: containersOn(view, network.id).map(({ name, node }) => ({
      Name: name,
      NodeID: node,
    })),
  }
}

const byNetwork = (addresses: readonly NetworkAddress[]): Record<string, string> =>
  Object.fromEntries(addresses.map((address) => [address.NetworkID, hostOf(address)]))
