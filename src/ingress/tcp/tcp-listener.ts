// Accepts the connections of a published TCP port. Each admitted connection is released from the limiter
// exactly once.
import { isInRanges, parseIpRange, type IpRange } from '#mesh/base/ip-address.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { IdleTimeout } from '#platform/io/idle-timeout.ts'
import type { Address, Conn, ConnectionHandler, ListenSpec } from '#platform/io/loop.ts'
import type { ResourceExhaustion } from '#platform/io/resource-exhaustion.ts'
import { DownstreamSocket } from '#platform/io/socket-stream.ts'
import { keepAliveFor } from '#platform/kernel/sockets.ts'
import { defaultOutageTimeoutMs } from '#model/labels/ingress-options.ts'
import type { EdgeRoutes, TcpRoute } from '#model/edge/route-model.ts'
import { internalHttpPort } from '#model/network.ts'
import { isPrivatePort, type ListenerOptions } from '#wire/tables/route-table.ts'
import { cleartextHttp, ConnectionRoutes } from '../entry-point/connection-routes.ts'
import { EntryConnection, type EntryConnectionDeps } from '../entry-point/entry-connection.ts'
import type { HttpConnectionManager } from '../http/http-connection-manager.ts'
import { Permit } from '../limits/permit.ts'
import type { NodeLoad } from '../limits/node-load.ts'
import type { WaitingDownload } from '../limits/stalled-downloads.ts'
import type { ConnectionLimiter } from '../listener/connection-limiter.ts'
import type { InternalCall, InternalCalls } from '../upstream/internal-calls.ts'
import type { PortListener } from '../listener/listener-manager.ts'
import { ProxyProtocolReader } from '../listener/proxy-protocol-reader.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { Listener, Route } from '../upstream/route-index.ts'
import { Relay, type AdmittedClient, type RelayDeps } from './relay.ts'

export interface TcpListenerDeps extends RelayDeps, EntryConnectionDeps {
  readonly http: HttpConnectionManager
  readonly internalCalls: InternalCalls
  readonly limiter: ConnectionLimiter
  readonly load: NodeLoad
  /** The traffic counters, by listener key. */
  readonly listenerStats: TrafficStatsMap
  /** Called when a trusted proxy's connection is reset for lack of a valid PROXY header. */
  onRejected(remoteHost: string, reason: string): void
  /** Called when connections cannot be accepted for lack of descriptors or memory. */
  readonly onExhausted: (resource: ResourceExhaustion) => void
}

/** What an admitted connection is counted as. */
type Admission = Pick<AdmittedClient, 'key' | 'permit'>

/**
 * Accepts the connections of one published TCP port, on all its addresses. It reads the PROXY header
 * of trusted proxies and applies the connection limits. It then passes the connection to the HTTP
 * proxy or to a `Relay`. On an entry point of the edge, an `EntryConnection` decides between them.
 * On `internalHttpPort`, it accepts the calls between services.
 */
