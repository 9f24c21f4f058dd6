import type { NodeId } from '../../mesh/base/ids.ts'
import { malformedLabelOf } from '../model/labels/ingress-labels.ts'
import { defaultIngressOptions } from '../model/labels/ingress-options.ts'
import type { TaskRecord } from '../model/docker.ts'
import { nodesOf, type NodeView } from '../model/node-view.ts'
import type { ClusterView, Observed } from '../model/observed.ts'
import { ownUse } from '../model/published-ports.ts'
import {
  ingressPortsOf,
  type PortView,
  type ServiceView,
  servicesOf,
} from '../model/service-view.ts'
import { hasEnded } from '../model/task-state.ts'
import { portKey, type PortMappings, portsOfRecord, portsOfTask } from '../model/task-ports.ts'
import { taskById } from '../model/task-view.ts'
import type { Endpoint, ListenerConfig, LocalTask, Peer, RouteTable } from './route-table.ts'
import { trustOf, type NodeHealth } from './node-health.ts'

export interface RouteInput {
  readonly view: ClusterView
  readonly self: NodeId
  /** Must grow from table to table. */
  readonly version: number
  /** What to think of other nodes; as they are seen this moment when absent. */
  readonly trust?: (node: NodeId) => NodeHealth
}

/** What the ingress of this node needs to know now; the same view gives the same table. */
export function deriveRoutes({ view, self, version, trust }: RouteInput): RouteTable {
  const trustIn = trust ?? ((node: NodeId): NodeHealth => trustOf(view.observed, node))
  const serving = servingByService(view, (node) => (node === self ? 'good' : trustIn(node)))
  const ownNode = nodesOf(view.catalog).find(({ id }) => id === self)
  const listeners = servicesOf(view.catalog).flatMap((service) =>
    listenersOf(service, serving.get(service.id) ?? [], ownNode),
  )
  return {
    version,
    self,
    listeners: listeners.sort((left, right) => left.port - right.port),
    peers: peersOf(view, self),
    localTasks: localTasksOf(view.observed, self),
  }
}

/** Every published port is listened on, whether a task accepts or not. */
function listenersOf(
  service: ServiceView,
  serving: readonly ServingTask[],
  node: NodeView | undefined,
): ListenerConfig[] {
  return ingressPortsOf(service)
    .filter(isRouted)
    .map((port) => ({ ...listenerOf(service, port, serving), ...errorOf(service, port, node) }))
}

/**
 * Each task is dialled as its own spec says, and only on ports that have accepted a connection. If
 * no task has, running tasks are tried anyway: some programs, such as passive FTP, listen only for
 * a moment, which no probe can see.
 */
function listenerOf(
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
  for (const task of serving) {
    const { targetPort, proxyProtocol } = task.mappings.get(key) ?? current
    const reported = portsOfRecord(task.record)
    if (reported.targets[targetPort] === undefined) continue
    const endpoint = {
      ...task.endpoint,
      targetPort,
      ...(proxyProtocol !== options.proxyProtocol && { proxyProtocol }),
    }
    // UDP cannot be probed: it is served once the task runs.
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
    ...(closed[0] !== undefined && {
      closedTargets: { tasks: closed.length, targetPort: closed[0].targetPort, isFallback },
    }),
  }
}

/** A label's value may be as long as a spec. */
const maxLabelTextLength = 300

/**
 * A port with a malformed label stays closed: without its `listen` label, for example, it would open
 * on addresses that it must not answer on. So does a port that the node needs for the cluster.
 */
function errorOf(
  service: ServiceView,
  { publishedPort, protocol }: PortView,
  node: NodeView | undefined,
): Pick<ListenerConfig, 'error'> {
  const use = node === undefined ? null : ownUse(node, publishedPort, protocol)
  if (use !== null) return { error: `it is the ${use} of this node (try: publish another port)` }
  const text = malformedLabelOf(service.mesh, publishedPort)?.text.slice(0, maxLabelTextLength)
  if (text === undefined) return {}
  return { error: `invalid label ${text} (try: service update --label-add or --label-rm)` }
}

const isRouted = (port: PortView): boolean => port.publishedPort > 0

interface ServingTask {
  readonly endpoint: Omit<Endpoint, 'targetPort'>
  readonly mappings: PortMappings
  readonly record: TaskRecord
}

/** Most tasks of a cluster may have no port at all. */
const isDialled = ({ targets }: TaskRecord): boolean => Object.keys(targets).length > 0

function servingByService(
  view: ClusterView,
  trustIn: (node: NodeId) => NodeHealth,
): Map<string, ServingTask[]> {
  const serving = new Map<string, ServingTask[]>()
  const tasks = [...view.observed.tasks]
    .flatMap(([node, records]) =>
      [...records].map(([id, record]) => [id, { node, record }] as const),
    )
    .filter(([, { record }]) => record.serving && !record.draining && isDialled(record))
    .sort(([left], [right]) => (left < right ? -1 : 1))
  for (const [id, { node, record }] of tasks) {
    // The catalog has the last word: whose task it is, where, of which assignment, and whether it
    // is still meant to run. A record alone may be late.
    const task = taskById(view.catalog, id)
    if (task === undefined || task.node !== node || !task.isWanted) continue
    if (task.generation !== record.generation) continue
    const trust = trustIn(node)
    if (trust === 'gone') continue
    const { generation, slot } = task
    const endpoint = {
      task: id,
      node,
      generation,
      preferred: trust === 'good',
      ...(slot > 0 && { slot }),
    }
    const { mappings } = portsOfTask(task.body)
    const others = serving.get(task.serviceId) ?? []
    serving.set(task.serviceId, [...others, { endpoint, mappings, record }])
  }
  return serving
}

/** Dead ones too: the ingress finds out whether their data path answers. */
function peersOf({ catalog, observed }: ClusterView, self: NodeId): Peer[] {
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

/** What this node's agent says is all there is: an OPEN is judged by the node that runs the task. */
function localTasksOf(observed: Observed, self: NodeId): LocalTask[] {
  const local: LocalTask[] = []
  for (const [task, record] of observed.tasks.get(self) ?? []) {
    if (hasEnded(record.state)) continue
    if (!record.serving && !record.draining) continue
    const { generation, draining } = record
    local.push({ task, generation, draining, targets: portsOfRecord(record).targets })
  }
  local.sort((left, right) => (left.task < right.task ? -1 : 1))
  return local
}
