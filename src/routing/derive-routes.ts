import type { NodeId } from '../../mesh/base/ids.ts'
import { defaultIngressOptions, type IngressOptions } from '../model/labels/ingress-options.ts'
import { malformedLabelOf } from '../model/labels/mesh-labels.ts'
import { nodesOf, type NodeView } from '../model/node.ts'
import type { ClientAddressMode, ClusterView, Observed, TaskRecord } from '../model/observed.ts'
import { findReservedUse } from '../model/published-ports.ts'
import {
  ingressPortsOf,
  serviceById,
  servicesOf,
  type PortView,
  type ServiceView,
} from '../model/service.ts'
import { portKey, portsOfRecord, portsOfTask, type PortMappings } from '../model/task-ports.ts'
import { hasEnded, taskById } from '../model/task.ts'
import { observedHealth, type NodeHealth } from './node-health.ts'
import {
  isTransparent,
  type Endpoint,
  type ListenerConfig,
  type LocalTask,
  type Peer,
  type RouteTable,
} from './route-table.ts'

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
  return {
    version,
    self,
    listeners: listeners.sort((left, right) => left.port - right.port),
    peers: derivePeers(view, self),
    localTasks: deriveLocalTasks(view, self),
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
      ...listenerError(service, port, node),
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
    const { targetPort, proxyProtocol } = task.mappings.get(key) ?? current
    const reported = portsOfRecord(task.record)
    if (reported.targets[targetPort] === undefined) continue
    const endpoint = {
      ...task.endpoint,
      targetPort,
      ...(proxyProtocol !== options.proxyProtocol && { proxyProtocol }),
    }
    if (task.canBeTransparent) transparentTasks++
    // UDP cannot be probed, so a UDP port is served as soon as the task runs.
    const isRunning = task.record.state === 'running'
    if (protocol === 'udp' ? isRunning : !reported.closed.has(targetPort)) open.push(endpoint)
    else if (isRunning) closed.push(endpoint)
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

const canBeTransparent = (observed: Observed, node: NodeId, record: TaskRecord): boolean =>
  record.subnets !== undefined && observed.nodes.get(node)?.keepsClientAddresses === true

/** Bounds the label text in an error, because a label value can be as long as a spec. */
const maxLabelTextLength = 300

/**
 * A port with a malformed label stays closed: without its `listen` label, for example, it would open
 * on addresses that it must not listen on. So does a port that the node needs for the cluster.
 */
function listenerError(
  service: ServiceView,
  { publishedPort, protocol }: PortView,
  node: NodeView | undefined,
): Pick<ListenerConfig, 'error'> {
  const use = node === undefined ? null : findReservedUse(node, publishedPort, protocol)
  if (use !== null) return { error: `it is the ${use} of this node (try: publish another port)` }
  const text = malformedLabelOf(service.mesh, publishedPort)?.text.slice(0, maxLabelTextLength)
  if (text === undefined) return {}
  return { error: `invalid label ${text} (try: service update --label-add or --label-rm)` }
}

const isPublished = (port: PortView): boolean => port.publishedPort > 0

interface ServingTask {
  readonly endpoint: Omit<Endpoint, 'targetPort'>
  readonly mappings: PortMappings
  readonly record: TaskRecord
  readonly canBeTransparent: boolean
}

/** Filters early, because most tasks of a cluster may have no port at all. */
const hasTargets = ({ targets }: TaskRecord): boolean => Object.keys(targets).length > 0

function servingTasksByService(
  view: ClusterView,
  nodeHealth: (node: NodeId) => NodeHealth,
): Map<string, ServingTask[]> {
  const serving = new Map<string, ServingTask[]>()
  const tasks = [...view.observed.tasks]
    .flatMap(([node, records]) =>
      [...records].map(([id, record]) => [id, { node, record }] as const),
    )
    .filter(([, { record }]) => record.serving && !record.draining && hasTargets(record))
    .sort(([left], [right]) => (left < right ? -1 : 1))
  for (const [id, { node, record }] of tasks) {
    // A record may be stale. The catalog decides the task's service, node and generation, and
    // whether it should still run.
    const task = taskById(view.catalog, id)
    if (task === undefined || task.node !== node || !task.isRunnable) continue
    if (task.generation !== record.generation) continue
    const health = nodeHealth(node)
    if (health === 'down') continue
    const { generation, slot } = task
    const endpoint = {
      task: id,
      node,
      generation,
      preferred: health === 'healthy',
      ...(slot > 0 && { slot }),
    }
    const { mappings } = portsOfTask(task.body)
    serving.getOrInsert(task.serviceId, []).push({
      endpoint,
      mappings,
      record,
      canBeTransparent: canBeTransparent(view.observed, node, record),
    })
  }
  return serving
}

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
