import type { NodeId } from '../../mesh/base/ids.ts'
import { defaultIngressOptions, type IngressOptions } from '../model/labels/ingress-options.ts'
import { malformedLabelOf } from '../model/labels/mesh-labels.ts'
import { nodesOf, type NodeView } from '../model/node.ts'
import type { ClientAddressMode, ClusterView } from '../model/observed.ts'
import { findReservedUse } from '../model/published-ports.ts'
import {
  ingressPortsOf,
  serviceById,
  servicesOf,
  type PortView,
  type ServiceView,
} from '../model/service.ts'
import { portKey, portsOfRecord, portsOfTask } from '../model/task-ports.ts'
import { hasEnded, taskById } from '../model/task.ts'
import { deriveEdge, entryPointListeners } from './derive-edge.ts'
import { observedHealth, type NodeHealth } from './node-health.ts'
import {
  isTransparent,
  type Endpoint,
  type ListenerConfig,
  type LocalTask,
  type Peer,
  type RouteTable,
} from './route-table.ts'
import {
  canBeTransparent,
  servingTasksByService,
  targetState,
  type ServingTask,
} from './serving-tasks.ts'

/** The input of `deriveRoutes` and `deriveNetworks`. */
export interface RouteInput {
  readonly view: ClusterView
  readonly self: NodeId
  /** Must increase with every table. */
  readonly version: number
  /** Returns the damped health of another node. The default is its currently observed health. */
  readonly healthOf?: (node: NodeId) => NodeHealth
}

/**
 * Derives the route table of one node from the catalog, the gossiped task records and membership.
 * The same input always gives the same table, in the same order.
 */
export function deriveRoutes({ view, self, version, healthOf }: RouteInput): RouteTable {
  const nodeHealth = healthOf ?? ((node: NodeId): NodeHealth => observedHealth(view.observed, node))
  const serving = servingTasksByService(view, (node) =>
    node === self ? 'healthy' : nodeHealth(node),
  )
  const localNode = nodesOf(view.catalog).find(({ id }) => id === self)
  const listeners = servicesOf(view.catalog).flatMap((service) =>
    deriveListeners(service, serving.get(service.id) ?? [], localNode),
  )
  for (const listener of entryPointListeners(view.catalog)) {
    listeners.push({
      ...listener,
      ...reservedPortError(localNode, listener.port, listener.protocol),
    })
  }
  return {
    version,
    self,
    listeners: listeners.sort((left, right) => left.port - right.port),
    peers: derivePeers(view, self),
    localTasks: deriveLocalTasks(view, self),
    ...deriveEdge(view.catalog, serving),
  }
}

/** Every published port gets a listener, even if no task accepts connections. */
function deriveListeners(
  service: ServiceView,
  serving: readonly ServingTask[],
  node: NodeView | undefined,
): ListenerConfig[] {
  return ingressPortsOf(service)
    .filter(isPublished)
    .map((port) => ({
      ...deriveListener(service, port, serving),
      ...labelError(service, port),
      ...reservedPortError(node, port.publishedPort, port.protocol),
    }))
}

/**
 * A task is dialled at the target port of its own spec, and only once that port has accepted a
 * connection. If no task's port has, running tasks are tried anyway: some programs, such as passive
 * FTP, listen too briefly for a probe to notice.
 */
function deriveListener(
  service: ServiceView,
  port: PortView,
  serving: readonly ServingTask[],
): ListenerConfig {
  const protocol = port.protocol === 'udp' ? 'udp' : 'tcp'
  const options = service.mesh.ingress.get(port.publishedPort) ?? defaultIngressOptions
  const key = portKey(protocol, port.publishedPort)
  const current = { targetPort: port.targetPort, proxyProtocol: options.proxyProtocol }
  const open: Endpoint[] = []
  const closed: Endpoint[] = []
  let transparentTasks = 0
  for (const task of serving) {
    const { targetPort, proxyProtocol } = task.ports.mappings.get(key) ?? current
    if (portsOfRecord(task.record).targets[targetPort] === undefined) continue
    const endpoint = {
      ...task.endpoint,
      targetPort,
      ...(proxyProtocol !== options.proxyProtocol && { proxyProtocol }),
    }
    if (task.canBeTransparent) transparentTasks++
    const state = targetState(task, protocol, targetPort)
    if (state === 'open') open.push(endpoint)
    else if (state === 'closed') closed.push(endpoint)
  }
  const isFallback = open.length === 0
  return {
    protocol,
    port: port.publishedPort,
    serviceId: service.id,
    serviceName: service.name,
    options,
    endpoints: isFallback ? closed : open,
    ...(serving.length > 0 && {
      clientAddress: clientAddressMode(options, transparentTasks, open.length + closed.length),
    }),
    ...(closed[0] !== undefined && {
      closedTargets: { tasks: closed.length, targetPort: closed[0].targetPort, isFallback },
    }),
  }
}

