import { lookup } from 'node:dns/promises'
import {
  UnexpectedPeerError,
  type Connection,
  type MultiaddrConnection,
  type Stream,
} from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import { formatHostPort, parseHostPort, type HostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Random } from '../../base/random.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import { ClusterTls } from '../cluster-tls.ts'
import { whoAnswers } from '../control/identity-probe.ts'
import { tcpMultiaddr } from '../host-address.ts'
import { RefusalLog } from '../refusal-log.ts'
import type { DialTarget, FrameStream, Transport } from '../transport.ts'
import { Broadcast } from './broadcast.ts'
import { guarded } from './catch-handler-errors.ts'
import { ConnectionRenewal } from './connection-renewal.ts'
import { FramedStream } from './framed-stream.ts'
import { InboundGuard } from './inbound-guard.ts'
import { createHost, type Host } from './libp2p-host.ts'
import { LongLivedStream } from './long-lived-stream.ts'
import { PeerConnections } from './peer-connections.ts'
import { dialTimeoutMs, isConnectionRefused, Redialer, type DialOutcome } from './redialer.ts'
import { answerRequests, Requests, type Answer } from './requests.ts'

const openTimeoutMs = 2000
const maxStreamsPerProtocol = 256

export interface Libp2pTransportOptions {
  readonly identity: NodeIdentity
  /** Port 0 takes any free one. */
  readonly listen: HostPort
  /** All that will ever be published or listened to; others are refused from peers too. */
  readonly topics: readonly string[]
  /** Asked when a connection and when a stream opens, and by `recheckPeers`. */
  readonly isMember: (peer: PeerIdentity) => boolean
  /** Whether the certificate of a manager, issued at that time, may still be believed. */
  readonly mayLead?: (node: NodeId, issuedAtMs: number) => boolean
}

export interface Libp2pTransportDeps {
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
}

interface Asked {
  readonly stream: LongLivedStream
  readonly requests: Requests
}

type ConnectionListener = (node: NodeId, event: 'up' | 'down' | 'refused') => void

/**
 * The mesh's streams and broadcast over libp2p. Build it, register listeners, then `start`: a
 * protocol that nobody listens to is refused from peers.
 */
export class Libp2pTransport implements Transport {
  readonly #options: Libp2pTransportOptions
  readonly #deps: Libp2pTransportDeps
  readonly #host: Host
  readonly #tls: ClusterTls
  readonly #guard: InboundGuard
  readonly #peers = new PeerConnections()
  readonly #broadcast: Broadcast
  readonly #redialler: Redialer
  readonly #renewal: ConnectionRenewal<Connection>
  #targets: readonly DialTarget[] = []
  readonly #sending = new Map<string, LongLivedStream>()
  readonly #asking = new Map<string, Asked>()
  readonly #connectionListeners: ConnectionListener[] = []
  readonly #held: Held
  #isStopped = false

