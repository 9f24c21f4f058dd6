// A worker's model of the route table: listener → route → upstream → endpoints.
import type { AddressHolder } from '#model/edge/container-record.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import type { EntryPoint } from '#model/edge/route-model.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { isTransparent } from '#model/labels/ingress-options.ts'
import { DisruptionTable } from '#model/traffic/disruption.ts'
import { hash32 } from '#mesh/base/hash.ts'
import { ipv4ToNumber } from '#mesh/base/ipv4.ts'
import { parseAddress, type Address, type TransparentSource } from '#platform/io/loop.ts'
import {
  allEndpointsOf,
  isPrivatePort,
  type EdgeUpstreamConfig,
  type Endpoint,
  type ListenerConfig,
  type ListenerOptions,
  type LocalTask,
  type Peer,
  type RouteOptions,
  type RouteTable,
  type UpstreamControl,
  type UpstreamOptions,
  type UpstreamReadiness,
} from '#wire/tables/route-table.ts'
import { edgeUpstreamKey, listenerKey, type ListenerKey } from '#wire/ingress-series.ts'
import { PrivateAddresses } from '../listener/private-addresses.ts'
import { ControlStats } from '../stats/control-stats.ts'
import { loginServersOf } from './login-servers.ts'
import { containerCheckId } from './health-checker.ts'
import { Neighbours } from './neighbours.ts'
import { PendingRequests } from './pending-requests.ts'
import { SourcePolicy } from './source-address.ts'
import { WaitPeriod } from './wait-period.ts'

/** A published port and its route. It is replaced when its entry in the route table changes. */
export interface Listener {
  /** The id of its traffic counters. */
  readonly key: string
  readonly port: number
  readonly options: ListenerOptions
  /**
   * Where the port's traffic goes. An entry point's own route has no endpoints. The edge's routes
   * choose another one.
   */
  readonly route: Route
  /** The edge's entry point on this port. Null if the port is published by a service. */
  readonly entryPoint: EntryPoint | null
  /** For an entry point with an address: its addresses, subnets and interfaces. */
  readonly listen?: readonly string[]
  /** The table entry that it was derived from. */
  readonly config: ListenerConfig
}

/** The listener of an entry point with an address. It shares its options and counters with the port's own listener. */
export type PrivateListener = Listener & Required<Pick<Listener, 'listen'>>

const noPrivateListeners: readonly PrivateListener[] = []

/** What a request needs of its listener. A subrequest has no entry in the route table. */
export type RequestListener = Omit<Listener, 'key' | 'config'>

/** Sends the traffic that it matches to an upstream. */
export interface Route {
  readonly options: RouteOptions & Pick<ListenerOptions, 'accessLogEvery'>
  readonly upstream: Upstream
}

/**
 * The tasks that serve one port of a service, which Envoy calls a cluster. The object is updated in
 * place, so that a client that waits or retries sees the current endpoints.
 */
export class Upstream implements ListenerKey {
  /** Identifies it across tables. */
  readonly key: string
  /** Identifies it in the counts that all threads share. */
  readonly countKey: number
  readonly protocol: 'tcp' | 'udp'
  /** It is behind routes of the edge, and not behind a published port. */
  readonly isEdge: boolean
  /** It is behind a port of `mesh.http`. */
  readonly isInternal: boolean
  /** The id of its HTTP counters. */
  seriesId = ''
  serviceId = ''
  /** The published port, or at the edge the target port. Each endpoint has its own target port. */
  port = 0
  serviceName = ''
  /** How HTTP requests are sent to the tasks. */
  scheme: EdgeUpstreamConfig['scheme'] = 'http'
  /** How a task's certificate is verified, for `https`. Undefined if it is not verified. */
  verification: EdgeUpstreamConfig['verification']
  serverName: string | undefined
  options: UpstreamOptions
  /** Whether tasks are dialled from the client's address, where that is possible. */
  isTransparent = false
  endpoints: readonly Endpoint[] = []
  readiness: UpstreamReadiness | undefined
  readonly waitPeriod = new WaitPeriod()
  /** See `EdgeUpstreamConfig.lingering`. They are no hosts for `LoadBalancer.pick`. */
  lingering: readonly Endpoint[] | undefined
  /** An update is in progress, so the request for a missing asset may be repeated on another version. */
  hasVersions = false
  control: UpstreamControl | undefined
  /** Some of its endpoints are servers outside the cluster. */
  hasServers = false
  /** Its service prefers a site, and some of its endpoints are at another. */
  hasSites = false
  /** It has left the route table. This is final. */
  isRemoved = false
  /** The number of round-robin picks so far. */
  pickSequence = 0
  #config: ListenerConfig | EdgeUpstreamConfig | undefined

