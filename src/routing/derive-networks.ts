import type { NodeId } from '../../mesh/base/ids.ts'
import { isInCidr } from '../../mesh/base/ipv4.ts'
import type { CatalogReader } from '../../mesh/catalog/types.ts'
import { containerName, taskHostname } from '../model/container-template.ts'
import type { NetworkAddress } from '../model/docker.ts'
import { networksOf, type NetworkView } from '../model/network.ts'
import { nodeById } from '../model/node.ts'
import { taskRecordOf, type ClusterView, type TaskRecord } from '../model/observed.ts'
import { servicesOf } from '../model/service.ts'
import { hasEnded, tasksOf, type TaskView } from '../model/task.ts'
import type { RouteInput } from './derive-routes.ts'
import type {
  EndpointState,
  NetworkEndpoint,
  NetworkService,
  NetworkTable,
  OverlayNetwork,
} from './network-table.ts'
import { observedHealth } from './node-health.ts'

/** A task that has a node, with its address on one network. */
interface Attachment {
  readonly task: TaskView
  readonly node: NodeId
  readonly address: string
}

interface Context {
  readonly view: ClusterView
  readonly self: NodeId
  readonly isDown: (node: NodeId) => boolean
}

/** Docker abbreviates container ids to this length. The result is the default hostname. */
const shortIdLength = 12

/**
 * Derives the network table of one node from the catalog, the gossiped records and membership. The
 * same input always gives the same table, in the same order. An address has at most one holder.
 */
export function deriveNetworks({ view, self, version, healthOf }: RouteInput): NetworkTable {
  const { catalog, observed } = view
  const candidates = networksOf(catalog).filter((network) => !network.isIngress)
  if (candidates.length === 0 || nodeById(catalog, self)?.runtime === 'process') {
    return { version, self, networks: [] }
  }
  const isDown = (node: NodeId): boolean => {
    if (node === self) return false
    // After a restart, membership never learns of a node that was already dead.
    if (!observed.members.has(node)) return observed.dataPath.get(node) === false
    return (healthOf?.(node) ?? observedHealth(observed, node)) === 'down'
  }
  const attachments = attachmentsByNetwork(catalog)
  const isLocal = ({ node, task }: Attachment): boolean => node === self && !task.hasEnded
  const networks = candidates
    .filter(({ id, isAttachable }) => isAttachable || attachments.get(id)?.some(isLocal))
    .sort((left, right) => (left.name < right.name ? -1 : 1))
    .map((each) => deriveNetwork(each, attachments.get(each.id) ?? [], { view, self, isDown }))
  return { version, self, networks }
}

function deriveNetwork(
  { id, name, subnet, gateway, isInternal, isAttachable, body }: NetworkView,
  attachments: readonly Attachment[],
  context: Context,
): OverlayNetwork {
  const { catalog } = context.view
  const ranges = Object.entries(body.NodeRanges ?? {})
    .flatMap(([nodeId, range]) => {
      const node = nodeById(catalog, nodeId)
      return node === undefined ? [] : { node: node.id, range }
    })
    .sort((left, right) => (left.node < right.node ? -1 : 1))
  const services = deriveServices(catalog, id)
  const settings = { id, name, subnet, gateway, isInternal, isAttachable, ranges, services }

  // A lost task's address may already belong to a newer one, so the newest task comes first.
  const newest = attachments.toReversed()
  const endpointsOf = (isEnded: boolean): NetworkEndpoint[] =>
    newest.filter(({ task }) => task.hasEnded === isEnded).map((one) => taskEndpoint(one, context))
  const tasks = endpointsOf(false)
  const containers = isAttachable
    ? containerEndpoints({ ...settings, endpoints: tasks }, context)
    : []
  const held = new Set([gateway, ...services.map(({ vip }) => vip)])
  const endpoints = [...tasks, ...containers, ...endpointsOf(true)]
    .filter(({ address }) => !held.has(address) && held.add(address))
    .sort((left, right) => (left.id < right.id ? -1 : 1))
  return { ...settings, endpoints }
}

/** Lists the tasks of each network in order of creation. */
function attachmentsByNetwork(catalog: CatalogReader): Map<string, Attachment[]> {
  const attachments = new Map<string, Attachment[]>()
  for (const task of tasksOf(catalog)) {
    const { node, body } = task
    if (node === null) continue
    for (const held of body.Addresses ?? []) {
      attachments.getOrInsert(held.NetworkID, []).push({ task, node, address: hostOf(held) })
    }
  }
  return attachments
}

const hostOf = ({ Addr }: NetworkAddress): string => Addr.replace(/\/.*/, '')

