import type { NodeId } from '../../mesh/base/ids.ts'
import {
  blockContains,
  ipv4ToNumber,
  parseIpv4Block,
  parseIpv4Blocks,
} from '../../mesh/base/ipv4.ts'
import type { CatalogReader } from '../../mesh/catalog/types.ts'
import { containerName, taskHostname } from '../model/container-template.ts'
import { addressOn, hostOf, networksOf, type NetworkView } from '../model/network.ts'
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
  /** The network's endpoints in the last table, by id. */
  readonly previous: ReadonlyMap<string, NetworkEndpoint>
}

/** Docker abbreviates container ids to this length. The result is the default hostname. */
const shortIdLength = 12

/**
 * Derives the network table of one node from the catalog, the gossiped records and membership. The
 * same input always gives the same table, in the same order. An address has at most one holder.
 *
 * @param previous - The last table, which stands in for missing records. After a restart of either
 *   daemon they arrive late or, from a daemon that is down, not at all, while containers keep running.
 */
export function deriveNetworks(
  input: RouteInput,
  previous: NetworkTable | null = null,
): NetworkTable {
  const {
    view: { catalog },
    self,
    version,
  } = input
  const header = { version, catalogIndex: catalog.index, self }
  const candidates = networksOf(catalog).filter((network) => !network.isIngress)
  if (candidates.length === 0 || nodeById(catalog, self)?.runtime === 'process') {
    return { ...header, networks: [] }
  }
  const attachments = attachmentsByNetwork(catalog)
  const isLocal = ({ node, task }: Attachment): boolean => node === self && !task.hasEnded
  const networks = candidates
    .filter(({ id, isAttachable }) => isAttachable || attachments.get(id)?.some(isLocal))
    .sort((left, right) => (left.name < right.name ? -1 : 1))
    .map((network) => {
      const context = contextOf(
        input,
        previous?.networks.find(({ id }) => id === network.id),
      )
      return deriveNetwork(network, attachments.get(network.id) ?? [], context)
    })
  return { ...header, networks }
}

/**
 * Updates a table from the records and membership alone, for a catalog that is older than the table.
 * Networks, services and the addresses of tasks stay as they are.
 */
export function refreshNetworks(input: RouteInput, table: NetworkTable): NetworkTable {
  const networks = table.networks.map((network) => {
    const context = contextOf(input, network)
    const tasks = network.endpoints.filter(isTask).map((endpoint): NetworkEndpoint => {
      const record = taskRecordOf(input.view.observed, endpoint)
      if (context.isDown(endpoint.node)) return { ...endpoint, state: 'down' }
      if (record === undefined) return endpoint
      return { ...endpoint, state: reportedState(record, endpoint.state !== 'draining') }
    })
    return withContainers({ ...network, endpoints: tasks }, [], context)
  })
  return { ...table, version: input.version, networks }
}

function contextOf({ view, self, healthOf }: RouteInput, previous?: OverlayNetwork): Context {
  const { observed } = view
  const isDown = (node: NodeId): boolean => {
    if (node === self) return false
    // After a restart, membership never learns of a node that was already dead.
    if (!observed.members.has(node)) return observed.dataPath.get(node) === false
    return (healthOf?.(node) ?? observedHealth(observed, node)) === 'down'
  }
  const endpoints = new Map(previous?.endpoints.map((endpoint) => [endpoint.id, endpoint]))
  return { view, self, isDown, previous: endpoints }
}

const isTask = ({ serviceId }: NetworkEndpoint): boolean => serviceId !== undefined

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
  return withContainers({ ...settings, endpoints: endpointsOf(false) }, endpointsOf(true), context)
}

/** Adds the stand-alone containers and then `ended` to a network, as far as their addresses are free. */
function withContainers(
  network: OverlayNetwork,
  ended: readonly NetworkEndpoint[],
  context: Context,
): OverlayNetwork {
  const containers = network.isAttachable ? containerEndpoints(network, context) : []
  const held = new Set([network.gateway, ...network.services.map(({ vip }) => vip)])
  const endpoints = [...network.endpoints, ...containers, ...ended]
    .filter(({ address }) => !held.has(address) && held.add(address))
    .sort((left, right) => (left.id < right.id ? -1 : 1))
  return { ...network, endpoints }
}

/** Lists the tasks of each network in order of creation. */
function attachmentsByNetwork(catalog: CatalogReader): Map<string, Attachment[]> {
  const attachments = new Map<string, Attachment[]>()
  for (const task of tasksOf(catalog)) {
    const { node, body } = task
    // A process has no interface on the network, so nothing would respond at its address.
    if (node === null || nodeById(catalog, node)?.runtime === 'process') continue
    for (const held of body.Addresses ?? []) {
      attachments.getOrInsert(held.NetworkID, []).push({ task, node, address: hostOf(held) })
    }
  }
  return attachments
}

function deriveServices(catalog: CatalogReader, networkId: string): NetworkService[] {
  return servicesOf(catalog).flatMap(({ id, name, body }) => {
    // A worker's projection may lack the task template.
    const config = body.Spec.TaskTemplate?.Networks?.find(({ Target }) => Target === networkId)
    const vip = addressOn(body.Endpoint.VirtualIPs, networkId)
    if (config === undefined && vip === undefined) return []
    return { id, name, aliases: config?.Aliases ?? [], ...(vip !== undefined && { vip }) }
  })
}