  constructor(config: ListenerConfig | EdgeUpstreamConfig) {
    this.key = 'key' in config ? config.key : listenerKey(config)
    this.countKey = hash32(this.key) | 0
    this.isInternal = 'key' in config && config.isInternal === true
    this.isEdge = 'key' in config && !this.isInternal
    this.protocol = config.protocol
    this.options = config.options
    this.update(config)
  }

  update(config: ListenerConfig | EdgeUpstreamConfig): this {
    if (config === this.#config) return this
    this.#config = config
    this.serviceId = config.serviceId
    this.port = config.port
    this.serviceName = config.serviceName
    this.options = config.options
    this.isTransparent = isTransparent(config.options, config.protocol)
    this.endpoints = config.endpoints
    this.hasSites = config.endpoints.some(({ isOffSite }) => isOffSite)
    this.readiness = config.readiness
    this.hasVersions = config.endpoints.some(({ version }) => version !== undefined)
    this.control = config.control
    this.seriesId = this.isEdge ? edgeUpstreamKey(config) : this.key
    if ('scheme' in config) {
      this.scheme = config.scheme
      this.lingering = config.lingering
      this.verification = config.verification
      this.serverName = config.serverName
      this.hasServers = config.endpoints.at(-1)?.server !== undefined
    }
    return this
  }
}

/** The part of a dial that selects the address of a local task. */
interface LocalTarget extends Pick<Endpoint, 'task' | 'generation' | 'targetPort'> {
  readonly isEdge?: boolean
}

/** Holds a worker's current route table, indexed for lookups on the data path. */
export class RouteIndex {
  readonly controlStats = new ControlStats()
  /** What restarts have cost the clients since the worker's last report. */
  readonly disruptions = new DisruptionTable()
  readonly pending: PendingRequests
  readonly neighbours: Neighbours
  readonly privateAddresses: PrivateAddresses
  readonly #clock: Clock
  #table: RouteTable | null = null
  #listeners = { tcp: new Map<number, Listener>(), udp: new Map<number, Listener>() }
  /** By TCP port. */
  readonly #privateListeners = new Map<number, readonly PrivateListener[]>()
  #upstreams: ReadonlyMap<string, Upstream> = new Map()
  /** The routes to the edge's upstreams, by upstream key. */
  #edgeRoutes: ReadonlyMap<string, Route> = new Map()
  /** The listeners of the ports of `mesh.http`, by upstream key. They share one socket for each network. */
  readonly #internalListeners = new Map<string, Listener>()
  #loginServers: readonly EdgeUpstreamConfig[] = []
  #localTasks: ReadonlyMap<string, LocalTask> = new Map()
  #peers: ReadonlyMap<string, Peer> = new Map()
  /** A cache of the parsed addresses of local tasks. */
  readonly #addresses = new Map<string, Address | null>()
  readonly #sourcePolicies = new Map<string, SourcePolicy>()
  /** The node of each routed task. It is built on first use. */
  #nodeByTask: Map<string, string> | null = null
  /** Local and remote tasks that were reported as draining ahead of the table. */
  readonly #draining = new Set<string>()
  /** Asks the daemon to wake a service. It is called often while clients wait. */
  readonly requestWake: (serviceId: string) => void

  constructor(clock: Clock, requestWake: (serviceId: string) => void = () => {}) {
    this.#clock = clock
    this.pending = new PendingRequests(clock, this.disruptions)
    this.neighbours = new Neighbours(clock)
    this.privateAddresses = new PrivateAddresses(clock)
    this.requestWake = requestWake
  }

  /** The current route table. Null until the first table arrives. */
  get table(): RouteTable | null {
    return this.#table
  }

