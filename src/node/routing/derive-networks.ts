import type { NodeId } from '#mesh/base/ids.ts'
import { canonicalIp } from '#mesh/base/ip-address.ts'
import { blockContains, ipv4ToNumber, parseIpv4Block, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import { byCreation } from '#mesh/catalog/object-groups.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody, memoize } from '#model/catalog-object.ts'
import type { CallPolicy } from '#model/calls/call-grant.ts'
import { callPolicyOf, type RemovedService } from '#model/calls/call-policy.ts'
import type { NetworkIsolation } from '#model/docker.ts'
import { nodesOfSite } from '#model/cluster/sites.ts'
import { containerName, taskHostname } from '#model/container-template.ts'
import { jsonEqual } from '#model/json-equal.ts'
import {
  addressOn,
  engineResolver,
  hostOf,
  isNodeLocal,
  networksOf,
  networkView,
  type NetworkView,
} from '#model/network.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import {
  isPresent,
  presenceOf,
  taskRecordOf,
  type ClusterView,
  type TaskRecord,
} from '#model/observed.ts'
import {
  networksOfVersions,
  serviceById,
  servingOf,
  stackOfService,
  type ServiceView,
} from '#model/service.ts'
import {
  hasEnded,
  hasNetAdmin,
  taskById,
  tasksByNode,
  tasksByService,
  tasksOfNode,
  type TaskView,
} from '#model/task.ts'
import { isCanaryTask, trafficStateOf, withdrawnTaskOf } from '#model/traffic/state.ts'
import {
  ChangeTracker,
  healthIn,
  isUnreachable,
  type InputChanges,
  type RouteInput,
} from './change-tracker.ts'
import { redirectedPortsOf } from './derive-internal.ts'
import {
  hasNames,
  type EndpointState,
  type NetworkEndpoint,
  type NetworkService,
  type NetworkTable,
  type OverlayNetwork,
} from '#wire/tables/network-table.ts'
import { removedServicesOf, withRemovedServices } from './removed-services.ts'
import { withRestarts } from './restarting-services.ts'
import { withStoppingNames } from './stopping-names.ts'
import { maySleep } from './serving-tasks.ts'
import { compareText } from '#wire/tables/sorted-list.ts'

/** A task that has a node, with its address on one network. */
interface Attachment {
  readonly task: TaskView
  readonly node: NodeId
  readonly address: string
}

interface Context {
  readonly view: ClusterView
  readonly self: NodeId
  /** Returns the state of an endpoint, given its node and the state that it would otherwise have. */
  readonly onNode: (node: NodeId, state: EndpointState) => EndpointState
  readonly reachOf: (node: NodeId) => Pick<NetworkEndpoint, 'isUnreachable'>
  /** The network's endpoints in the last table, by id. */
  readonly previous: ReadonlyMap<string, NetworkEndpoint>
}

/** Docker abbreviates container ids to this length. The result is the default hostname. */
const shortIdLength = 12

/**
 * Derives the network table of one node from the catalog, the gossiped records and membership. The
 * same input always gives the same table, in the same order. An address has at most one holder.
 *
 * It recomputes only the networks that the changes since its last input affect, and in them only
 * the endpoints of the affected tasks. Whatever did not change keeps its identity.
 */
export class NetworkDeriver {
  readonly #tracker = new ChangeTracker()
  readonly #tasks = new NetworkMembers()
  readonly #services = new NetworkMembers()
  /** The networks of the last table, by id. */
  readonly #derived: Map<string, OverlayNetwork>
  /** The name and the stack of each service that has changed since the last reset, by id. */
  readonly #names = new Map<string, string>()
  /** The service of each task, which a deleted task no longer tells. */
  readonly #serviceOfTask = new Map<string, string>()
  #networks: readonly OverlayNetwork[] = []
  #hasOverlays = false

  /**
   * Creates a deriver that continues from an earlier table.
   *
   * @param previous - The last table, which stands in for missing records. After a restart of
   *   either daemon they arrive late or, from a daemon that is down, not at all, while containers
   *   keep running.
   */
  constructor(previous: NetworkTable | null = null) {
    this.#derived = new Map(previous?.networks.map((network) => [network.id, network]))
  }

