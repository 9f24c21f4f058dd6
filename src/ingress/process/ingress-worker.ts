import { ConcurrencyLimiter, type AdmissionLimits } from '#mesh/base/admission-limits.ts'
import { InvariantError, unreachable } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { DilatedClock } from '#mesh/base/dilated-clock.ts'
import { HandshakeQueue } from '#mesh/base/handshake-queue.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import type { CloseCause, Loop } from '#platform/io/loop.ts'
import { exhaustionAdvice, type ResourceExhaustion } from '#platform/io/resource-exhaustion.ts'
import type { TcpMemory } from '#platform/io/tcp-memory.ts'
import { threadCpuMs } from '#platform/runtime/idle-memory.ts'
import { Overlay } from '../overlay/overlay.ts'
import { applyNetworkDelta } from '#wire/tables/network-delta.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import { applyRouteDelta } from '#wire/tables/route-delta.ts'
import { tunnelTimeoutMs, type RouteTable } from '#wire/tables/route-table.ts'
import { ErrorTable, type IngressErrorEvent } from '#wire/ingress-errors.ts'
import { failingServersOf, type RefusalReason } from '#wire/ingress-series.ts'
import { nodeChainOf } from '#mesh/identity/data-path-certificate.ts'
import type { TunnelIdentity } from '#wire/ingress-message.ts'
import { WorkerDetours } from '../detour/worker-detours.ts'
import { edgeHandshakeLimits } from '../entry-point/entry-connection.ts'
import type { SpoolOptions } from '../http/buffering/spool.ts'
import { AccessLog } from '../proxy/access-log.ts'
import { HttpConnectionManager } from '../http/http-connection-manager.ts'
import type { GatewayError } from '../proxy/http-context.ts'
import { sendOnSocket } from '../http/h1/socket-client.ts'
import type { IngressCapacity } from '../limits/capacity.ts'
import { NodeLoad } from '../limits/node-load.ts'
import type { SharedCounts } from '../limits/shared-counts.ts'
import { StalledDownloads } from '../limits/stalled-downloads.ts'
import {
  isDataPath,
  type BindAddress,
  type BindChange,
  type PortKey,
} from '../listener/bind-address.ts'
import { ConnectionLimiter } from '../listener/connection-limiter.ts'
import { ListenerManager } from '../listener/listener-manager.ts'
import type { BucketTable } from '../middleware/bucket-table.ts'
import { PeerStatsMap, TrafficStatsMap } from '../stats/traffic-stats.ts'
import { ConnectingRelays } from '../tcp/connecting-relays.ts'
import { TcpListener } from '../tcp/tcp-listener.ts'
import { CredentialStore } from '../tls/credential-store.ts'
import {
  bulkProtocol,
  connectionTimedOut,
  packetProtocol,
  type SecureChannels,
} from '../tls/secure-channel.ts'
import { TlsAcceptors } from '../tls/tls-acceptors.ts'
import type { TlsProvider } from '../tls/tls-codec.ts'
import { WindowPool } from '../tunnel/flow-control.ts'
import { maxLinkStreams } from '../tunnel/peer-link.ts'
import { pressureTask } from '../tunnel/tunnel-frame.ts'
import { TunnelPool } from '../tunnel/tunnel-pool.ts'
import { maxStreamsPerPeer, TunnelServer } from '../tunnel/tunnel-server.ts'
import type { DatagramLoop } from '../datagram/datagram-loop.ts'
import { DatagramBudget } from '../datagram/datagram-queue.ts'
import { InternalCalls } from '../upstream/internal-calls.ts'
import { UdpListener } from '../udp/udp-listener.ts'
import { ClusterDialer, type Dialer } from '../upstream/dialer.ts'
import { HealthChecker } from '../upstream/health-checker.ts'
import { ActiveConnections, LoadBalancer } from '../upstream/load-balancer.ts'
import { LocalDialer } from '../upstream/local-dialer.ts'
import { RouteIndex } from '../upstream/route-index.ts'
import { ServerDialer } from '../upstream/server-dialer.ts'
import { TlsDialer } from '../upstream/tls-dialer.ts'
import { DrainTracker } from './drain-tracker.ts'
import { LineQueue } from './line-queue.ts'
import type { FromWorker, IngressWorkerOptions, ToWorker } from './worker-message.ts'