function deriveServices(catalog: CatalogReader, networkId: string): NetworkService[] {
  return servicesOf(catalog).flatMap(({ id, name, body }) => {
    // A worker's projection may lack the task template.
    const config = body.Spec.TaskTemplate?.Networks?.find(({ Target }) => Target === networkId)
    const vip = body.Endpoint.VirtualIPs?.find(({ NetworkID }) => NetworkID === networkId)
    if (config === undefined && vip === undefined) return []
    return { id, name, aliases: config?.Aliases ?? [], ...(vip && { vip: hostOf(vip) }) }
  })
}

function taskEndpoint({ task, node, address }: Attachment, context: Context): NetworkEndpoint {
  const { catalog, observed } = context.view
  const reported = taskRecordOf(observed, task)
  const record = reported?.generation === task.generation ? reported : undefined
  const state = context.isDown(node) ? 'down' : taskState(task, record)
  const containerId = record?.containerId || task.body.Status.ContainerStatus?.ContainerID
  const names = [
    containerName(task),
    taskHostname(catalog, task),
    containerId?.slice(0, shortIdLength),
  ]
  const isLocal = node === context.self
  const { Spec, Addresses = [] } = task.body
  return {
    id: task.id,
    node,
    address,
    state,
    serviceId: task.serviceId,
    names: state === 'down' ? [] : distinct(names),
    ...(isLocal &&
      resolverSettings({
        dnsServers: task.spec.settings.DNSConfig?.Nameservers ?? [],
        hasOtherNetworks: (Spec.Networks?.length ?? 0) > Addresses.length,
      })),
  }
}

type ResolverSettings = Pick<NetworkEndpoint, 'dnsServers' | 'hasOtherNetworks'>

/** Omits the defaults, to keep the table small. */
const resolverSettings = ({
  dnsServers = [],
  hasOtherNetworks,
}: ResolverSettings): ResolverSettings => ({
  ...(dnsServers.length > 0 && { dnsServers }),
  ...(hasOtherNetworks === true && { hasOtherNetworks }),
})

/**
 * The catalog decides whether a task should run, and its record whether it does. Without a record
 * the catalog's last status counts: after a restart of either daemon, records arrive late or, from
 * a daemon that is down, not at all, while the task keeps running.
 */
function taskState(task: TaskView, record: TaskRecord | undefined): EndpointState {
  const state = record?.state ?? task.state
  if (task.hasEnded || hasEnded(state)) return 'down'
  if (!task.isRunnable || record?.draining === true) return 'draining'
  return state === 'running' && record?.serving !== false ? 'ready' : 'starting'
}

/**
 * Returns the stand-alone containers of a network. Any node can publish any record, so a container
 * gets no address outside the subnet or in another node's range, and no name of a task or service.
 * The caller drops those whose address has another holder.
 */
function containerEndpoints(network: OverlayNetwork, context: Context): NetworkEndpoint[] {
  const { view, self, isDown } = context
  if (view.observed.containers.size === 0) return []
  const isReserved = reservedNames(network)
  const endpoints: NetworkEndpoint[] = []
  for (const [node, records] of view.observed.containers) {
    if (nodeById(view.catalog, node) === undefined) continue
    const foreign = network.ranges.filter((range) => range.node !== node)
    for (const [id, record] of records) {
      const { name, hostname, attachments } = record
      const attachment = attachments.find(({ networkId }) => networkId === network.id)
      if (attachment === undefined) continue
      const { address, aliases } = attachment
      const isForeign = foreign.some(({ range }) => isInCidr(address, range))
      if (isForeign || !isInCidr(address, network.subnet)) continue
      const names = distinct([name, hostname, id.slice(0, shortIdLength), ...aliases])
      endpoints.push({
        id,
        node,
        address,
        state: isDown(node) ? 'down' : 'ready',
        names: names.filter((each) => !isReserved(each)),
        ...(node === self && resolverSettings(record)),
      })
    }
  }
  // Of two containers with one static address, one that can be reached gets it.
  const key = ({ state, id, node }: NetworkEndpoint): string => `${+(state === 'down')}${id}${node}`
  return endpoints.sort((left, right) => (key(left) < key(right) ? -1 : 1))
}

/** Returns a test for the names, in every form, under which DNS finds a task or a service. */
function reservedNames({ name, services, endpoints }: OverlayNetwork): (name: string) => boolean {
  const serviceNames = services.flatMap((service) => [service.name, ...service.aliases])
  const names = [
    ...serviceNames.flatMap((each) => [each, `tasks.${each}`]),
    ...endpoints.flatMap((endpoint) => endpoint.names),
  ].flatMap((each) => [each, `${each}.${name}`])
  const reserved = new Set(names.map((each) => each.toLowerCase()))
  return (candidate) => reserved.has(candidate.toLowerCase())
}

const distinct = (names: readonly (string | null | undefined)[]): string[] => [
  ...new Set(names.flatMap((name) => name || [])),
]