  /** Replaces the table, and notifies the clients that are waiting for a task. */
  replace(table: RouteTable): void {
    const before = this.#table
    this.#table = this.neighbours.routes = table
    if (table.edge !== before?.edge || table.self !== before?.self) {
      this.#loginServers = loginServersOf(table.edge?.http ?? [], table.self)
    }
    this.#updateListeners(table)
    this.#addresses.clear()
    this.#sourcePolicies.clear()
    this.#localTasks = new Map(table.localTasks.map((task) => [task.task, task]))
    if (table.peers !== before?.peers) {
      this.#peers = new Map(table.peers.map((peer) => [peer.node, peer]))
    }
    this.#nodeByTask = null
    for (const task of this.#draining) {
      if (!this.#localTasks.has(task) && this.#nodeOf(task) === undefined) {
        this.#draining.delete(task)
      }
    }

    const nowMs = this.#clock.monotonicMs()
    for (const { waitPeriod, readiness } of this.#upstreams.values()) {
      waitPeriod.update(readiness, nowMs, before === null)
    }
    this.pending.onHostsChanged()
    this.pending.keepOnly(this.#upstreams)
  }

  listener(port: number, protocol: ListenerConfig['protocol'] = 'tcp'): Listener | undefined {
    return this.#listeners[protocol].get(port)
  }

  privateListeners(port: number): readonly PrivateListener[] {
    return this.#privateListeners.get(port) ?? noPrivateListeners
  }

  internalListener(upstreamKey: string): Listener | undefined {
    return this.#internalListeners.get(upstreamKey)
  }

  /**
   * Returns what has taken the place of a connection's listener in the current table. A connection never
   * passes to or from an entry point with an address, and loses one that has other addresses or has become private.
   */
  currentOf({ port, route, entryPoint, listen }: RequestListener): Listener | undefined {
    if (route.upstream.isInternal) return this.internalListener(route.upstream.key)
    if (listen !== undefined) {
      return this.privateListeners(port).find(
        (it) =>
          it.entryPoint?.name === entryPoint?.name &&
          !it.entryPoint?.privacy === !entryPoint?.privacy &&
          hasSameItems(it.listen, listen),
      )
    }
    const current = this.listener(port)
    return current && isPrivatePort(current.config) ? undefined : current
  }

  /** The ids of the traffic counters of all listeners. */
  get listenerKeys(): Set<string> {
    const published = this.#table?.listeners.map(listenerKey) ?? []
    return new Set([...published, ...this.#internalListeners.keys()])
  }

  internalPortsOf(task: string): LocalTask['internalPorts'] {
    return this.#localTasks.get(task)?.internalPorts
  }

  upstream(key: string): Upstream | undefined {
    return this.#upstreams.get(key)
  }

  /** Returns the route to one of the table's `edgeUpstreams`, or to a login's server. */
  routeTo(upstreamKey: string): Route | undefined {
    return this.#edgeRoutes.get(upstreamKey)
  }

  isPeer(node: string): boolean {
    return this.#peers.has(node)
  }

  peer(node: string): Peer | undefined {
    return this.#peers.get(node)
  }

  /** Stops new connections to a task of this node. */
  markDraining(task: string): void {
    this.#draining.add(task)
  }

  /** Stops new connections to a remote task. It is ignored unless `node` runs that task. */
  markRemoteDraining(node: string, task: string): void {
    if (this.#nodeOf(task) === node) this.#draining.add(task)
  }

  /**
   * Records the result of a server's health check. A server outside the cluster that fails its
   * health check is treated like a draining task.
   */
  setServerHealth(server: string, isHealthy: boolean): void {
    if (isHealthy) this.#draining.delete(server)
    else this.#draining.add(server)
    this.pending.onHostsChanged()
  }

  /**
   * Takes the containers that fail their health check out of their upstreams. If all of an upstream fail,
   * all stay, as in Envoy's panic mode.
   */
  excludeFailingContainers(failures: ReadonlyMap<string, string>): void {
    for (const { key, healthCheck, endpoints } of this.#table?.edgeUpstreams ?? []) {
      const upstream = healthCheck && this.#upstreams.get(key)
      if (upstream === undefined) continue
      const passing = endpoints.filter(({ task }) => !failures.has(containerCheckId(key, task)))
      upstream.endpoints = passing.length > 0 ? passing : endpoints
    }
  }

  isDraining(task: string): boolean {
    return this.#draining.has(task)
  }

  /** Returns the address to dial. Null if the task is not local, is draining, or has another generation. */
  localAddressOf({ task, generation, targetPort, isEdge = false }: LocalTarget): Address | null {
    const local = this.#localTasks.get(task)
    if (local === undefined || local.draining || this.isDraining(task)) return null
    if (local.generation !== generation) return null
    const target = local.targets[targetPort] ?? ''
    const hasOwnHost = isEdge && local.edgeHost !== undefined && target !== ''
    const address = hasOwnHost ? `${local.edgeHost}:${targetPort}` : target
    return this.#addresses.getOrInsertComputed(address, parseAddress)
  }

  /** Returns what holds the address of a local stand-alone container. Undefined for a task. */
  holderOf(task: string): AddressHolder | undefined {
    return this.#localTasks.get(task)?.holder
  }

  /** Returns the policy for the source addresses of a local task's clients. Undefined: all get the gateway's. */
  sourcePolicyOf(task: string): SourcePolicy | undefined {
    const targets = this.#localTasks.get(task)?.transparent
    if (targets === undefined) return undefined
    return this.#sourcePolicies.getOrInsertComputed(
      task,
      () => new SourcePolicy(targets, this.neighbours, this.#table?.pseudoAddressKey ?? ''),
    )
  }

  /** Returns the address from which to dial `host`, if that is on an overlay network of the task. */
  gatewayOf(task: string, host: string): TransparentSource | undefined {
    const gateway = this.#localTasks.get(task)?.gateways?.[host]
    return gateway === undefined ? undefined : { address: ipv4ToNumber(gateway) ?? 0 }
  }

  #updateListeners({ listeners: configs, edge, edgeUpstreams = [] }: RouteTable): void {
    const listeners = { tcp: new Map<number, Listener>(), udp: new Map<number, Listener>() }
    const upstreams = new Map<string, Upstream>()
    const entryPointNamed = (name?: string): EntryPoint | null =>
      edge?.entryPoints.find((it) => it.name === name) ?? null
    this.#privateListeners.clear()
    for (const config of configs) {
      const previous = this.listener(config.port, config.protocol)
      const entryPoint = entryPointNamed(config.entryPoint)
      const isUnchanged = previous?.config === config && previous.entryPoint === entryPoint
      const listener = isUnchanged ? previous : this.#buildListener(config, entryPoint)
      listeners[config.protocol].set(config.port, listener)
      upstreams.set(listener.key, listener.route.upstream)

      const own = config.privateEntryPoints?.map(({ name, listen }) => ({
        ...listener,
        entryPoint: entryPointNamed(name),
        listen,
      }))
      if (own !== undefined) this.#privateListeners.set(config.port, own)
    }

    const edgeRoutes = new Map<string, Route>()
    this.#internalListeners.clear()
    for (const config of [...edgeUpstreams, ...this.#loginServers]) {
      const upstream = this.#upstreams.get(config.key)?.update(config) ?? new Upstream(config)
      upstreams.set(config.key, upstream)
      const { key, port, options } = config
      const route = { options, upstream }
      if (upstream.isInternal) {
        this.#internalListeners.set(key, { key, port, options, route, entryPoint: null, config })
      } else edgeRoutes.set(key, route)
    }
    this.#edgeRoutes = edgeRoutes

    for (const [key, upstream] of this.#upstreams) upstream.isRemoved = !upstreams.has(key)
    this.#listeners = listeners
    this.#upstreams = upstreams
    const controls: UpstreamControl[] = []
    for (const { control } of upstreams.values()) if (control !== undefined) controls.push(control)
    this.controlStats.keepOnly(controls)
  }

  /**
   * Builds a listener with its route and upstream. The table has one set of options for each port,
   * and each of the three sees its part of them.
   */
  #buildListener(config: ListenerConfig, entryPoint: EntryPoint | null): Listener {
    const { port, options } = config
    const key = listenerKey(config)
    const upstream = this.#upstreams.get(key)?.update(config) ?? new Upstream(config)
    return { key, port, options, route: { options, upstream }, entryPoint, config }
  }

  #nodeOf(task: string): string | undefined {
    if (this.#nodeByTask === null) {
      this.#nodeByTask = new Map()
      for (const upstream of this.#upstreams.values()) {
        for (const { task, node } of allEndpointsOf(upstream)) this.#nodeByTask.set(task, node)
      }
    }
    return this.#nodeByTask.get(task)
  }
}