export interface IngressWorkerDeps {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
  readonly channels: SecureChannels
  /** TLS for the edge. */
  readonly tls: TlsProvider
  /** Limits on the edge's TLS handshakes in progress. Default: `edgeHandshakeLimits`. */
  readonly handshakeLimits?: AdmissionLimits | undefined
  readonly clock: Clock
  /**
   * The clock for timeouts that wait for a peer, also in `channels`. The daemon sets the factor by
   * which it stretches them.
   */
  readonly peerClock: DilatedClock
  readonly random: Random
  readonly counts: SharedCounts
  readonly capacity: IngressCapacity
  readonly buckets: BucketTable
  /** Whether this is the one worker that fetches CrowdSec's ban lists. */
  readonly fetchesBans: boolean
  readonly spool?: SpoolOptions | undefined
  /**
   * Reads the kernel's use of TCP memory. Without it, the node never has pressure on its TCP
   * memory.
   */
  readonly readTcpMemory?: () => TcpMemory | null
  /** Sends a message to the main thread. */
  readonly send: (message: FromWorker) => void
}

/** The reasons of a dial that got no TCP connection. Overload causes none of them. */
const connectFailures: ReadonlySet<string> = new Set([
  connectionTimedOut,
  'refused' satisfies CloseCause,
  'unreachable' satisfies CloseCause,
  'ECONNREFUSED',
  'EHOSTUNREACH',
  'ENETUNREACH',
])
const countersIntervalMs = 1000
const slowdownMs = 60_000
const wakeIntervalMs = 250
/** While the node is nearly full, idle connections are closed at most this often. */
const shedDelayMs = 100
/** During a graceful shutdown, how often the worker checks whether all connections have ended. */
const finishPollMs = 20
/** A retired worker stays this long after its last connection, for the handshakes that it has accepted. */
const retiredQuietMs = 2000

/**
 * The data plane of one worker thread. It wires the listeners, the HTTP proxy, the dialers, the
 * tunnels and the overlay together, and applies the messages of the main thread to them.
 */
export class IngressWorker {
  readonly load: NodeLoad
  readonly #options: IngressWorkerOptions
  readonly #deps: IngressWorkerDeps
  readonly #routes: RouteIndex
  readonly #internalCalls: InternalCalls
  /** The services for which a wake was requested within `wakeIntervalMs`. */
  readonly #waking = new Set<string>()
  readonly #credentials = new CredentialStore()
  readonly #listenerStats = new TrafficStatsMap()
  readonly #taskStats = new TrafficStatsMap()
  readonly #peerStats = new PeerStatsMap()
  readonly #acceptors: TlsAcceptors
  readonly #dialer: TlsDialer
  readonly #listeners: ListenerManager
  readonly #http: HttpConnectionManager
  readonly #detours: WorkerDetours
  readonly #tunnelServer: TunnelServer
  readonly #tunnelPool: TunnelPool
  readonly #overlay: Overlay
  readonly #health: HealthChecker
  readonly #drains: DrainTracker
  readonly #stalls: StalledDownloads
  readonly #accessLog: AccessLog
  readonly #accessFile: LineQueue
  readonly #history: LineQueue
  readonly #errors = new ErrorTable()
  readonly #warningThrottle: LogThrottle
  /**
   * Limits repeated warnings about failed and refused requests. It is separate from
   * `#warningThrottle`, whose entries remote addresses can evict.
   */
  readonly #gatewayErrorThrottle: LogThrottle
  #cancelSlowdown = (): void => {}
  /**
   * Stops the timer that reports the counters. Null until the first message, so that a standby is
   * not woken.
   */
  #cancelCounters: (() => void) | null = null
  #identity: TunnelIdentity | null = null
  /** The addresses of the data path that the main thread has found free, and those with a listener, by host. */
  readonly #dataPaths = new Map<string, BindAddress>()
  readonly #listeningHosts = new Set<string>()
  #networks: NetworkTable | null = null
  #isFinishing = false
  #cancelShed: (() => void) | null = null
  #cancelFinishPoll = (): void => {}

