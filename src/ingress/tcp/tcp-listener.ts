type AllOptions = import('../../routing/route-table.ts').ListenerConfig['options']
import type { ListenerConfig } from '../../routing/route-table.ts'
import type { ConnectionLimiter, ClientKey } from '../listener/connection-limiter.ts'
import { HttpConnectionManager } from '../http/http-connection-manager.ts'
import type { HttpDeps, HttpPort } from '../http/http-port.ts'
import { IdleTimeout } from '../../io/idle-timeout.ts'
import type { Conn, ConnectionHandler } from '../../io/loop.ts'
import { ProxyProtocolReader } from '../listener/proxy-protocol-reader.ts'
import { Relay, type RelayDeps } from './relay.ts'
import { DownstreamSocket } from '../../io/socket-stream.ts'
import { cachedListenerKey, type TrafficStatsMap } from '../stats/traffic-stats.ts'
import { TrustedProxies } from '../listener/trusted-proxies.ts'

export interface TcpListenerDeps extends RelayDeps, HttpDeps {
  readonly census: ConnectionLimiter
  /** By entry. */
  readonly ports: TrafficStatsMap
  /** Somebody got nowhere for a reason that an operator should know. */
  onRefused(remote: string, because: string): void
}

/** One published TCP port, on whatever addresses it listens, and everyone who came in through it. */
export class TcpListener {
  readonly #port: number
  readonly #deps: TcpListenerDeps
  readonly #relays: IdleTimeout<Relay>
  readonly #greetings = new Set<ProxyProtocolReader>()
  /** Made for the first client of a port that speaks HTTP. */
  #http: HttpConnectionManager | null = null
  #options: AllOptions | null = null
  #trust = new TrustedProxies([])
  readonly #onRelayed = (relay: Relay): void => {
    this.#relays.delete(relay)
    this.#deps.census.release(relay.visitor)
  }

  constructor(port: number, deps: TcpListenerDeps) {
    this.#port = port
    this.#deps = deps
    this.#relays = new IdleTimeout(deps.clock, 0, (relay) => relay.reset())
    this.routesChanged()
  }

  get openConnections(): number {
    return this.#relays.size + this.#greetings.size + (this.#http?.openConnections ?? 0)
  }

  /** Null while nobody has asked anything over HTTP. */
  get httpPort(): HttpPort | null {
    return this.#http?.port ?? null
  }

  /** The table has changed, or a task drains. */
  routesChanged(): void {
    this.#http?.routesChanged()
    const options = this.#deps.routes.listener(this.#port)?.options
    if (options === undefined || options === this.#options) return
    this.#trust = new TrustedProxies(options.trust)
    this.#options = options
    // No idle timeout by default: TCP keep-alive on both sockets finds dead peers.
    this.#relays.setIdleMs(options.idleTimeoutMs ?? 0)
  }

  accept(conn: Conn): ConnectionHandler | null {
    const { loop, routes, ports } = this.#deps
    const listener = routes.listener(this.#port)
    if (listener === undefined) return null
    const { host } = loop.remoteAddress(conn)
    // It has left before we came to it, and nobody knows any more who it was.
    if (host === '') return null
    const isProxy = this.#trust.has(host)
    const visitor = isProxy ? null : this.#admit(host, listener)
    if (!isProxy && visitor === null) return null
    const client = new DownstreamSocket(loop, conn, ports.of(cachedListenerKey(listener)))
    // One turn later: the loop hears of the handler first.
    if (visitor === null) this.#greet(client, listener)
    else loop.defer(() => this.#begin(client, visitor, listener))
    return client
  }

  /** The ingress ends: whoever asks one thing after the other is told to ask elsewhere. */
  finish(): void {
    this.#http?.finish()
  }

  /** Resets everybody. */
  stop(): void {
    this.#http?.stop()
    this.#relays.stop()
    for (const relay of this.#relays) relay.reset()
    for (const greeting of this.#greetings) greeting.reset()
    this.#greetings.clear()
  }

  /** Null when there are too many already. */
  #admit(source: string, listener: ListenerConfig): ClientKey | null {
    const visitor = { protocol: 'tcp', port: this.#port, source } as const
    const { maxConnections, maxConnectionsPerSource } = listener.options
    // A proxy that speaks for many is not one of them.
    const ofSource = this.#trust.has(source) ? null : maxConnectionsPerSource
    const limits = { maxConnections, maxConnectionsPerSource: ofSource }
    if (this.#deps.census.tryAcquire(visitor, limits)) return visitor
    this.#deps.ports.of(cachedListenerKey(listener)).failed += 1
    return null
  }

  #greet(client: DownstreamSocket, listener: ListenerConfig): void {
    const { loop, clock } = this.#deps
    const greeting = new ProxyProtocolReader(client, {
      // Over HTTP a proxy may also name its clients with each request.
      isOptional: listener.options.protocol === 'http',
      loop,
      clock,
      onAccepted: () => {
        this.#greetings.delete(greeting)
        this.#introduced(client)
      },
      onRejected: (because) => {
        this.#greetings.delete(greeting)
        this.#deps.onRefused(client.remoteAddress.host, because)
      },
      onClosed: () => this.#greetings.delete(greeting),
    })
    this.#greetings.add(greeting)
    loop.defer(() => greeting.start())
  }

  #introduced(client: DownstreamSocket): void {
    const listener = this.#deps.routes.listener(this.#port)
    const visitor = listener && this.#admit(client.remoteAddress.host, listener)
    if (listener && visitor) this.#begin(client, visitor, listener)
    else client.reset()
  }

  #begin(client: DownstreamSocket, visitor: ClientKey, listener: ListenerConfig): void {
    if (listener.options.protocol === 'http') {
      this.#http ??= new HttpConnectionManager(this.#port, this.#deps)
      const guest = { client, listener, trust: this.#trust }
      this.#http.begin(guest, () => this.#deps.census.release(visitor))
      return
    }
    const relay = new Relay({ client, visitor }, this.#deps, this.#onRelayed)
    this.#relays.add(relay)
    relay.start()
  }
}
