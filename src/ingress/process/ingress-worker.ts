import { InvariantError, unreachable } from '../../../mesh/base/assert.ts'
import type { Clock } from '../../../mesh/base/clock.ts'
import type { Random } from '../../../mesh/base/random.ts'
import { LogThrottle } from '../../../mesh/base/rate-limit.ts'
import type { DialHandler } from '../../io/byte-stream.ts'
import type { Loop } from '../../io/loop.ts'
import { exhaustionAdvice, type ResourceExhaustion } from '../../io/resource-exhaustion.ts'
import { applyRouteDelta } from '../../routing/route-delta.ts'
import type { Endpoint, ListenerConfig, RouteTable } from '../../routing/route-table.ts'
import type { TunnelIdentity } from '../../wire/ingress-message.ts'
import { AccessLog } from '../http/access-log.ts'
import type { GatewayError } from '../http/http-port.ts'
import {
  bindKey,
  dataPathAddress,
  type BindAddress,
  type BindChange,
  type PortKey,
} from '../listener/bind-address.ts'
import type { ConnectionLimiter } from '../listener/connection-limiter.ts'
import { TcpListenerManager } from '../listener/tcp-listener-manager.ts'
import { cachedListenerKey, PeerStatsMap, TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { Dialer } from '../tcp/relay.ts'
import type { SecureChannels } from '../tls/secure-channel.ts'
import { WindowPool } from '../tunnel/flow-control.ts'
import { TunnelPool } from '../tunnel/tunnel-pool.ts'
import { TunnelServer } from '../tunnel/tunnel-server.ts'
import type { DatagramLoop } from '../udp/datagram-loop.ts'
import type { FlowDialHandler } from '../udp/datagram-stream.ts'
import type { FlowDialer } from '../udp/flow.ts'
import { UdpListenerManager } from '../udp/udp-listener-manager.ts'
import { ActiveConnections } from '../upstream/active-connections.ts'
import { ConnectTimeout } from '../upstream/connect-timeout.ts'
import { LoadBalancer } from '../upstream/load-balancer.ts'
import {
  defaultConnectTimeoutMs,
  LocalDialer,
  type CancelDial,
  type DialRequest,
} from '../upstream/local-dialer.ts'
import { RouteIndex } from '../upstream/route-index.ts'
import { DrainTracker } from './drain-tracker.ts'
import type { FromWorker, IngressWorkerOptions, ToWorker } from './worker-message.ts'

export interface IngressWorkerDeps {
  readonly loop: Loop
  readonly datagrams: DatagramLoop
  readonly channels: SecureChannels
  readonly clock: Clock
  readonly random: Random
  readonly limiter: ConnectionLimiter
  readonly send: (message: FromWorker) => void
}

const countersPeriodMs = 1000
const finishLookMs = 20
/** For a peer to say that its own dial of a task has failed. */
const answerMarginMs = 500
const nothing: CancelDial = () => {}

/** What one worker does: the published ports, the tunnels both ways, and the tasks of this node. */
export class IngressWorker implements Dialer, FlowDialer {
  readonly #options: IngressWorkerOptions
  readonly #deps: IngressWorkerDeps
  readonly #routes = new RouteIndex()
  readonly #ports = new TrafficStatsMap()
  readonly #tasks = new TrafficStatsMap()
  readonly #peers = new PeerStatsMap()
  readonly #taskDialer: LocalDialer
  readonly #entrances: TcpListenerManager
  readonly #udpEntrances: UdpListenerManager
  readonly #server: TunnelServer
  readonly #pool: TunnelPool
  readonly #drains: DrainTracker
  readonly #reminder: LogThrottle
  /** Separate from `#reminder`, whose entries remote addresses can push out. */
  readonly #gatewayErrors: LogThrottle
  readonly #accessLog: AccessLog
  readonly #endCounters: () => void
  #identity: TunnelIdentity | null = null
  /** Where it is ours to listen. */
  #dataPath: BindAddress | null = null
  #isListeningForPeers = false
  #isFinishing = false

  constructor(options: IngressWorkerOptions, deps: IngressWorkerDeps) {
    this.#options = options
    this.#deps = deps
    const { loop, datagrams, clock, random, channels, limiter, send } = deps
    const { maxFlows: flowsMost } = options
    const routes = this.#routes
    const windows = WindowPool.forWorker()
    this.#reminder = new LogThrottle(clock)
    this.#gatewayErrors = new LogThrottle(clock)
    const onExhausted = (of: ResourceExhaustion): void => this.#lacks(of)
    const taskDeps = {
      loop,
      datagrams,
      routes,
      maxFlows: flowsMost,
      traffic: this.#tasks,
      onExhausted,
    }
    this.#taskDialer = new LocalDialer(taskDeps)
    this.#pool = new TunnelPool({
      loop,
      clock,
      random,
      channels,
      peers: this.#peers,
      windows,
      onReachable: () => routes.notifyWaiters(),
      onDrain: (node, task) => {
        routes.markRemoteDraining(node, task)
        this.#tasksChanged()
      },
      onStatus: (node, answers) => send({ kind: 'peer-status', node, isReachable: answers }),
      onRefused: (node, because) => this.#warn('no tunnel to a peer', node, because),
    })
    this.#server = new TunnelServer({
      loop,
      clock,
      routes,
      dialer: this.#taskDialer,
      traffic: this.#tasks,
      peers: this.#peers,
      windows,
      onListening: () => {},
      onListenFailed: (code) => this.#listenFailed(dataPathAddress(this.#options), code),
      onRefused: (remote, because) => this.#warn('refused on the data path', remote, because),
      onPeerConnected: (peer) => this.#pool.notifyInbound(peer),
    })
    this.#accessLog = new AccessLog(clock, (batch) => send({ kind: 'access', batch }))
    const load = new ActiveConnections()
    const picker = new LoadBalancer({ routes, dialer: this, random }, load)
    const shared = { routes, dialer: this, picker, load, clock, random, census: limiter }
    const ports = this.#ports
    const listening = {
      isShared: options.isShared,
      onExhausted,
      onListenFailed: (place: BindAddress, code: string) => this.#listenFailed(place, code),
      isolate: (port: PortKey, setUp: () => void) => this.#isolate(port, setUp),
    }
    this.#entrances = new TcpListenerManager(
      {
        ...shared,
        ports,
        loop,
        accessLog: this.#accessLog,
        onGatewayError: (listener, error) => this.#logGatewayError(listener, error),
        onRefused: (remote, because) => this.#warn('refused at a published port', remote, because),
      },
      listening,
    )
    this.#udpEntrances = new UdpListenerManager(
      { ...shared, ports, flowsMost },
      { ...listening, datagrams },
    )
    this.#drains = new DrainTracker({
      clock,
      isDropped: (task) => this.#server.isDrainAcknowledged(task),
      countOpen: (task) => this.#tasks.openOf(task),
      report: (task, open) => send({ kind: 'open-connections', task, open }),
    })
    this.#endCounters = clock.every(countersPeriodMs, () => this.reportCounters())
  }

  receive(message: ToWorker): void {
    switch (message.kind) {
      case 'identity':
        return this.#setIdentity(message.identity)
      case 'routes':
        return this.#setRoutes(message.table)
      case 'routes-changed':
        return this.#setRoutes(applyRouteDelta(this.#routes.table, message.change))
      case 'ports':
        return this.#changePlaces(message)
      case 'drain':
        this.#routes.markDraining(message.task)
        this.#tasksChanged()
        this.#server.drain(message.task)
        return this.#drains.watch(message.task)
      case 'finish':
        return this.#finish()
      case 'access-taken':
        return this.#accessLog.acknowledge()
      default:
        return unreachable(message)
    }
  }

  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler): CancelDial {
    if (endpoint.node === this.#routes.table?.self) return this.#taskDialer.dial(request, handler)
    const limitMs = (request.connectTimeoutMs ?? defaultConnectTimeoutMs) + answerMarginMs
    const guard = new ConnectTimeout(handler, this.#deps, limitMs)
    const cancel = this.#pool.dial(endpoint.node, request, guard)
    if (cancel === null) guard.onFailed({ kind: 'gone' })
    return guard.attach(cancel ?? nothing)
  }

  dialFlow(endpoint: Endpoint, request: DialRequest, handler: FlowDialHandler): CancelDial {
    const isLocal = endpoint.node === this.#routes.table?.self
    if (isLocal) return this.#taskDialer.dialFlow(request, handler)
    const cancel = this.#pool.dialFlow(endpoint.node, request, handler)
    if (cancel === null) handler.onFailed({ kind: 'gone' })
    return cancel ?? nothing
  }

  isReachable(endpoint: Endpoint): boolean {
    return endpoint.node === this.#routes.table?.self || this.#pool.isReachable(endpoint.node)
  }

  /** Now and then, and before a death that can be foreseen: what is not told dies with the thread. */
  reportCounters(): void {
    const counts = {
      ports: this.#ports.counts(),
      tasks: this.#tasks.counts(),
      ...this.#entrances.httpCounts(),
      peers: this.#peers.counts(),
    }
    this.#deps.send({ kind: 'counters', counts })
  }

  /** Resets everything that is open. */
  stop(): void {
    this.#endCounters()
    this.#drains.stop()
    this.#entrances.resetAll()
    this.#udpEntrances.closeAll()
    this.#pool.stop()
    this.#server.destroyAll()
    this.#deps.channels.unlisten()
    this.#deps.loop.stop()
    this.#deps.datagrams.stop()
  }

  #setIdentity(identity: TunnelIdentity): void {
    const isNew = this.#identity?.certificatePem !== identity.certificatePem
    this.#identity = identity
    this.#deps.channels.setIdentity(identity)
    this.#listenForPeers()
    if (isNew) this.#pool.renew()
    this.#dialPeers()
  }

  #setRoutes(table: RouteTable): void {
    this.#routes.replace(table)
    this.#ports.keepOnly(new Set(table.listeners.map(cachedListenerKey)))
    this.#tasks.keepOnly(new Set(table.localTasks.map((task) => task.task)))
    this.#peers.keepOnly(new Set(table.peers.map((peer) => peer.node)))
    this.#tasksChanged()
    this.#server.recheckPeers()
    this.#dialPeers()
    this.#deps.send({ kind: 'applied', version: table.version })
  }

  #tasksChanged(): void {
    this.#entrances.routesChanged()
    this.#udpEntrances.routesChanged()
  }

  #changePlaces({ closed, opened }: BindChange): void {
    if (this.#isFinishing) return
    for (const place of closed) {
      if (this.#isDataPath(place)) this.#setDataPath(null)
      else this.#entrancesOf(place).close(place)
    }
    for (const place of opened) {
      if (this.#isDataPath(place)) this.#setDataPath(place)
      else this.#isolate(place, () => this.#entrancesOf(place).open(place))
    }
  }

  /** Runs the set-up of one port. If it throws, that port is closed and the worker goes on. */
  #isolate({ protocol, port }: PortKey, setUp: () => void): void {
    try {
      setUp()
    } catch (cause) {
      if (cause instanceof InvariantError) throw cause
      const listener = this.#routes.listener(port, protocol)
      if (listener === undefined) return
      const message = cause instanceof Error ? cause.message : String(cause)
      const error = `cannot be set up: ${message} (try: check the port's mesh.ingress labels)`
      this.#deps.send({ kind: 'listener-failed', listener, error })
    }
  }

  #entrancesOf({ protocol }: BindAddress): TcpListenerManager | UdpListenerManager {
    return protocol === 'tcp' ? this.#entrances : this.#udpEntrances
  }

  #setDataPath(place: BindAddress | null): void {
    this.#dataPath = place
    if (place !== null) this.#listenForPeers()
    else this.#stopListeningForPeers()
  }

  #listenForPeers(): void {
    if (this.#identity === null || this.#dataPath === null || this.#isListeningForPeers) return
    this.#isListeningForPeers = true
    const spec = { ...this.#dataPath, reusePort: this.#options.isShared }
    this.#deps.channels.listen(spec, this.#server)
  }

  #stopListeningForPeers(): void {
    this.#isListeningForPeers = false
    this.#deps.channels.unlisten()
  }

  #dialPeers(): void {
    const { table } = this.#routes
    if (this.#identity !== null && table !== null) this.#pool.setPeers(table.peers)
  }

  #isDataPath(place: BindAddress): boolean {
    return bindKey(place) === bindKey(dataPathAddress(this.#options))
  }

  #listenFailed(place: BindAddress, code: string): void {
    if (this.#isDataPath(place)) this.#isListeningForPeers = false
    this.#deps.send({ kind: 'listen-failed', address: place, code })
  }

  #warn(message: string, peer: string, because: string): void {
    if (!this.#reminder.shouldLog(`${peer} ${because}`)) return
    this.#deps.send({ kind: 'warning', message, fields: { peer, because } })
  }

  /** Logs each distinct cause of a port at most once a minute. */
  #logGatewayError({ serviceName: service, port }: ListenerConfig, error: GatewayError): void {
    const { status, reason, detail, task } = error
    if (!this.#gatewayErrors.shouldLog(`${service} ${port} ${reason} ${detail}`)) return
    const facts = { service, port, status, reason, detail, ...(task !== undefined && { task }) }
    this.#deps.send({ kind: 'warning', message: 'HTTP request failed', fields: facts })
  }

  #lacks(what: ResourceExhaustion): void {
    if (!this.#reminder.shouldLog(what)) return
    const message = 'this node cannot open more connections'
    this.#deps.send({ kind: 'warning', message, fields: { ...exhaustionAdvice[what] } })
  }

  #finish(): void {
    this.#isFinishing = true
    this.#entrances.finish()
    this.#udpEntrances.closeAll()
    this.#server.stopAccepting()
    this.#stopListeningForPeers()
    const endLooking = this.#deps.clock.every(finishLookMs, () => {
      if (this.#entrances.openConnections + this.#server.openStreams > 0) return
      // An answer counts as given once the loop has it.
      if (this.#deps.loop.hasUnsent()) return
      endLooking()
      this.#accessLog.flush()
      this.#deps.send({ kind: 'finished' })
    })
  }
}
