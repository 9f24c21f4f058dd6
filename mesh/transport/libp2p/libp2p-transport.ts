import { lookup } from 'node:dns/promises'
import {
  UnexpectedPeerError,
  type Connection,
  type MultiaddrConnection,
  type Stream,
} from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { assert } from '../../base/assert.ts'
import { formatHostPort, parseHostPort, type HostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import { errorMessage, MeshError } from '../../base/mesh-error.ts'
import type { Random } from '../../base/random.ts'
import { TimeoutBackoff } from '../../base/timeout-backoff.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import type { Detours } from '../detours.ts'
import { listenOrThrow } from '../local-address.ts'
import { RejectionLog } from '../rejection-log.ts'
import type {
  ClusterTransport,
  ConnectionEvent,
  ConnectionListener,
  DialTarget,
  FrameStream,
  RequestHandler,
} from '../transport.ts'
import { Broadcast } from './broadcast.ts'
import { ClusterTls } from './cluster-tls.ts'
import { ConnectionRenewal } from './connection-renewal.ts'
import { catchHandlerErrors, FramedStream, LongLivedStream } from './framed-stream.ts'
import { probeIdentity } from './identity-probe.ts'
import { InboundGuard, remoteHost } from './inbound-guard.ts'
import { createHost, tcpMultiaddr, type Libp2pHost, type PendingDial } from './libp2p-host.ts'
import { PeerConnections } from './peer-connections.ts'
import { dialTimeoutMs, isConnectionRefused, Redialer, type DialOutcome } from './redialer.ts'
import { RequestClient, serveRequests } from './requests.ts'

const openTimeoutMs = 2000
const maxStreamsPerProtocol = 256
/**
 * Most libp2p connections to one member. It allows for two from simultaneous dials, and their
 * replacements. libp2p limits only the total, which one member could fill.
 */
export const maxConnectionsPerPeer = 8
/**
 * Connections to one peer that open within this time count as simultaneous dials, so the newer does
 * not replace the older.
 */
const simultaneousMs = 5000

export interface Libp2pTransportOptions {
  readonly identity: NodeIdentity
  /** The version of this software. Peers that are more than one minor release away are refused. */
  readonly version?: string | undefined
  /** The address to listen on. Port 0 selects a free port. */
  readonly listen: HostPort
  /** Every topic that will be used. Peers cannot subscribe or publish to others. */
  readonly topics: readonly string[]
  /**
   * Whether a peer belongs to the cluster. It is checked when a connection or a stream opens, and
   * by `recheckPeers`.
   */
  readonly isMember: (peer: PeerIdentity) => boolean
  /** Whether a manager certificate issued at that time still reflects the node's role. */
  readonly mayLead?: (node: NodeId, issuedAtMs: number) => boolean
}

export interface Libp2pTransportDeps extends DriverDeps {
  readonly random: Random
  readonly detours?: Detours
}

interface RequestChannel {
  readonly stream: LongLivedStream
  readonly requests: RequestClient
}

/**
 * The `Transport` over libp2p (7946/tcp). Register all handlers before `start`, because a protocol
 * without a handler is refused.
 */
export class Libp2pTransport implements ClusterTransport {
  readonly #options: Libp2pTransportOptions
  readonly #deps: Libp2pTransportDeps
  readonly #host: Libp2pHost
  readonly #tls: ClusterTls
  readonly #guard: InboundGuard
  readonly #peers = new PeerConnections()
  readonly #broadcast: Broadcast
  readonly #redialer: Redialer
  readonly #renewal: ConnectionRenewal<Connection>
  #targets: readonly DialTarget[] = []
  readonly #sendStreams = new Map<string, LongLivedStream>()
  readonly #requestChannels = new Map<string, RequestChannel>()
  readonly #connectionListeners: ConnectionListener[] = []
  readonly #current: IdentityRef
  /** The dials that are starting, by peer id. */
  readonly #dials: Map<string, PendingDial>
  /** Connections whose way may not work any more. They are replaced like those with old certificates. */
  readonly #outdated = new WeakSet<Connection>()
  /**
   * The back-off of each connection's time limit for opening streams. A new connection starts with
   * the usual limit.
   */
  readonly #timeouts = new WeakMap<Connection, TimeoutBackoff>()
  #isStopped = false

  private constructor(
    options: Libp2pTransportOptions,
    deps: Libp2pTransportDeps,
    components: Components,
  ) {
    this.#options = options
    this.#deps = deps
    this.#current = components.current
    this.#host = components.host
    this.#tls = components.tls
    this.#guard = components.guard
    this.#dials = components.dials

    const { host } = components
    this.#broadcast = new Broadcast({ ...deps, host, peers: this.#peers }, options.topics)
    this.#redialer = new Redialer({
      ...deps,
      self: options.identity.nodeId,
      dial: (target, timeoutMs) => this.#dial(target, timeoutMs),
      isConnected: (node) => this.#peers.has(node),
      onRefused: (node) => this.#emitConnection(node, 'refused'),
    })
    this.#renewal = new ConnectionRenewal({
      self: options.identity.nodeId,
      clock: deps.clock,
      connections: () => this.#peers.byNode(),
      certState: (connection) => {
        const state = this.#tls.certStateOf(connection)
        return state === 'valid' && this.#outdated.has(connection) ? 'expiring' : state
      },
      dial: (node) => this.#dialReplacement(node),
      retire: (connection, node) => this.#retire(connection, node),
      close: (connection) => connection.abort(new Error('the certificate is no longer valid')),
    })

    deps.detours?.onChange((node, movedAtMs) => {
      if (movedAtMs !== null) this.#markOutdated(node, movedAtMs)
      this.#redialer.retry(node)
    })
    host.addEventListener('connection:open', ({ detail }) => this.#onConnectionOpen(detail))
    host.addEventListener('connection:close', ({ detail }) => this.#onConnectionClose(detail))
  }

  static async create(
    options: Libp2pTransportOptions,
    deps: Libp2pTransportDeps,
  ): Promise<Libp2pTransport> {
    const current: IdentityRef = { identity: options.identity }
    const guard = new InboundGuard(new RejectionLog('peer refused', deps), deps.clock)
    const tls = new ClusterTls({
      version: options.version,
      identity: () => current.identity,
      isMember: options.isMember,
      clock: deps.clock,
      onRefused: (connection, reason) => guard.refuse(connection, reason),
    })

    const { libp2pPrivateKey } = options.identity
    const { listen, topics } = options
    const onInbound = (connection: MultiaddrConnection): boolean =>
      guard.tryAccept(connection, () => tls.hasStartedHandshake(connection))
    const dials = new Map<string, PendingDial>()
    const takeDial = (peerId: string): PendingDial | undefined => {
      const dial = dials.get(peerId)
      dials.delete(peerId)
      return dial
    }
    const hostOptions = { libp2pPrivateKey, listen, topics, onInbound, takeDial }
    const host = await createHost({ ...hostOptions, clock: deps.clock, encrypter: tls })
    return new Libp2pTransport(options, deps, { host, tls, current, guard, dials })
  }

  /**
   * Starts listening.
   *
   * @throws MeshError `transport/cannot-listen`.
   */
  async start(): Promise<void> {
    const { host, port } = this.#options.listen
    await listenOrThrow(this.#host.start(), { protocol: 'tcp', host, port })
    this.#broadcast.start()
    this.#renewal.start()
  }

  /** The listening `host:port`, with the port that was actually bound. */
  get address(): string {
    const [first] = this.#host.getMultiaddrs()
    const port = first?.getComponents().find(({ name }) => name === 'tcp')?.value
    assert(port !== undefined, 'the transport is started')
    return formatHostPort({ host: this.#options.listen.host, port: Number(port) })
  }

  /** Uses a renewed certificate or new roots for later handshakes. The libp2p key cannot change. */
  useIdentity(identity: NodeIdentity): void {
    assert(identity.peerId === this.#options.identity.peerId, 'the peer id never changes')
    this.#current.identity = identity
    this.#renewal.checkSoon()
  }

  /** Returns the member that listens at `address`, even a duplicate of this node, or null. */
  probeIdentity(address: string): Promise<NodeId | null> {
    const { identity } = this.#current
    return probeIdentity(address, identity, this.#deps.clock.nowMs(), this.#options.version)
  }

  send(to: NodeId, protocol: string, frame: Uint8Array): boolean {
    const key = `${to} ${protocol}`
    const existing = this.#sendStreams.get(key)
    if (existing !== undefined) return existing.send(frame)
    if (!this.#peers.has(to) || this.#isStopped) return false
    const stream = new LongLivedStream(() => this.openStream(to, protocol), {
      onFrame: () => {},
      onClose: () => {
        if (this.#sendStreams.get(key) === stream) this.#sendStreams.delete(key)
      },
    })
    this.#sendStreams.set(key, stream)
    return stream.send(frame)
  }

  onFrame(protocol: string, listener: (from: NodeId, frame: Uint8Array) => void): void {
    this.onStream(protocol, (stream) => {
      stream.onFrame((frame) => listener(stream.peer, frame))
    })
  }

  request(to: NodeId, protocol: string, frame: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    if (!this.#peers.has(to) || this.#isStopped) {
      return Promise.reject(unreachablePeer(to, protocol, 'not connected'))
    }
    const { requests, stream } = this.#requestChannel(to, protocol)
    return requests.send(frame, timeoutMs, (request) => stream.send(request))
  }

  onRequest(protocol: string, handler: RequestHandler): void {
    this.onStream(protocol, (stream) => serveRequests(stream, handler, this.#deps.log))
  }

  async openStream(to: NodeId, protocol: string): Promise<FrameStream> {
    const connection = this.#peers.pick(to)
    if (connection === undefined) throw unreachablePeer(to, protocol, 'not connected')
    const timeouts = this.#timeouts.getOrInsertComputed(
      connection,
      () => new TimeoutBackoff(this.#deps.clock),
    )
    using deadline = this.#startDeadline(timeouts.scale(openTimeoutMs))
    const { signal } = deadline
    try {
      const stream = await connection.newStream(protocol, {
        signal,
        maxOutboundStreams: maxStreamsPerProtocol,
      })
      return new FramedStream(stream, to, this.#deps.log)
    } catch (error) {
      if (signal.aborted) timeouts.increase()
      throw unreachablePeer(to, protocol, errorMessage(error))
    }
  }

  onStream(protocol: string, listener: (stream: FrameStream) => void): void {
    const limits = {
      maxInboundStreams: maxStreamsPerProtocol,
      maxOutboundStreams: maxStreamsPerProtocol,
    }
    const handler = (stream: Stream, connection: Connection): void => {
      const peer = this.#tls.peerOf(connection)
      if (peer === undefined || !this.#options.isMember(peer)) {
        stream.abort(new Error('not a member'))
        return
      }
      const framed = new FramedStream(stream, peer.nodeId, this.#deps.log)
      if (!catchHandlerErrors(this.#deps.log, protocol, () => listener(framed))) framed.close()
    }
    this.#host.handle(protocol, handler, limits).catch((error: unknown) => {
      this.#deps.log.error({ protocol, reason: String(error) }, 'protocol cannot be served')
    })
  }

  publish(topic: string, data: Uint8Array): void {
    if (!this.#isStopped) this.#broadcast.publish(topic, data)
  }

  onPublished(topic: string, listener: (data: Uint8Array) => void): void {
    this.#broadcast.onPublished(topic, listener)
  }

  setTargets(targets: readonly DialTarget[]): void {
    this.#targets = targets
    this.#redialer.setTargets(targets.filter(({ isPassive }) => isPassive !== true))
  }

  connected(): readonly NodeId[] {
    return this.#peers.nodes()
  }

  managers(): readonly NodeId[] {
    return this.#peers.managers(this.#options.mayLead)
  }

  /** The number of open streams on all connections. Tests use it to detect leaks. */
  get streamCount(): number {
    return this.#host.getConnections().reduce((sum, { streams }) => sum + streams.length, 0)
  }

  onConnection(listener: ConnectionListener): void {
    this.#connectionListeners.push(listener)
  }

  recheckPeers(): void {
    for (const [connection, peer] of this.#peers.all()) {
      if (this.#options.isMember(peer)) continue
      this.#deps.log.info({ node: peer.nodeId }, 'no longer a member, connection closed')
      connection.abort(new Error('no longer a member'))
    }
  }

  async stop(): Promise<void> {
    if (this.#isStopped) return
    this.#isStopped = true
    this.#redialer.stop()
    this.#renewal.stop()
    this.#broadcast.stop()
    for (const stream of this.#sendStreams.values()) stream.close()
    for (const { stream } of this.#requestChannels.values()) stream.close()
    await this.#host.stop()
  }

  #startDeadline(timeoutMs: number): Disposable & { readonly signal: AbortSignal } {
    const controller = new AbortController()
    const cancel = this.#deps.clock.after(timeoutMs, () => controller.abort(new Error('timed out')))
    return { signal: controller.signal, [Symbol.dispose]: cancel }
  }

  #requestChannel(to: NodeId, protocol: string): RequestChannel {
    const key = `${to} ${protocol}`
    const existing = this.#requestChannels.get(key)
    if (existing !== undefined) return existing
    const requests = new RequestClient(to, protocol, this.#deps.clock)
    const stream = new LongLivedStream(() => this.openStream(to, protocol), {
      onFrame: (frame) => requests.onFrame(frame),
      onClose: () => {
        if (this.#requestChannels.get(key)?.stream === stream) this.#requestChannels.delete(key)
        requests.onClose()
      },
    })
    const channel = { stream, requests }
    this.#requestChannels.set(key, channel)
    return channel
  }

  #onConnectionOpen(connection: Connection): void {
    const peer = this.#tls.peerOf(connection)
    // The catalog may have changed since the handshake.
    if (peer === undefined || !this.#options.isMember(peer)) {
      connection.abort(new UnexpectedPeerError('not a member'))
      return
    }
    this.#guard.markAuthenticated(connection)

    // A connected peer dials again only if it has lost its connection, or wants to replace it.
    this.#markOutdated(peer.nodeId, connection.timeline.open - simultaneousMs)
    this.#deps.detours?.reportConnection(peer.nodeId)
    if (connection.direction === 'inbound') {
      this.#deps.detours?.reportSource(peer.nodeId, 'tcp', remoteHost(connection))
    }

    const isFirst = this.#peers.add(connection, peer)
    for (const oldest of this.#peers.of(peer.nodeId).slice(0, -maxConnectionsPerPeer)) {
      oldest.abort(new Error('the member has too many connections'))
    }
    if (!isFirst) return
    this.#redialer.onUp(peer.nodeId)
    this.#emitConnection(peer.nodeId, 'up')
  }

  #markOutdated(node: NodeId, openedBeforeMs: number): void {
    for (const connection of this.#peers.of(node)) {
      if (connection.timeline.open >= openedBeforeMs) continue
      this.#outdated.add(connection)
      this.#renewal.checkSoon()
    }
  }

  #onConnectionClose(connection: Connection): void {
    const peer = this.#tls.peerOf(connection)
    if (peer === undefined) return
    if (!this.#peers.remove(connection, peer.nodeId)) {
      this.#broadcast.onConnectionEnd(peer.nodeId)
      return
    }
    this.#emitConnection(peer.nodeId, 'down')
    this.#redialer.onDown(peer.nodeId)
  }

  #emitConnection(node: NodeId, event: ConnectionEvent): void {
    if (this.#isStopped) return
    for (const listener of this.#connectionListeners) {
      catchHandlerErrors(this.#deps.log, `connection ${event}`, () => listener(node, event))
    }
  }

  async #dialReplacement(node: NodeId): Promise<void> {
    const target = this.#targets.find((each) => each.node === node)
    if (target !== undefined && !this.#isStopped) await this.#dial(target, dialTimeoutMs, true)
  }

  /**
   * Moves new frames and requests to another connection. The old streams end with their connection.
   */
  #retire(connection: Connection, node: NodeId): void {
    this.#deps.log.info({ node }, 'connection replaced: its certificate or its way is out of date')
    this.#peers.retire(connection)
    for (const streams of [this.#sendStreams, this.#requestChannels]) {
      for (const key of streams.keys()) if (key.startsWith(`${node} `)) streams.delete(key)
    }
  }

  async #dial(target: DialTarget, timeoutMs: number, force = false): Promise<DialOutcome> {
    const { detours } = this.#deps
    const { node, peerId, isOutboundOnly = false } = target
    const port = { node, port: 'gossip' } as const
    const ticket = (await detours?.request(port)) ?? null
    // Such a dial would time out, and meanwhile hold up those of other members.
    if (ticket === null && isOutboundOnly && detours?.isDirect(node) === false) return 'failed'

    const createSocket = ticket === null ? detours?.socketFactoryFor(node) : ticket.createSocket
    const dial = { ticket, createSocket, isConnected: false }
    using deadline = this.#startDeadline(timeoutMs)
    const { signal } = deadline
    const reportDetourEnded = (): void => {
      if (ticket !== null) detours?.reportEnded(port, target.address)
    }

    try {
      this.#dials.set(peerId, dial)
      const address = await resolveAddress(target.address)
      // Without this signal, a dial can wait in libp2p's queue indefinitely.
      const connection = await this.#host.dial(multiaddr(`${address}/p2p/${target.peerId}`), {
        signal,
        force,
      })
      connection.addEventListener('close', () => {
        if (!this.#outdated.has(connection)) reportDetourEnded()
      })
      return 'connected'
    } catch (error) {
      reportDetourEnded()
      const reason = errorMessage(error)
      this.#deps.log.debug({ node: target.node, address: target.address, reason }, 'dial failed')

      // Tell the detours what the failure shows about the direct path.
      const isHandshakeTimeout = dial.isConnected && signal.aborted
      if (ticket === null && isHandshakeTimeout) detours?.reportHandshakeTimeout(node)
      if (ticket !== null || isOutboundOnly) return 'failed'
      // A firewall that rejects is no sign that the daemon is gone.
      if (isConnectionRefused(error)) return detours?.isNeeded(port) === true ? 'failed' : 'refused'
      detours?.reportFailure(port, target.address)
      return 'failed'
    } finally {
      this.#dials.delete(peerId)
    }
  }
}

/**
 * Holds this node's current identity. The encrypter and the transport share it, so that both see a
 * renewed certificate.
 */
interface IdentityRef {
  identity: NodeIdentity
}

interface Components {
  readonly host: Libp2pHost
  readonly tls: ClusterTls
  readonly guard: InboundGuard
  readonly current: IdentityRef
  readonly dials: Map<string, PendingDial>
}

async function resolveAddress(address: string): Promise<string> {
  const parsed = parseHostPort(address)
  if (parsed === null) throw new MeshError({ code: 'transport/bad-address', address })
  const found = await lookup(parsed.host)
  return tcpMultiaddr({ host: found.address, port: parsed.port })
}

const unreachablePeer = (node: NodeId, protocol: string, reason: string): MeshError =>
  new MeshError({ code: 'transport/unreachable', node, protocol, reason })