function taskEndpoint({ task, node, address }: Attachment, context: Context): NetworkEndpoint {
  const { catalog, observed } = context.view
  const reported = taskRecordOf(observed, task)
  const record = reported?.generation === task.generation ? reported : undefined
  const previous = context.previous.get(task.id)
  const state = context.isDown(node) ? 'down' : taskState(task, record, previous?.state)
  const containerId = record?.containerId || task.body.Status.ContainerStatus?.ContainerID
  const names = [
    containerName(task),
    taskHostname(catalog, task),
    ...(containerId ? [containerId.slice(0, shortIdLength)] : (previous?.names ?? [])),
  ]
  const isLocal = node === context.self
  const { Spec, Addresses = [] } = task.body
  return {
    id: task.id,
    node,
    address,
    state,
    serviceId: task.serviceId,
    names: distinct(names),
    ...(isLocal &&
      resolverSettings({
        dnsServers: task.spec.settings.DNSConfig?.Nameservers ?? [],
        hasOtherNetworks: (Spec.Networks?.length ?? 0) > Addresses.length,
      })),
  }
}

type ResolverSettings = Pick<NetworkEndpoint, 'dnsServers' | 'hasOtherNetworks' | 'resolverPid'>

/** Omits the defaults, to keep the table small. */
const resolverSettings = ({
  dnsServers = [],
  hasOtherNetworks,
  resolverPid,
}: ResolverSettings): ResolverSettings => ({
  ...(dnsServers.length > 0 && { dnsServers }),
  ...(hasOtherNetworks === true && { hasOtherNetworks }),
  ...(resolverPid !== undefined && { resolverPid }),
})

/** The catalog decides whether a task should run, and its record whether it does. */
function taskState(task: TaskView, record?: TaskRecord, previous?: EndpointState): EndpointState {
  if (task.hasEnded) return 'down'
  if (record !== undefined) return reportedState(record, task.isRunnable)
  if (!task.isRunnable || previous === 'draining') return 'draining'
  return task.state === 'running' || previous === 'ready' ? 'ready' : 'starting'
}

function reportedState(
  { state, serving, draining, pid }: TaskRecord,
  isRunnable: boolean,
): EndpointState {
  if (hasEnded(state) || (state === 'running' && !serving && pid === 0)) return 'down'
  if (!isRunnable || draining) return 'draining'
  return state === 'running' && serving ? 'ready' : 'starting'
}

/**
 * Returns the stand-alone containers of a network. Any node can publish any record, so a container
 * gets no address outside the subnet or in another node's range, and no name of a task or service.
 * The caller drops those whose address has another holder.
 */
function containerEndpoints(network: OverlayNetwork, context: Context): NetworkEndpoint[] {
  const { view, self, isDown } = context
  const { containers, nodes } = view.observed
  const endpoints = [...context.previous.values()].filter(
    (endpoint) => !isTask(endpoint) && !nodes.has(endpoint.node) && !containers.has(endpoint.node),
  )
  const subnet = parseIpv4Block(network.subnet)
  const ranges = network.ranges.flatMap(({ node, range }) =>
    parseIpv4Blocks([range]).map((block) => ({ node, block })),
  )
  const mayHold = (node: NodeId, address: number | null): boolean =>
    address !== null &&
    subnet !== null &&
    blockContains(subnet, address) &&
    !ranges.some((range) => range.node !== node && blockContains(range.block, address))
  for (const [node, records] of containers) {
    for (const [id, record] of records) {
      const { name, hostname, attachments } = record
      const attachment = attachments.find(({ networkId }) => networkId === network.id)
      if (attachment === undefined) continue
      const { address, aliases } = attachment
      if (!mayHold(node, ipv4ToNumber(address))) continue
      const names = distinct([name, hostname, id.slice(0, shortIdLength), ...aliases])
      endpoints.push({
        id,
        node,
        address,
        state: 'ready',
        names,
        ...(node === self && resolverSettings(record)),
      })
    }
  }
  if (endpoints.length === 0) return []
  const isReserved = reservedNames(network)
  return endpoints
    .filter(({ node }) => nodeById(view.catalog, node) !== undefined)
    .map((endpoint): NetworkEndpoint => ({
      ...endpoint,
      state: isDown(endpoint.node) ? 'down' : 'ready',
      names: endpoint.names.filter((name) => !isReserved(name)),
    }))
    .sort((left, right) => (rankOf(left) < rankOf(right) ? -1 : 1))
}

/** A sort key. Of two containers with one static address, one that can be reached gets it. */
const rankOf = ({ state, id, node }: NetworkEndpoint): string =>
  `${Number(state === 'down')}${id}${node}`

/** Returns a test for the names, in every form, under which DNS finds a task or a service. */
function reservedNames({ name, services, endpoints }: OverlayNetwork): (name: string) => boolean {
  const serviceNames = services.flatMap((service) => [service.name, ...service.aliases])
  const names = [
    ...serviceNames.flatMap((each) => [each, `tasks.${each}`]),
    ...endpoints.flatMap((endpoint) => (endpoint.state === 'down' ? [] : endpoint.names)),
  ].flatMap((each) => [each, `${each}.${name}`])
  const reserved = new Set(names.map((each) => each.toLowerCase()))
  return (candidate) => reserved.has(candidate.toLowerCase())
}

const distinct = (names: readonly (string | null | undefined)[]): string[] => [
  ...new Set(names.flatMap((name) => name || [])),
]