function clientAddressMode(
  options: IngressOptions,
  transparentTasks: number,
  tasks: number,
): ClientAddressMode {
  if (options.protocol === 'http') return 'header'
  if (options.proxyProtocol !== 'none') return 'proxy-protocol'
  if (!isTransparent(options) || transparentTasks === 0) return 'hidden'
  return transparentTasks < tasks ? 'partly' : 'source'
}

/** Bounds the label text in an error, because a label value can be as long as a spec. */
const maxLabelTextLength = 300

/**
 * A port with a malformed label stays closed: without its `listen` label, for example, it would open
 * on addresses that it must not listen on.
 */
function labelError(
  service: ServiceView,
  { publishedPort }: PortView,
): Pick<ListenerConfig, 'error'> {
  const text = malformedLabelOf(service.mesh, publishedPort)?.text.slice(0, maxLabelTextLength)
  if (text === undefined) return {}
  return { error: `invalid label ${text} (try: service update --label-add or --label-rm)` }
}

/** A port that the node needs for the cluster stays closed. */
function reservedPortError(
  node: NodeView | undefined,
  port: number,
  protocol: string,
): Pick<ListenerConfig, 'error'> {
  const use = node === undefined ? null : findReservedUse(node, port, protocol)
  return use === null ? {} : { error: `it is the ${use} of this node (try: publish another port)` }
}

const isPublished = (port: PortView): boolean => port.publishedPort > 0

/** Includes dead nodes, because the ingress checks whether their data path still responds. */
function derivePeers({ catalog, observed }: ClusterView, self: NodeId): Peer[] {
  return nodesOf(catalog)
    .filter((node) => node.id !== self)
    .map((node) => {
      const member = observed.members.get(node.id)
      const isDead = member?.state === 'dead' || member?.state === 'left'
      const address = member?.meta.dataPathAddress || node.mesh.DataPathAddress
      return { node: node.id, hostname: node.hostname, address, ...(isDead && { isDead }) }
    })
    .sort((left, right) => (left.node < right.node ? -1 : 1))
}

/**
 * Uses only the local agent's records: the node that runs a task decides on a peer's OPEN frame.
 */
function deriveLocalTasks({ catalog, observed }: ClusterView, self: NodeId): LocalTask[] {
  const local: LocalTask[] = []
  for (const [task, record] of observed.tasks.get(self) ?? []) {
    if (hasEnded(record.state)) continue
    if (!record.serving && !record.draining) continue
    const { generation, draining, subnets = [] } = record
    const ports = canBeTransparent(observed, self, record) ? transparentPorts(catalog, task) : []
    local.push({
      task,
      generation,
      draining,
      targets: portsOfRecord(record).targets,
      ...(ports.length > 0 && { transparent: { ports, subnets } }),
    })
  }
  return local.sort((left, right) => (left.task < right.task ? -1 : 1))
}

/**
 * Lists the target ports at which a task sees its clients' addresses. They do not depend on whether
 * it is an endpoint, because other nodes still dial a task that has just begun to drain.
 */
function transparentPorts(catalog: ClusterView['catalog'], taskId: string): number[] {
  const task = taskById(catalog, taskId)
  const service = task && serviceById(catalog, task.serviceId)
  if (task === undefined || service === undefined) return []
  const { mappings } = portsOfTask(task.body)
  const ports = ingressPortsOf(service).flatMap(({ protocol, publishedPort, targetPort }) => {
    if (!isTransparent(service.mesh.ingress.get(publishedPort) ?? defaultIngressOptions)) return []
    const key = portKey(protocol === 'udp' ? 'udp' : 'tcp', publishedPort)
    return mappings.get(key)?.targetPort ?? targetPort
  })
  return [...new Set(ports)]
}