  derive(input: RouteInput): NetworkTable {
    const { view, self, version } = input
    const tracked = this.#tracker.read(input)
    // This node's runtime decides whether it has any network.
    const hasOverlays = nodeById(view.catalog, self)?.runtime !== 'process'
    const changes = hasOverlays === this.#hasOverlays ? tracked : null
    this.#hasOverlays = hasOverlays

    let hasChanged = changes === null
    const affected = changes === null ? this.#reset(input) : this.#affected(input, changes)
    for (const id of affected) {
      const before = this.#derived.get(id)
      const after = hasOverlays ? this.#deriveNetwork(input, id, changes) : undefined
      if (jsonEqual(before, after)) continue
      hasChanged = true
      if (after === undefined) this.#derived.delete(id)
      else this.#derived.set(id, after)
    }

    if (hasChanged) {
      this.#networks = [...this.#derived.values()].sort((a, b) => compareText(a.name, b.name))
    }
    return { version, catalogIndex: view.catalog.index, self, networks: this.#networks }
  }

  /**
   * Rebuilds the index of which tasks and services are on which network, and returns the ids of all
   * networks.
   */
  #reset({ view: { catalog }, self }: RouteInput): Set<string> {
    this.#tasks.clear()
    this.#services.clear()
    this.#names.clear()
    this.#serviceOfTask.clear()
    const ids = networksOf(catalog).map(({ id }) => id)
    if (this.#hasOverlays) {
      for (const { id } of catalog.list('task')) {
        this.#tasks.set(id, networksOfTask(catalog, id, self))
        this.#trackService(catalog, id)
      }
      for (const { id } of catalog.list('service')) {
        this.#services.set(id, networksOfService(catalog, id))
      }
    }
    return new Set([...this.#derived.keys(), ...ids])
  }

  /** Returns the ids of the networks to recompute. It adds the tasks of changed nodes to `changes`. */
  #affected({ view: { catalog }, self }: RouteInput, changes: InputChanges): Set<string> {
    const ids = new Set(changes.networks)
    if (!this.#hasOverlays) return ids
    for (const node of changes.nodes) {
      for (const { id } of catalog.lookup(tasksByNode, node)) changes.tasks.add(id)
    }
    for (const task of changes.tasks) {
      for (const id of this.#tasks.set(task, networksOfTask(catalog, task, self))) ids.add(id)
      // A task without an address there also decides whether its service restarts.
      for (const id of this.#services.of(this.#trackService(catalog, task))) ids.add(id)
    }
    for (const service of changes.services) {
      for (const id of this.#services.set(service, networksOfService(catalog, service))) ids.add(id)
      // Its old tasks may be on a network that it has left.
      for (const task of catalog.lookup(tasksByService, service)) {
        for (const id of networksOfTask(catalog, task.id, self)) ids.add(id)
      }
    }
    if (this.#updateNames(catalog, changes.services)) {
      for (const { id, guards } of this.#derived.values()) if (guards !== undefined) ids.add(id)
    }

    if (changes.nodes.size === 0 && !changes.hasContainers) return ids
    for (const { id, isAttachable, services } of this.#derived.values()) {
      if (services.some(({ siteNodes }) => siteNodes !== undefined)) ids.add(id)
      if (isAttachable || getBody(catalog, 'network', id)?.NodeRanges !== undefined) ids.add(id)
    }
    return ids
  }

  /** Returns the id of the service that a task has, or had before its deletion. Empty if it is not known. */
  #trackService(catalog: CatalogReader, task: string): string {
    const former = this.#serviceOfTask.get(task)
    const current = getBody(catalog, 'task', task)?.ServiceID
    if (current === undefined) this.#serviceOfTask.delete(task)
    else this.#serviceOfTask.set(task, current)
    return current ?? former ?? ''
  }

  /** Records the names of changed services. Returns whether a name in a guard may have a new meaning. */
  #updateNames(catalog: CatalogReader, changed: ReadonlySet<string>): boolean {
    let hasChanged = false
    for (const id of changed) {
      const service = serviceById(catalog, id)
      const name = service && `${service.name} ${stackOfService(service) ?? ''}`
      hasChanged ||= name === undefined || name !== this.#names.get(id)
      if (name === undefined) this.#names.delete(id)
      else this.#names.set(id, name)
    }
    return hasChanged
  }

  /**
   * Derives one overlay network with its services and endpoints. Returns undefined unless this node
   * needs the network.
   */
  #deriveNetwork(
    input: RouteInput,
    id: string,
    changes: InputChanges | null,
  ): OverlayNetwork | undefined {
    const { catalog } = input.view
    const object = catalog.get('network', id)
    const network = object && networkView(object)
    if (network === undefined || network.isIngress || isNodeLocal(network.body)) return undefined
    const taskIds = this.#tasks.on(id)
    const isLocal = (task: TaskView): boolean => !task.hasEnded && taskIds.has(task.id)
    if (!network.isAttachable && !tasksOfNode(catalog, input.self).some(isLocal)) return undefined

    const tasks = [...taskIds].flatMap((task) => taskById(catalog, task) ?? []).sort(byCreation)
    const services = [...this.#services.on(id)].flatMap((one) => serviceById(catalog, one) ?? [])
    const context = contextOf(input, this.#derived.get(id))
    const endpointOf = (attachment: Attachment): NetworkEndpoint => {
      const last = context.previous.get(attachment.task.id)
      const isUnchanged = changes?.tasks.has(attachment.task.id) === false
      const hasSameStack = last?.stack === stackOfTask(attachment.task, context)
      return isUnchanged && hasSameStack && last?.address === attachment.address
        ? last
        : taskEndpoint(attachment, context)
    }
    const members = { tasks, services: services.sort(byCreation), endpointOf }
    const before = this.#derived.get(id)
    return withRestarts(deriveNetwork(network, members, context, before), input, before)
  }
}

/** Which tasks, or which services, are on which networks. */
class NetworkMembers {
  readonly #networksOf = new Map<string, readonly string[]>()
  readonly #membersOf = new Map<string, Set<string>>()

  on(network: string): ReadonlySet<string> {
    return this.#membersOf.get(network) ?? new Set()
  }

  of(member: string): readonly string[] {
    return this.#networksOf.get(member) ?? []
  }

  /** Replaces the networks of a member. Returns those that it was on, and those that it is on. */
  set(member: string, networks: readonly string[]): string[] {
    const before = this.#networksOf.get(member) ?? []
    for (const network of before) {
      const members = this.#membersOf.get(network)
      members?.delete(member)
      if (members?.size === 0) this.#membersOf.delete(network)
    }
    for (const id of networks) this.#membersOf.getOrInsertComputed(id, () => new Set()).add(member)
    if (networks.length === 0) this.#networksOf.delete(member)
    else this.#networksOf.set(member, networks)
    return [...before, ...networks]
  }

  clear(): void {
    this.#networksOf.clear()
    this.#membersOf.clear()
  }
}

/** Whether the leader has released a task's addresses while its node was lost. Its container may still run. */
const isAbandoned = (task: TaskView): boolean =>
  task.body.Addresses === undefined && !task.isRunnable && !task.hasEnded

function networksOfTask(catalog: CatalogReader, id: string, self: NodeId): readonly string[] {
  const { NodeID, Addresses } = getBody(catalog, 'task', id) ?? {}
  const local = NodeID === self ? taskById(catalog, id) : undefined
  if (local && isAbandoned(local)) return local.spec.overlayIds
  if (NodeID === undefined || Addresses === undefined) return []
  // A process has no interface on the network, so nothing would respond at its address.
  if (nodeById(catalog, NodeID)?.runtime === 'process') return []
  return Addresses.map(({ NetworkID }) => NetworkID)
}

function networksOfService(catalog: CatalogReader, id: string): string[] {
  const service = serviceById(catalog, id)
  if (service === undefined) return []
  const targets = networksOfVersions(service).map(({ Target }) => Target)
  return [...targets, ...(service.body.Endpoint.VirtualIPs ?? []).map(({ NetworkID }) => NetworkID)]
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
      const state =
        record === undefined ? endpoint.state : reportedState(record, endpoint.state !== 'draining')
      const { awaits: _former, isUnreachable: _wasUnreachable, ...rest } = endpoint
      const { node } = endpoint
      return { ...rest, ...withWait(context.onNode(node, state), record), ...context.reachOf(node) }
    })
    return withContainers({ ...network, endpoints: tasks }, [], context)
  })
  return { ...table, version: input.version, networks }
}

/** Returns the IP addresses of a node. An address with a zone means nothing on another machine. */
const ipsOf = memoize(({ address, mesh }: NodeView): string[] =>
  [address, mesh.SecondaryHost ?? '']
    .filter((host) => !host.includes('%'))
    .flatMap((host) => canonicalIp(host) ?? []),
)

/** Lists the IP addresses of the other nodes. */
export const peerAddressesOf = ({ view, self }: RouteInput): string[] =>
  nodesOf(view.catalog).flatMap((node) => (node.id === self ? [] : ipsOf(node)))

function contextOf(input: RouteInput, previous?: OverlayNetwork): Context {
  const { view, self } = input
  const onNode: Context['onNode'] = (node, state) => {
    const health = healthIn(input, node)
    if (health === 'lost' || state === 'down') return 'down'
    return health === 'silent' ? 'silent' : state
  }
  const endpoints = new Map(previous?.endpoints.map((endpoint) => [endpoint.id, endpoint]))
  const reachOf: Context['reachOf'] = (node) =>
    isUnreachable(input, node) ? { isUnreachable: true } : {}
  return { view, self, onNode, reachOf, previous: endpoints }
}

const isTask = ({ serviceId }: NetworkEndpoint): boolean => serviceId !== undefined

/** The tasks and services of one network, each in order of creation. */
interface Members {
  readonly tasks: readonly TaskView[]
  readonly services: readonly ServiceView[]
  readonly endpointOf: (attachment: Attachment) => NetworkEndpoint
}

function deriveNetwork(
  { id, name, subnet, gateway, isInternal, isAttachable, body }: NetworkView,
  members: Members,
  context: Context,
  before: OverlayNetwork | undefined,
): OverlayNetwork {
  const { catalog } = context.view
  const ranges = Object.entries(body.NodeRanges ?? {})
    .flatMap(([nodeId, range]) => {
      const node = nodeById(catalog, nodeId)
      return node === undefined ? [] : { node: node.id, range }
    })
    .sort((left, right) => (left.node < right.node ? -1 : 1))
  const services = deriveServices(context, members, id)
  const removed = removedServicesOf(catalog, members.tasks, before)
  const guards = deriveGuards(catalog, members, body.Isolation, removed)
  const settings = {
    id,
    name,
    subnet,
    gateway,
    isInternal,
    isAttachable,
    ranges,
    services,
    ...guards,
  }

  // A lost task's address may already belong to a newer one, so the newest task comes first.
  const newest = attachmentsOn(id, members.tasks).reverse()
  const endpointsOf = (isEnded: boolean): NetworkEndpoint[] =>
    newest.filter(({ task }) => task.hasEnded === isEnded).map(members.endpointOf)
  // Without its endpoint, an abandoned task of this node would lose its guard before it stops.
  const abandoned = members.tasks.filter(isAbandoned).flatMap((task): NetworkEndpoint[] => {
    const last = context.previous.get(task.id)
    return last === undefined ? [] : [{ ...last, state: 'down' }]
  })
  const ended = [...abandoned, ...endpointsOf(true)]
  const current = { ...settings, endpoints: endpointsOf(false) }
  const withRemoved = withRemovedServices(current, removed, before, body.Isolation)
  const withNames = withStoppingNames(withRemoved, before)
  return withContainers(withNames, ended, context)
}

/** Derives what the services of a network accept. A task keeps its guard after its service has left the network. */
function deriveGuards(
  catalog: CatalogReader,
  { services, tasks }: Members,
  isolation: NetworkIsolation | undefined,
  removed: readonly RemovedService[],
): Pick<OverlayNetwork, 'guards'> {
  const ids = new Set([...services.map(({ id }) => id), ...tasks.map(({ serviceId }) => serviceId)])
  const guards: Record<string, CallPolicy> = {}
  for (const id of ids) {
    const service = serviceById(catalog, id)
    const guard = service && callPolicyOf(catalog, service, isolation, removed)
    if (guard !== undefined) guards[id] = guard
  }
  return Object.keys(guards).length === 0 ? {} : { guards }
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

const attachmentsOn = (networkId: string, tasks: readonly TaskView[]): Attachment[] =>
  tasks.flatMap((task) => {
    const { node, body } = task
    const held = body.Addresses?.filter(({ NetworkID }) => NetworkID === networkId) ?? []
    return node === null ? [] : held.map((one) => ({ task, node, address: hostOf(one) }))
  })

function deriveServices(
  { view: { catalog }, self }: Context,
  { services, tasks }: Members,
  networkId: string,
): NetworkService[] {
  return services.flatMap((service) => {
    const serving = servingOf(service)
    const { id, name, body, mesh } = serving
    const config = networksOfVersions(service).find(({ Target }) => Target === networkId)
    const vip = addressOn(body.Endpoint.VirtualIPs, networkId)
    if (config === undefined && vip === undefined) return []

    const state = trafficStateOf(catalog, id)
    const { Canary } = state
    const withdrawnTask = withdrawnTaskOf(state)
    const { sleep } = mesh.traffic
    const stack = stackOfService(service)
    const httpPorts = vip === undefined ? [] : redirectedPortsOf(serving, tasks)
    const isTried = (task: TaskView): boolean => task.serviceId === id && isCanaryTask(task, Canary)
    return {
      id,
      name,
      ...(stack !== undefined && { stack }),
      aliases: config?.Aliases ?? [],
      ...(vip !== undefined && { vip }),
      ...(httpPorts.length > 0 && { httpPorts }),
      ...(mesh.listsUnhealthyTasks && { listsUnhealthyTasks: true }),
      ...(mesh.prefersLocal && { prefersLocal: true }),
      ...(mesh.siteLabel !== null && { siteNodes: nodesOfSite(catalog, self, mesh.siteLabel) }),
      ...(withdrawnTask !== undefined && { withdrawnTask }),
      ...(sleep && maySleep(serving) && { sleepsAfterMs: sleep.idleMs }),
      ...(Canary && {
        canary: { percent: Canary.Percent, tasks: tasks.filter(isTried).map((task) => task.id) },
      }),
    }
  })
}

function stackOfTask({ serviceId }: TaskView, { view }: Context): string | undefined {
  const service = serviceById(view.catalog, serviceId)
  return service && stackOfService(service)
}

function taskEndpoint({ task, node, address }: Attachment, context: Context): NetworkEndpoint {
  const { catalog, observed } = context.view
  const reported = taskRecordOf(observed, task)
  const record = reported?.generation === task.generation ? reported : undefined
  const previous = context.previous.get(task.id)
  const state = context.onNode(node, taskState(task, record, context))
  const containerId = record?.containerId || task.body.Status.ContainerStatus?.ContainerID

  const names = [
    containerName(task),
    taskHostname(catalog, task),
    ...(containerId ? [containerId.slice(0, shortIdLength)] : (previous?.names ?? [])),
  ]

  const isLocal = node === context.self
  const stack = stackOfTask(task, context)
  return {
    id: task.id,
    node,
    address,
    ...withWait(state, record),
    ...context.reachOf(node),
    serviceId: task.serviceId,
    ...(stack !== undefined && { stack }),
    names: distinct(names),
    ...(isLocal && resolverOfTask(task, record?.pid ?? previous?.resolverPid ?? 0)),
  }
}

/** Returns where a local task's queries for outside names go. `pid` is 0 unless its container runs. */
function resolverOfTask(task: TaskView, pid: number): ResolverSettings {
  const { Spec, Addresses = [] } = task.body
  const hasOtherNetworks = (Spec.Networks?.length ?? 0) > Addresses.length
  // The engine's resolver would send the queries back.
  const own = task.spec.settings.DNSConfig?.Nameservers ?? []
  const dnsServers = own.filter((server) => server !== engineResolver)
  if (dnsServers.length === 0) return resolverSettings({ hasOtherNetworks })

  const resolverPid = task.hasEnded ? 0 : pid
  return {
    ...resolverSettings({ dnsServers, hasOtherNetworks, ...(resolverPid > 0 && { resolverPid }) }),
    ...(hasNetAdmin(task) && { hasNetAdmin: true }),
  }
}

const withWait = (
  state: EndpointState,
  record: TaskRecord | undefined,
): Pick<NetworkEndpoint, 'state' | 'awaits'> =>
  state === 'starting' && record?.awaits !== undefined
    ? { state, awaits: record.awaits }
    : { state }

type ResolverSettings = Pick<
  NetworkEndpoint,
  'dnsServers' | 'hasOtherNetworks' | 'resolverPid' | 'hasNetAdmin'
>

/** Returns an endpoint's DNS resolver settings without the defaults, to keep the table small. */
const resolverSettings = ({
  dnsServers = [],
  hasOtherNetworks,
  resolverPid,
}: ResolverSettings): ResolverSettings => ({
  ...(dnsServers.length > 0 && { dnsServers }),
  ...(hasOtherNetworks === true && { hasOtherNetworks }),
  ...(resolverPid !== undefined && { resolverPid }),
})

/**
 * Returns the state of a task's endpoint. The catalog decides whether a task should run, and its
 * record whether it does.
 */
function taskState(
  task: TaskView,
  record: TaskRecord | undefined,
  context: Context,
): EndpointState {
  const previous = context.previous.get(task.id)?.state
  if (task.hasEnded) return 'down'
  if (record !== undefined) return reportedState(record, task.isRunnable)
  if (!task.isRunnable || previous === 'draining') return 'draining'
  if (previous === 'ready') return 'ready'
  // The catalog still lists the tasks that a reboot ended. It decides only where no record can come.
  const { observed } = context.view
  const node = task.node ?? context.self
  const hasNoDaemon = !isPresent(presenceOf(observed, node)) && observed.dataPath.get(node) === true
  return task.state === 'running' && hasNoDaemon ? 'ready' : 'starting'
}

function reportedState(
  { state, serving, draining, pid, isUnconfirmed }: TaskRecord,
  isRunnable: boolean,
): EndpointState {
  if (hasEnded(state) || (state === 'running' && !serving && pid === 0)) return 'down'
  if (!isRunnable || draining) return 'draining'
  if (isUnconfirmed === true) return 'silent'
  return state === 'running' && serving ? 'ready' : 'starting'
}

/**
 * Returns the stand-alone containers of a network. Any node can publish any record, so a container
 * gets no address outside the subnet or in another node's range, and no name of a task or service.
 * The caller drops those whose address has another holder.
 */
function containerEndpoints(network: OverlayNetwork, context: Context): NetworkEndpoint[] {
  const { view, self, onNode } = context

  const endpoints = [...context.previous.values()].filter(
    (endpoint) => !isTask(endpoint) && awaitsRecord(endpoint, context),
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

  for (const [node, records] of view.observed.containers) {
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
      state: onNode(endpoint.node, 'ready'),
      names: endpoint.names.filter((name) => !isReserved(name)),
    }))
    .sort((left, right) => (rankOf(left, context) < rankOf(right, context) ? -1 : 1))
}

/**
 * Whether the record of a container may still come, so that it stays as it was in the last table. Other
 * nodes keep the records of a restarted daemon, but the daemon itself must inspect each container again.
 */
function awaitsRecord({ id, node, address }: NetworkEndpoint, { view, self }: Context): boolean {
  const { containers, nodes, restoring } = view.observed
  const records = containers.get(node)
  const isRestoring = node === self && restoring?.has(self) === true
  if (records === undefined) return isRestoring || !nodes.has(node)
  if (!isRestoring || records.has(id)) return false

  // A new container must not get the names of the former holder of its address.
  const reported = [...records.values()].flatMap(({ attachments }) => attachments)
  return reported.every((attachment) => attachment.address !== address)
}

/**
 * Returns the sort key that decides which container gets a contested address; the lowest wins. A
 * static address stays with its container, unless that container's node is lost.
 */
function rankOf({ state, id, node, address }: NetworkEndpoint, { previous }: Context): string {
  const last = previous.get(id)
  const isHolder = last?.node === node && last.address === address && state !== 'down'
  return `${Number(!isHolder)}${Number(state !== 'ready')}${id}${node}`
}

/** Returns a test for the names, in every form, under which DNS finds a task or a service. */
function reservedNames({ name, services, endpoints }: OverlayNetwork): (name: string) => boolean {
  const serviceNames = services
    .filter(hasNames)
    .flatMap((service) => [service.name, ...service.aliases])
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