export class TcpListener implements PortListener {
  readonly #port: number
  readonly #deps: TcpListenerDeps
  readonly #relays: IdleTimeout<Relay>
  readonly #headerReaders = new Set<ProxyProtocolReader>()
  readonly #unrouted = new Set<EntryConnection>()
  #edge: EdgeRoutes | undefined
  /** The compiled routes of the port's entry points, by name. */
  readonly #entryRoutes = new Map<string, ConnectionRoutes>()
  readonly #compileEntryRoutes = (name: string) => new ConnectionRoutes(this.#edge, name)
  #httpConnections = 0
  #options: ListenerOptions | null = null
  #trustedProxies = new TrustedProxies([])
  #proxyProtocolSenders = this.#trustedProxies
  #keepAlive = keepAliveFor(defaultOutageTimeoutMs)
  readonly #onRelayFinished = (relay: Relay): void => {
    this.#relays.delete(relay)
    this.#release(relay.client)
  }

  /**
   * Creates the listener with the port's current options. It binds nothing yet.
   *
   * @throws MeshError `ingress/invalid-trust`, as does `onRoutesChanged`.
   */
  constructor(port: number, deps: TcpListenerDeps) {
    this.#port = port
    this.#deps = deps
    this.#relays = new IdleTimeout(deps.clock, 0, (relay) => relay.reset())
    this.onRoutesChanged()
  }

  get openConnections(): number {
    return (
      this.#relays.size + this.#headerReaders.size + this.#unrouted.size + this.#httpConnections
    )
  }

  /**
   * Listens on one more address, and returns a function that stops listening there. Accepted
   * connections outlive the listening socket.
   */
  bind(spec: ListenSpec, onFailed: (code: string) => void): () => void {
    const { loop, routes, onExhausted } = this.#deps
    routes.privateAddresses.expire()
    const id = loop.listen(spec, {
      onListening: () => {},
      onListenFailed: onFailed,
      onAccept: (conn) => this.#accept(conn),
      onExhausted,
    })
    return () => loop.unlisten(id)
  }

  onRoutesChanged(): void {
    this.#updateEntryPoints()
    const options = this.#deps.routes.listener(this.#port)?.options
    if (options === undefined || options === this.#options) return
    this.#trustedProxies = new TrustedProxies(options.trust)
    this.#proxyProtocolSenders = new TrustedProxies(options.proxyProtocolTrust ?? options.trust)
    this.#options = options
    this.#keepAlive = keepAliveFor(options.outageTimeoutMs ?? defaultOutageTimeoutMs)
    // There is no idle timeout by default, because TCP keep-alive on both sockets finds dead peers.
    this.#relays.setIdleMs(options.idleTimeoutMs ?? 0)
  }

  shedIdle(): void {
    for (const connection of this.#unrouted) {
      if (this.#deps.load.shouldShed(connection.clientHost)) connection.reset()
    }
  }

  listWaiting(): WaitingDownload[] {
    return [...this.#relays].flatMap((relay) => relay.asWaiting() ?? [])
  }

  /**
   * Resets the port's relays, and its connections that have no route yet. HTTP connections are
   * reset by their connection manager.
   */
  stop(): void {
    this.#relays.stop()
    for (const relay of this.#relays) relay.reset()
    for (const reader of this.#headerReaders) reader.reset()
    this.#headerReaders.clear()
    for (const connection of this.#unrouted) connection.reset()
  }

  #updateEntryPoints(): void {
    const { routes } = this.#deps
    const edge = routes.table?.edge
    if (edge !== this.#edge) this.#entryRoutes.clear()
    this.#edge = edge
    const listener = routes.listener(this.#port)
    if (listener?.config.entryPoint !== undefined) this.#entryRoutesOf(listener)
  }

  #entryRoutesOf({ entryPoint }: Listener): ConnectionRoutes {
    return this.#entryRoutes.getOrInsertComputed(entryPoint?.name ?? '', this.#compileEntryRoutes)
  }

  /**
   * Returns the listener of a client's connection. Of the entry points on the dialled address, a private one
   * that admits the client comes first, then any other with that address, and then the one without an address.
   */
  #listenerOf(conn: Conn, client: string): Listener | undefined {
    const { loop, routes, listenerStats } = this.#deps
    const open = routes.listener(this.#port)
    if (open?.config.privateEntryPoints === undefined) return open

    const { host } = loop.localAddress(conn)
    const addresses = routes.privateAddresses
    const atHost = routes
      .privateListeners(this.#port)
      .filter((it) => addresses.has(it.listen, host))
    if (atHost.length === 0) return isPrivatePort(open.config) ? undefined : open

    const link = loop.arrivalLink(conn)
    const reached = atHost.filter(({ listen }) => addresses.admitsLink(listen, host, link))
    const admitsClient = ({ entryPoint }: Listener): boolean =>
      entryPoint?.privacy !== undefined && addresses.admitsClient(entryPoint.privacy.listen, client)
    const chosen = reached.find(admitsClient) ?? reached.find((it) => !it.entryPoint?.privacy)
    if (chosen !== undefined) return chosen

    const isPublic = reached.some(
      (it) => it.entryPoint?.privacy?.publicEntryPoint === open.config.entryPoint,
    )
    if (isPublic) return open
    listenerStats.of(open.key).failed += 1
    return undefined
  }

  /** Admits a new connection and returns its handler, or null to reject it with a reset. */
  #accept(conn: Conn): ConnectionHandler | null {
    const { loop, listenerStats } = this.#deps
    const dialled = this.#port === internalHttpPort ? loop.originalDestination(conn) : null
    if (dialled !== null && dialled.host !== loop.localAddress(conn).host) {
      return this.#acceptCall(conn, dialled)
    }

    const { host } = loop.remoteAddress(conn)
    // The client has already reset the connection, so the kernel no longer has its address.
    if (host === '') return null
    const listener = this.#listenerOf(conn, host)
    if (listener === undefined) return null

    const isProxy = this.#proxyProtocolSenders.has(host)
    const admitted = isProxy ? null : this.#admit(host, listener)
    const isRefused = isProxy ? !this.#admitsProxy(host) : admitted === null
    if (isRefused) return null

    const traffic = listenerStats.of(listener.key)
    const stream = new DownstreamSocket(loop, conn, traffic)
    stream.setKeepAlive(this.#keepAlive)
    // Both paths start later, because the loop first has to register the returned handler.
    if (admitted === null) this.#readProxyHeader(conn, stream, listener)
    else {
      loop.defer(() =>
        this.#serve({ stream, key: admitted.key, permit: admitted.permit, traffic }, listener),
      )
    }
    return stream
  }

  /** Admits a container's connection that the kernel has redirected from the virtual IP `dialled`. */
  #acceptCall(conn: Conn, dialled: Address): ConnectionHandler | null {
    const { loop, internalCalls, listenerStats } = this.#deps
    const { host } = loop.remoteAddress(conn)
    const call = internalCalls.admit(host, dialled)
    const admitted = call && this.#admit(host, call.listener)
    if (!call || !admitted) return null

    const traffic = listenerStats.of(call.listener.key)
    const stream = new DownstreamSocket(loop, conn, traffic)
    stream.setKeepAlive(this.#keepAlive)
    const client = { stream, ...admitted, traffic }
    loop.defer(() => this.#route(client, call.listener, cleartextHttp, call))
    return stream
  }

  /** Counts a client. Returns null if it exceeds a connection limit. */
  #admit(source: string, { options, key: listenerKey, route }: Listener): Admission | null {
    const key = { protocol: 'tcp', port: this.#port, source } as const
    // A trusted proxy carries many clients, so the limit per source does not apply to it.
    const isProxy = this.#trustedProxies.has(source)
    const limits = {
      maxConnections: options.maxConnections,
      maxConnectionsPerSource: isProxy ? null : options.maxConnectionsPerSource,
    }
    const permit = new Permit(this.#deps.load).begin(source, isProxy, route.upstream.isInternal)
    if (permit.takeConnection() === null && this.#deps.limiter.tryAcquire(key, limits)) {
      return { key, permit }
    }
    permit.release()
    this.#deps.listenerStats.of(listenerKey).failed += 1
    return null
  }

  /**
   * Whether the node has room for a connection of a trusted proxy. Until a proxy has named its
   * client, only a node without any free unit refuses it.
   */
  #admitsProxy(host: string): boolean {
    const permit = new Permit(this.#deps.load).begin(host, true)
    const refusal = permit.takeConnection()
    permit.release()
    return refusal === null
  }

  #release({ key, permit }: Admission): void {
    this.#deps.limiter.release(key)
    permit.release()
  }

  #readProxyHeader(conn: Conn, stream: DownstreamSocket, listener: Listener): void {
    const { loop, clock } = this.#deps
    const reader = new ProxyProtocolReader(stream, {
      // An HTTP proxy may identify its clients with X-Forwarded-For instead.
      isOptional: listener.options.protocol === 'http',
      loop,
      clock,
      onAccepted: () => {
        this.#headerReaders.delete(reader)
        this.#admitProxied(conn, stream, listener)
      },
      onRejected: (reason) => {
        this.#headerReaders.delete(reader)
        this.#deps.onRejected(stream.remoteAddress.host, reason)
      },
      onClosed: () => this.#headerReaders.delete(reader),
    })
    this.#headerReaders.add(reader)
    loop.defer(() => reader.start())
  }

  #admitProxied(conn: Conn, stream: DownstreamSocket, accepted: Listener): void {
    const { host } = stream.remoteAddress
    // A private entry point has admitted the proxy, and must admit its client too.
    const listener = accepted.entryPoint?.privacy
      ? this.#listenerOf(conn, host)
      : this.#deps.routes.currentOf(accepted)
    const admitted = listener && this.#admit(host, listener)
    if (!listener || !admitted) return stream.reset()
    this.#serve(
      { stream, ...admitted, traffic: this.#deps.listenerStats.of(listener.key) },
      listener,
    )
  }

  #serve(client: AdmittedClient<DownstreamSocket>, listener: Listener): void {
    if (listener.config.entryPoint !== undefined) {
      return this.#route(client, listener, this.#entryRoutesOf(listener))
    }
    if (listener.options.protocol === 'http') return this.#serveHttp(client, listener, false)
    this.#relay(client, () => {
      const current = this.#deps.routes.listener(this.#port)
      return current && current.config.entryPoint === undefined ? current.route : undefined
    })
  }

  #route(
    client: AdmittedClient<DownstreamSocket>,
    listener: Listener,
    routes: ConnectionRoutes,
    call?: InternalCall,
  ): void {
    const connection = new EntryConnection(client.stream, routes, this.#deps, {
      onHttp: (stream, isHttp2) => {
        this.#unrouted.delete(connection)
        this.#serveHttp({ ...client, stream }, listener, isHttp2, call)
      },
      onTcp: (stream, route, handshake) => {
        this.#unrouted.delete(connection)
        this.#relay(
          { ...client, stream, handshake },
          () => this.#deps.routes.routeTo(route.upstream),
          route,
        )
      },
      onClosed: (hasFailed) => {
        this.#unrouted.delete(connection)
        this.#release(client)
        if (hasFailed) client.traffic.failed += 1
      },
    })
    this.#unrouted.add(connection)
    connection.start(listener.options.headTimeoutMs)
  }

  #relay(client: AdmittedClient, resolve: () => Route | undefined, route?: TcpRoute): void {
    const relay = new Relay(client, this.#deps, this.#onRelayFinished)
    this.#relays.add(relay)
    const { permit } = client
    const max = permit.isProxy ? undefined : route?.maxConnectionsPerSource
    const refusal =
      max === undefined
        ? null
        : permit.takeFixed(route?.name ?? '', permit.sourceKey, max, 'inflightconn')
    if ((refusal ?? permit.takeRequest()) === null) relay.start(resolve)
    else relay.onConnectFailed('exhausted')
  }

  #serveHttp(
    client: AdmittedClient,
    listener: Listener,
    isHttp2: boolean,
    call?: InternalCall,
  ): void {
    const { stream } = client
    const accepted = { stream, listener, trustedProxies: this.#trustedProxies, isHttp2, call }
    this.#httpConnections += 1
    this.#deps.http.serve(accepted, () => {
      this.#httpConnections -= 1
      this.#release(client)
    })
  }
}

/** The proxies of a `trust` label: addresses and networks (`10.0.0.7`, `10.0.0.0/8`, `fd00::/8`). */
export class TrustedProxies {
  readonly #ranges: readonly IpRange[]

  /**
   * Parses the entries of the label.
   *
   * @throws MeshError `ingress/invalid-trust` if an entry is neither an address nor a network.
   */
  constructor(networks: readonly string[]) {
    this.#ranges = networks.map((network) => {
      const range = parseIpRange(network)
      if (range === null) throw new MeshError({ code: 'ingress/invalid-trust', network })
      return range
    })
  }

  has(address: string): boolean {
    return this.#ranges.length > 0 && isInRanges(address, this.#ranges)
  }
}