  private constructor(options: Libp2pTransportOptions, deps: Libp2pTransportDeps, made: Made) {
    this.#options = options
    this.#deps = deps
    this.#held = made.held
    this.#host = made.host
    this.#tls = made.tls
    this.#guard = made.guard
    const { host } = made
    this.#broadcast = new Broadcast({ ...deps, host, peers: this.#peers }, options.topics)
    this.#redialler = new Redialer({
      self: options.identity.nodeId,
      dial: (target) => this.#dial(target),
      isConnected: (node) => this.#peers.has(node),
      onRefused: (node) => this.#tellConnection(node, 'refused'),
      clock: deps.clock,
      random: deps.random,
    })
    this.#renewal = new ConnectionRenewal({
      self: options.identity.nodeId,
      clock: deps.clock,
      connections: () => this.#peers.byNode(),
      standing: (connection) => this.#tls.standingOf(connection),
      dial: (node) => this.#dialAnew(node),
      retire: (connection, node) => this.#retire(connection, node),
      close: (connection) => connection.abort(new Error('its certificate counts no more')),
    })
    this.#host.addEventListener('connection:open', (event) => this.#opened(event.detail))
    this.#host.addEventListener('connection:close', (event) => this.#closed(event.detail))
  }

  static async create(
    options: Libp2pTransportOptions,
    deps: Libp2pTransportDeps,
  ): Promise<Libp2pTransport> {
    const held: Held = { identity: options.identity }
    const guard = new InboundGuard(new RefusalLog('peer refused', deps))
    const tls = new ClusterTls({
      identity: () => held.identity,
      isMember: options.isMember,
      clock: deps.clock,
      onRefused: (connection, reason) => guard.refuse(connection, reason),
    })
    const { libp2pPrivateKey } = options.identity
    const { listen, topics } = options
    const onInbound = (connection: MultiaddrConnection): boolean =>
      guard.greet(connection, () => tls.hasBegun(connection))
    const host = await createHost({ libp2pPrivateKey, listen, topics, encrypter: tls, onInbound })
    return new Libp2pTransport(options, deps, { host, tls, held, guard })
  }

  /** Listens and lets peers in; rejects with `transport/cannot-listen`. */
  async start(): Promise<void> {
    try {
      await this.#host.start()
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error)
      const { host, port } = this.#options.listen
      throw new MeshError({ code: 'transport/cannot-listen', protocol: 'tcp', host, port, reason })
    }
    this.#broadcast.start()
    this.#renewal.start()
  }

  /** `host:port` that it listens on, with the real port. */
  get address(): string {
    const [first] = this.#host.getMultiaddrs()
    const port = first?.getComponents().find(({ name }) => name === 'tcp')?.value
    assert(port !== undefined, 'started')
    return formatHostPort({ host: this.#options.listen.host, port: Number(port) })
  }

  /** A renewed certificate or authority, for handshakes from now on; keys of libp2p stay. */
  useIdentity(identity: NodeIdentity): void {
    assert(identity.peerId === this.#options.identity.peerId, 'a peer id lives as long as its node')
    this.#held.identity = identity
  }

  /** The member that listens at that address, this node's own copy too; null when none answers. */
  whoAnswers(address: string): Promise<NodeId | null> {
    const { identity } = this.#held
    return whoAnswers(address, { identity, nowMs: this.#deps.clock.nowMs() })
  }

  send(to: NodeId, protocol: string, frame: Uint8Array): boolean {
    const key = `${to} ${protocol}`
    const known = this.#sending.get(key)
    if (known !== undefined) return known.send(frame)
    if (!this.#peers.has(to) || this.#isStopped) return false
    const stream = new LongLivedStream(() => this.openStream(to, protocol), {
      onFrame: () => {},
      onClose: () => {
        if (this.#sending.get(key) === stream) this.#sending.delete(key)
      },
    })
    this.#sending.set(key, stream)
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
    const { requests, stream } = this.#askingStream(to, protocol)
    return requests.ask(frame, timeoutMs, (question) => stream.send(question))
  }

  onRequest(protocol: string, answer: Answer): void {
    this.onStream(protocol, (stream) => answerRequests(stream, answer, this.#deps.log))
  }

  async openStream(to: NodeId, protocol: string): Promise<FrameStream> {
    const connection = this.#peers.pick(to)
    if (connection === undefined) throw unreachablePeer(to, protocol, 'not connected')
    try {
      const stream = await connection.newStream(protocol, {
        signal: AbortSignal.timeout(openTimeoutMs),
        maxOutboundStreams: maxStreamsPerProtocol,
      })
      return new FramedStream(stream, to, this.#deps.log)
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error)
      throw unreachablePeer(to, protocol, reason)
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
      if (!guarded(this.#deps.log, protocol, () => listener(framed))) framed.close()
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
    this.#redialler.setTargets(targets)
  }

  connected(): readonly NodeId[] {
    return this.#peers.nodes()
  }

  managers(): readonly NodeId[] {
    return this.#peers.managers(this.#options.mayLead)
  }

  /** Open now, on all connections: what a leak would show in. */
  get streams(): number {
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
    this.#redialler.stop()
    this.#renewal.stop()
    this.#broadcast.stop()
    for (const stream of this.#sending.values()) stream.close()
    for (const { stream } of this.#asking.values()) stream.close()
    await this.#host.stop()
  }

  #askingStream(to: NodeId, protocol: string): Asked {
    const key = `${to} ${protocol}`
    const known = this.#asking.get(key)
    if (known !== undefined) return known
    const requests = new Requests(to, protocol, this.#deps.clock)
    const stream = new LongLivedStream(() => this.openStream(to, protocol), {
      onFrame: (frame) => requests.onFrame(frame),
      onClose: () => {
        if (this.#asking.get(key)?.stream === stream) this.#asking.delete(key)
        requests.onClose()
      },
    })
    const asked = { stream, requests }
    this.#asking.set(key, asked)
    return asked
  }

  #opened(connection: Connection): void {
    const peer = this.#tls.peerOf(connection)
    // The catalog may have changed since the handshake.
    if (peer === undefined || !this.#options.isMember(peer)) {
      connection.abort(new UnexpectedPeerError('not a member'))
      return
    }
    this.#guard.admitted(connection)
    if (!this.#peers.add(connection, peer)) return
    this.#redialler.onUp(peer.nodeId)
    this.#tellConnection(peer.nodeId, 'up')
  }

  #closed(connection: Connection): void {
    const peer = this.#tls.peerOf(connection)
    if (peer === undefined) return
    if (!this.#peers.remove(connection, peer.nodeId)) {
      this.#broadcast.onConnectionEnd(peer.nodeId)
      return
    }
    this.#tellConnection(peer.nodeId, 'down')
    this.#redialler.onDown(peer.nodeId)
  }

  #tellConnection(node: NodeId, event: 'up' | 'down' | 'refused'): void {
    if (this.#isStopped) return
    for (const listener of this.#connectionListeners) {
      guarded(this.#deps.log, `connection ${event}`, () => listener(node, event))
    }
  }

  async #dialAnew(node: NodeId): Promise<void> {
    const target = this.#targets.find((each) => each.node === node)
    if (target !== undefined && !this.#isStopped) await this.#dial(target, true)
  }

  /** What is sent and asked from now on goes another way; the rest ends with the connection. */
  #retire(connection: Connection, node: NodeId): void {
    this.#deps.log.info({ node }, 'connection replaced: its certificate is out of date')
    this.#peers.retire(connection)
    for (const streams of [this.#sending, this.#asking]) {
      for (const key of streams.keys()) if (key.startsWith(`${node} `)) streams.delete(key)
    }
  }

  async #dial(target: DialTarget, force = false): Promise<DialOutcome> {
    try {
      const address = await resolveAddress(target.address)
      // Our own limit: a dial of libp2p may otherwise wait in its queue for ever.
      await this.#host.dial(multiaddr(`${address}/p2p/${target.peerId}`), {
        signal: AbortSignal.timeout(dialTimeoutMs),
        force,
      })
      return 'connected'
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error)
      this.#deps.log.debug({ node: target.node, address: target.address, reason }, 'dial failed')
      return isConnectionRefused(error) ? 'refused' : 'failed'
    }
  }
}

/** What encrypter and transport share: certificates are renewed while both run. */
interface Held {
  identity: NodeIdentity
}

interface Made {
  readonly host: Host
  readonly tls: ClusterTls
  readonly guard: InboundGuard
  readonly held: Held
}

async function resolveAddress(address: string): Promise<string> {
  const parsed = parseHostPort(address)
  if (parsed === null) throw new MeshError({ code: 'transport/bad-address', address })
  const found = await lookup(parsed.host)
  return tcpMultiaddr({ host: found.address, port: parsed.port })
}

const unreachablePeer = (node: NodeId, protocol: string, reason: string): MeshError =>
  new MeshError({ code: 'transport/unreachable', node, protocol, reason })