  constructor(options: IngressWorkerOptions, deps: IngressWorkerDeps) {
    this.#options = options
    this.#deps = deps
    const { loop, datagrams, clock, random, send } = deps
    const routes = new RouteIndex(clock, (serviceId) => this.#requestWake(serviceId))
    this.#routes = routes
    this.#internalCalls = new InternalCalls(routes)
    const tunnelDeps = { loop, clock, peers: this.#peerStats, windows: WindowPool.forWorker() }
    this.#warningThrottle = new LogThrottle(clock)
    this.#gatewayErrorThrottle = new LogThrottle(clock)

    const localDialer = new LocalDialer({
      loop,
      clock,
      datagrams,
      routes,
      maxFlows: options.maxFlows,
      traffic: this.#taskStats,
      onExhausted: (resource) => this.#warnExhausted(resource),
      onPseudoAddress: (line) => this.#accessLog.addPseudoAddress(line),
    })
    this.load = this.#createLoad(localDialer)
    this.#stalls = this.#createStalls()

    // The paths to and from other nodes.
    this.#detours = this.#createDetours()
    this.#tunnelPool = new TunnelPool({
      ...tunnelDeps,
      clock: deps.peerClock,
      tunnelClock: clock,
      random,
      detours: this.#detours.dialer,
      hasLanes: (node) => this.#overlay.hasLanes(node),
      onWayChanged: (node) => this.#overlay.renewPeer(node),
      timeoutMs: () => tunnelTimeoutMs(routes.table),
      onReachable: () => routes.pending.onHostsChanged(),
      onDrain: (node, task) => {
        if (task === pressureTask) return this.#stalls.onPeerPressure(node)
        routes.markRemoteDraining(node, task)
        this.#onRoutesChanged()
        this.#http.onTaskDrain(node, task)
      },
      onStatus: (node, isReachable, way, hasSmallSegments) => {
        const relay = way !== 'direct' && { relay: way }
        send({ kind: 'peer-status', node, isReachable, hasSmallSegments, ...relay })
      },
      onRefused: (node, reason) => this.#warn('no tunnel to a peer', node, reason),
    })
    this.#tunnelServer = new TunnelServer({
      ...tunnelDeps,
      routes,
      relay: this.#detours.relay,
      dialer: localDialer,
      traffic: this.#taskStats,
      admitsDial: (peer, request) => this.#internalCalls.admitsPeer(peer, request),
      admitsStream: (peer, streams) => this.load.admitsPeerStream(peer, streams),
      onRefused: (remote, reason) => this.#warn('refused on the data path', remote, reason),
      onPeerConnected: (peer) => this.#tunnelPool.linkTo(peer)?.notifyInbound(),
    })
    this.#overlay = this.#createOverlay()

    // The proxy for this node's clients.
    this.#acceptors = this.#createAcceptors()
    const dialer = this.#createDialer(localDialer)
    this.#dialer = dialer
    this.#accessLog = new AccessLog(clock, (batch) => send({ kind: 'access', batch }))
    this.#accessFile = new LineQueue(clock, (batch) => send({ kind: 'access-text', ...batch }))
    this.#history = new LineQueue(clock, (batch) => send({ kind: 'history-text', ...batch }))
    this.#http = new HttpConnectionManager({
      loop,
      routes,
      dialer,
      clock,
      random,
      isSilent: (node) => this.#tunnelPool.linkTo(node)?.isSilent ?? false,
      accessLog: this.#accessLog,
      writeAccessLine: (line) => this.#accessFile.add(line),
      writeHistory: (text) => this.#history.add(text),
      load: this.load,
      onGatewayError: (error) => this.#warnGatewayError(error),
      onErrorResponse: (error) => this.#recordError(error),
      buckets: deps.buckets,
      shareBanLists: deps.fetchesBans ? (lists) => send({ kind: 'ban-lists', lists }) : undefined,
      onBouncerFailure: (server, reason) => this.#warn('cannot ask CrowdSec', server, reason),
      spool: deps.spool,
      keyAuthorizationOf: (token) => this.#credentials.keyAuthorizationOf(token),
      onRouteError: (route, error) => this.#warnRouteError(route, error),
    })
    this.#listeners = this.#createListenerManager(dialer)

    this.#health = new HealthChecker({
      clock,
      send: sendOnSocket,
      onChanged: (server, failure) => this.#onServerHealth(server, failure),
    })
    this.#drains = new DrainTracker({
      clock,
      isDropped: (task) => this.#tunnelServer.isDrainAcknowledged(task),
      countOpen: (task) => this.#taskStats.openOf(task),
      report: (task, open) => send({ kind: 'open-connections', task, open }),
    })
  }

  /** Applies a message from the main thread. */
  receive(message: ToWorker): void {
    this.#cancelCounters ??= this.#deps.clock.every(countersIntervalMs, () => {
      this.reportCounters()
      this.#shedIdle()
      this.#stalls.check()
    })

    switch (message.kind) {
      case 'identity':
        return this.#setIdentity(message.identity)
      case 'routes':
        return this.#setRoutes(message.table)
      case 'routes-changed':
        return this.#setRoutes(applyRouteDelta(this.#routes.table, message.change))
      case 'networks':
        return this.#setNetworks(message.table)
      case 'networks-changed':
        return this.#setNetworks(applyNetworkDelta(this.#networks, message.change))
      case 'edge-credentials':
        if (message.credentials === null) this.#acceptors.clear()
        this.#credentials.replace(message.credentials)
        return this.#deps.send({ kind: 'edge-credentials-applied', version: message.version })
      case 'ban-lists':
        return this.#http.context.edge.middlewares.bouncers.setLists(message.lists)
      case 'ports':
        return this.#applyBindChange(message)

      case 'drain':
        this.#routes.markDraining(message.task)
        this.#onRoutesChanged()
        this.#http.onTaskDrain(this.#routes.table?.self, message.task)
        this.#tunnelServer.drain(message.task)
        return this.#drains.watch(message.task)
      case 'rebalance':
        this.#tunnelServer.requestRedial()
        return this.#overlay.renew()
      case 'slowdown':
        return this.#setSlowdown(message.factor)
      case 'probe-peer': {
        const link = this.#tunnelPool.linkTo(message.node)
        return message.hasTimedOut === true ? link?.reduceSegments() : link?.probe()
      }

      case 'tap-poll': {
        const report = this.#http.context.taps.poll(message.poll)
        return this.#deps.send({ kind: 'tap-report', id: message.id, report })
      }
      case 'sync':
        return this.#deps.send({ kind: 'synced' })
      case 'detour':
        return this.#detours.receive(message.message)
      case 'finish':
        return this.#finish()
      case 'retire':
        return this.#retire()
      case 'access-taken':
        return this.#accessLog.acknowledge()
      case 'access-text-taken':
        return this.#accessFile.acknowledge()
      case 'history-text-taken':
        return this.#history.acknowledge()
      default:
        return unreachable(message)
    }
  }

  /**
   * The number of client connections, plus the streams that peers have opened for their clients,
   * and the relayed detours.
   */
  get openConnections(): number {
    const ofPeers = this.#tunnelServer.openStreams + this.#detours.relay.openDetours
    return this.#listeners.openConnections + ofPeers
  }

  /** The CPU time so far of work that further workers could not share. */
  get unsharedCpuMs(): number {
    return this.#http.context.edge.middlewares.bouncers.parseCpuMs
  }

  /** Sends all counters to the main thread. Call it before an exit too, or the latest counts are lost. */
  reportCounters(): void {
    const counts = {
      ports: this.#listenerStats.counts(),
      tasks: this.#taskStats.counts(),
      ...this.#http.counts(),
      ...this.#routes.controlStats.counts(),
      ...this.#routes.pending.counts(),
      peers: this.#peerStats.counts(),
      networks: this.#overlay.counts(),
      load: this.load.report(),
      ...this.#errors.take(),
      ...this.#routes.disruptions.take(),
      ...this.#http.context.edge.middlewares.bouncers.counts(),
      ...failingServersOf(this.#health.failures),
    }
    this.#deps.send({ kind: 'counters', counts })
  }

  /**
   * Stretches the timeouts that wait for peers by `factor`. The factor ends by itself, because the
   * daemon that has set it may stop.
   */
  #setSlowdown(factor: number): void {
    const { clock, peerClock } = this.#deps
    peerClock.factor = factor
    this.#cancelSlowdown()
    if (factor > 1) this.#cancelSlowdown = clock.after(slowdownMs, () => this.#setSlowdown(1))
  }

  /** Resets all connections, and closes all sockets. */
  stop(): void {
    this.#cancelCounters?.()
    this.#cancelCounters = () => {}
    this.#cancelShed?.()
    this.#cancelSlowdown()
    this.#cancelFinishPoll()
    this.#drains.stop()
    this.#health.stop()
    this.#http.stop()
    this.#listeners.stop()
    this.#acceptors.clear()
    this.#dialer.stop()
    this.#tunnelPool.stop()
    this.#detours.stop()
    this.#overlay.stop()
    this.#tunnelServer.destroyAll()
    this.#deps.channels.unlisten()
    this.#deps.loop.stop()
    this.#deps.datagrams.stop()
  }

  #createLoad(localDialer: LocalDialer): NodeLoad {
    const { loop, clock, counts, capacity } = this.#deps
    return new NodeLoad(counts, capacity, {
      clock,
      defer: (action) => loop.defer(action),
      countSockets: () => loop.openSockets + localDialer.openFlows,
      countStreamsTo: (node) => this.#tunnelPool.linkTo(node)?.openStreams ?? 0,
      maxStreams: { perThread: maxLinkStreams, perNode: maxStreamsPerPeer },
      onNearlyFull: () => {
        this.#cancelShed ??= clock.after(shedDelayMs, () => {
          this.#cancelShed = null
          this.#shedIdle()
        })
      },
      onRefused: (reason, source) => this.#warnRefused(reason, source),
    })
  }

  #createStalls(): StalledDownloads {
    return new StalledDownloads(this.load, {
      readMemory: () => (this.openConnections > 0 ? (this.#deps.readTcpMemory?.() ?? null) : null),
      listWaiting: () => [...this.#http.listWaiting(), ...this.#listeners.listWaiting()],
      notifyPeers: () => this.#tunnelServer.reportPressure(),
    })
  }

  #shedIdle(): void {
    if (!this.load.isNearlyFull) return
    this.#http.shedIdle()
    this.#listeners.shedIdle()
  }

  #createAcceptors(): TlsAcceptors {
    return new TlsAcceptors({
      provider: this.#deps.tls,
      credentials: this.#credentials,
      onInvalidCertificate: (name, reason) => {
        if (!this.#warningThrottle.shouldLog(`${name} ${reason}`)) return
        const fields = { name, reason, tip: 'replace it with `meshctl cert add`' }
        this.#deps.send({ kind: 'warning', message: 'cannot use a certificate', fields })
      },
    })
  }

  #createDialer(localDialer: LocalDialer): TlsDialer {
    const { loop, clock, tls } = this.#deps
    const deps = { loop, clock, routes: this.#routes, localDialer, tunnels: this.#tunnelPool }
    const plain = new ServerDialer(new ClusterDialer(deps), {
      ...this.#deps,
      maxFlows: this.#options.maxFlows,
      onExhausted: (resource) => this.#warnExhausted(resource),
      onLookupFailed: (host, reason) => this.#warn('cannot resolve a server', host, reason),
    })
    return new TlsDialer(plain, {
      loop,
      clock,
      provider: tls,
      onHandshakeFailed: (serverName, reason) =>
        this.#warn('no TLS handshake with a task', serverName, reason),
    })
  }

  #requestWake(serviceId: string): void {
    if (this.#waking.has(serviceId)) return
    this.#waking.add(serviceId)
    this.#deps.clock.after(wakeIntervalMs, () => this.#waking.delete(serviceId))
    this.#deps.send({ kind: 'wake', serviceId })
  }

  #createDetours(): WorkerDetours {
    const { loop, clock, channels, send } = this.#deps
    return new WorkerDetours({
      loop,
      clock,
      channels,
      routes: this.#routes,
      send: (message) => send({ kind: 'detour', message }),
      relaysTo: (node) => this.#tunnelPool.linkTo(node)?.ways.relays() ?? [],
      onRelayClosing: (relay) => {
        for (const node of this.#tunnelPool.renewThrough(relay)) this.#overlay.renewPeer(node)
      },
    })
  }

  #createOverlay(): Overlay {
    const { loop, clock, random, send } = this.#deps
    return new Overlay({
      peers: this.#peerStats,
      onWake: this.#routes.requestWake,
      loop,
      clock,
      random,

      connect: (to, node, lane) => {
        const link = this.#tunnelPool.linkTo(node)
        const address = link?.address ?? to
        link?.probe()
        const way = link?.ways.current ?? 'direct'
        const route = { node, address, way, affinity: random.below(256) }
        return this.#detours.dialer.connect(route, lane, packetProtocol)
      },
      onPeerFailed: (node, reason) => {
        if (connectFailures.has(reason)) this.#tunnelPool.linkTo(node)?.recheckWay()
        this.#warn('cannot send overlay packets to a peer', node, reason)
      },

      onTapFailed: (device, code) => {
        if (!this.#warningThrottle.shouldLog(`${device} ${code}`)) return
        const tip = 'the ingress tries again; if this recurs, run `meshctl doctor`'
        send({
          kind: 'warning',
          message: 'cannot open a TAP device',
          fields: { device, code, tip },
        })
      },
    })
  }

  #createListenerManager(dialer: Dialer): ListenerManager {
    const { loop, datagrams, clock, random, counts } = this.#deps
    const { load } = this
    const limiter = new ConnectionLimiter(counts, (reason, source) =>
      load.recordRefusal(reason, source),
    )
    const routes = this.#routes
    const activeConnections = new ActiveConnections()
    const balancer = new LoadBalancer({ routes, dialer, random }, activeConnections)
    const listenerStats = this.#listenerStats

    const common = {
      routes,
      dialer,
      balancer,
      activeConnections,
      clock,
      limiter,
      load,
      listenerStats,
    }
    const tcpDeps = {
      ...common,
      loop,
      http: this.#http,
      connecting: new ConnectingRelays(this.#deps.clock),
      internalCalls: this.#internalCalls,
      credentials: this.#credentials,
      acceptors: this.#acceptors,
      handshakes: new ConcurrencyLimiter(this.#deps.handshakeLimits ?? edgeHandshakeLimits),
      handshakeQueue: new HandshakeQueue((action) => loop.defer(action), threadCpuMs),
      onHandshakeFailed: (error: IngressErrorEvent) => this.#onHandshakeFailed(error),
      onRejected: (remoteHost: string, reason: string) =>
        this.#warn('refused at a published port', remoteHost, reason),
      onExhausted: (resource: ResourceExhaustion) => this.#warnExhausted(resource),
    }
    const udpDeps = {
      ...common,
      datagrams,
      datagramBudget: new DatagramBudget(),
      maxFlows: this.#options.maxFlows,
    }

    return new ListenerManager({
      reusePort: this.#options.isShared,
      createListener: ({ protocol, port }) =>
        protocol === 'tcp' ? new TcpListener(port, tcpDeps) : new UdpListener(port, udpDeps),
      onListenFailed: (address, code) => this.#onListenFailed(address, code),
      isolate: (port, setUp) => this.#isolate(port, setUp),
    })
  }

  #setIdentity(identity: TunnelIdentity): void {
    // Each daemon delegates a new key. That alone is no reason to replace connections.
    const isNew =
      nodeChainOf(this.#identity?.certificatePem ?? '') !== nodeChainOf(identity.certificatePem)
    this.#identity = identity
    this.#deps.channels.setIdentity(identity)
    this.#listenForPeers()
    if (isNew) {
      this.#tunnelPool.renew()
      this.#overlay.renew()
    }
    this.#dialPeers()
  }

  #setRoutes(table: RouteTable): void {
    this.#routes.replace(table)
    this.#health.setUpstreams(table.edgeUpstreams ?? [], table.localTasks)
    this.#routes.excludeFailingContainers(this.#health.failures)
    this.#listenerStats.keepOnly(this.#routes.listenerKeys)
    this.#taskStats.keepOnly(new Set(table.localTasks.map((task) => task.task)))
    this.#peerStats.keepOnly(new Set(table.peers.map((peer) => peer.node)))
    this.#onRoutesChanged()
    this.#tunnelServer.recheckPeers()
    this.#detours.recheckPeers()
    this.#listenForPeers()
    this.#dialPeers()
    this.#deps.send({ kind: 'applied', version: table.version })
  }

  #onServerHealth(server: string, failure: string | null): void {
    this.#routes.excludeFailingContainers(this.#health.failures)
    this.#routes.setServerHealth(server, failure === null)
    this.#onRoutesChanged()
    if (failure !== null) this.#warn('a server fails its health check', server, failure)
  }

  #setNetworks(table: NetworkTable): void {
    this.#networks = table
    this.#overlay.setNetworks(table)
    this.#internalCalls.table = table
    this.#routes.neighbours.setNetworks(table)
    this.#http.resetForbiddenCalls()
  }

  #onRoutesChanged(): void {
    this.#http.onRoutesChanged()
    this.#listeners.onRoutesChanged()
  }

  #applyBindChange({ closed, opened }: BindChange): void {
    if (this.#isFinishing) return
    for (const address of closed) {
      if (isDataPath(address, this.#options)) this.#closeDataPath(address.host)
      else this.#listeners.close(address)
    }
    for (const address of opened) {
      if (isDataPath(address, this.#options)) this.#dataPaths.set(address.host, address)
      else this.#listeners.open(address)
    }
    this.#listenForPeers()
  }

  /** Runs the set-up of one port. If it throws, the main thread closes that port only. */
  #isolate({ protocol, port }: PortKey, setUp: () => void): void {
    try {
      setUp()
    } catch (cause) {
      if (cause instanceof InvariantError) throw cause
      const listener = this.#routes.listener(port, protocol)?.config
      if (listener === undefined) return
      const error = `cannot be set up: ${errorMessage(cause)}`
      this.#deps.send({ kind: 'listener-failed', listener, error })
    }
  }

  #listenForPeers(): void {
    // Without a table, this node would refuse each peer after the handshake, and the peer would dial again.
    if (this.#identity === null || this.#routes.table === null) return
    for (const [host, address] of this.#dataPaths) {
      if (!this.#listeningHosts.has(host)) this.#listenOn(address)
    }
  }

  #listenOn(address: BindAddress): void {
    this.#listeningHosts.add(address.host)
    this.#detours.dialer.setCallable(true)
    const spec = { ...address, reusePort: this.#options.isShared }
    const tunnels = this.#tunnelServer
    this.#deps.channels.listen(spec, {
      onListenFailed: (code) =>
        this.#onListenFailed({ protocol: 'tcp', host: spec.host, port: spec.port }, code),
      onRefused: (remote, reason) => tunnels.onRefused(remote, reason),
      onPreface: (remote, bytes, detach) => this.#detours.relay.onPreface(remote, bytes, detach),
      onAccept: (channel, peer, protocol) => {
        if (protocol === bulkProtocol) return tunnels.onAcceptBulk(channel, peer)
        return (protocol === packetProtocol ? this.#overlay : tunnels).onAccept(channel, peer)
      },
    })
  }

  /** Closes the data path on `host`, by default on all. */
  #closeDataPath(host?: string): void {
    for (const each of host === undefined ? this.#dataPaths.keys() : [host]) {
      this.#dataPaths.delete(each)
      this.#listeningHosts.delete(each)
    }
    this.#detours.dialer.setCallable(this.#listeningHosts.size > 0)
    this.#deps.channels.unlisten(host)
  }

  #dialPeers(): void {
    const { table } = this.#routes
    if (this.#identity === null || table === null) return
    this.#tunnelPool.setPeers(table.peers)
    this.#overlay.setPeers(table)
  }

  #onListenFailed(address: BindAddress, code: string): void {
    if (isDataPath(address, this.#options)) this.#listeningHosts.delete(address.host)
    this.#deps.send({ kind: 'listen-failed', address, code })
  }

  #warn(message: string, peer: string, reason: string): void {
    if (!this.#warningThrottle.shouldLog(`${peer} ${reason}`)) return
    this.#deps.send({ kind: 'warning', message, fields: { peer, reason } })
  }

  /** Logs a 502, 503 or 504 of the proxy, at most once a minute for each port and cause. */
  #warnGatewayError(error: GatewayError): void {
    const { service, port, reason, detail } = error
    if (!this.#gatewayErrorThrottle.shouldLog(`${service} ${port} ${reason} ${detail}`)) return
    this.#deps.send({ kind: 'warning', message: 'HTTP request failed', fields: { ...error } })
  }

  #recordError(error: IngressErrorEvent): void {
    this.#errors.add({ Count: 1, LastAtMs: this.#deps.clock.nowMs(), ...error })
  }

  /**
   * Counts a failed TLS handshake. It logs only refused client certificates, because scanners cause
   * the other failures all day.
   */
  #onHandshakeFailed(error: IngressErrorEvent): void {
    this.#recordError(error)
    const { Target: host, Client: client, Reason: reason, Detail: subject } = error
    if (subject === '' || !this.#gatewayErrorThrottle.shouldLog(reason)) return
    const fields = { host, client, reason, subject }
    this.#deps.send({ kind: 'warning', message: 'refused a client certificate', fields })
  }

  #warnRouteError(route: string, error: string): void {
    if (!this.#gatewayErrorThrottle.shouldLog(`${route} ${error}`)) return
    this.#deps.send({ kind: 'warning', message: 'edge route failed', fields: { route, error } })
  }

  #warnRefused(limit: RefusalReason, source: string): void {
    if (!this.#gatewayErrorThrottle.shouldLog(limit)) return
    const fields = { limit, source, try: 'see docs/traffic/overload.md, and run `meshctl doctor`' }
    this.#deps.send({ kind: 'warning', message: 'a limit refuses clients', fields })
  }

  #warnExhausted(resource: ResourceExhaustion): void {
    if (!this.#warningThrottle.shouldLog(resource)) return
    const message = 'this node cannot open more connections'
    this.#deps.send({ kind: 'warning', message, fields: { ...exhaustionAdvice[resource] } })
  }

  /** Stops accepting, and reports `finished` once all connections have ended. */
  #finish(): void {
    this.#isFinishing = true
    this.#listeners.closeAll()
    this.#http.drain()
    this.#tunnelServer.stopAccepting()
    this.#closeDataPath()
    this.#reportWhenFinished(0)
  }

  /** Leaves new clients, datagrams, tunnels and overlay packets to the successor. */
  #retire(): void {
    this.#isFinishing = true
    this.#deps.loop.stopAccepting()
    this.#closeDataPath()
    this.#listeners.closeAll('udp')
    this.#http.drain({ keepsIdle: true })
    this.#tunnelServer.retire()
    this.#overlay.stop()
    this.#reportWhenFinished(retiredQuietMs)
  }

  #reportWhenFinished(quietMs: number): void {
    const { clock, loop, send } = this.#deps
    this.#detours.relay.announceClosing()
    let busyAtMs = clock.monotonicMs()
    this.#cancelFinishPoll()
    this.#cancelFinishPoll = clock.every(Math.max(finishPollMs, quietMs / 8), () => {
      // A connection counts as ended while the loop may still be sending its last bytes.
      const isBusy = this.openConnections > 0 || loop.hasUnsent()
      if (isBusy || this.#tunnelServer.awaitsPeers) return void (busyAtMs = clock.monotonicMs())
      if (clock.monotonicMs() - busyAtMs < quietMs) return
      this.#http.context.taps.history?.flush()
      if (!this.#accessFile.isEmpty || !this.#history.isEmpty) return
      this.#cancelFinishPoll()
      this.#accessLog.flush()
      this.reportCounters()
      send({ kind: 'finished' })
    })
  }
}
