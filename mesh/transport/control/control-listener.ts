import { once } from 'node:events'
import {
  createServer as createTcpServer,
  type AddressInfo,
  type Server as TcpServer,
  type Socket,
} from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { ConcurrencyLimiter, handshakeLimits } from '../../base/admission-limits.ts'
import { assert } from '../../base/assert.ts'
import { afterRunning } from '../../base/clock.ts'
import { formatHostPort, plainHost, type HostPort } from '../../base/host-port.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import {
  authenticatePeer,
  handshakeErrorReason,
  serverTlsOptions,
  trustOf,
} from '../../identity/tls-options.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import {
  joinRequest,
  maxJoinRequestBytes,
  withSeenHost,
  type JoinReply,
  type JoinRequest,
} from '../../wire/join-message.ts'
import {
  maxRenewalRequestBytes,
  renewalRequest,
  type RenewalReply,
  type RenewalRequest,
} from '../../wire/renewal-message.ts'
import {
  maxSuccessionBytes,
  successionRequest,
  type SuccessionReply,
  type SuccessionRequest,
} from '../../wire/succession-message.ts'
import { InboundHandshakes } from '../inbound-handshakes.ts'
import { dualStackHost, listenOrThrow } from '../local-address.ts'
import { RejectionLog } from '../rejection-log.ts'
import { joinAlpn, memberApiAlpn, renewAlpn, successionAlpn } from './control-protocol.ts'
import { MemberConnections } from './member-connections.ts'
import { UnaryServer, type UnaryServerDeps } from './unary-server.ts'

const nodeAlpn = [joinAlpn, renewAlpn, successionAlpn, memberApiAlpn[0]]

/** Serves the clients that are not nodes, with a certificate and a trust store of its own. */
export interface ExternalClients {
  /** Whether external clients are served. While it is false, every client is treated as a node. */
  readonly isEnabled: boolean
  /** Takes a connection before its handshake. `onAuthenticated` exempts it from the limits. */
  accept(socket: Socket, onAuthenticated: () => void): void
}

export interface ControlListenerOptions {
  readonly identity: NodeIdentity
  /** The address to listen on. Port 0 selects a free port. */
  readonly listen: HostPort
  readonly isMember: (peer: PeerIdentity) => boolean
  /** Handles a join. Empty hosts in the request have been replaced by `remoteAddress`. */
  readonly onJoin: (request: JoinRequest, remoteAddress: string) => Promise<JoinReply>
  /** Handles a member's request for a new certificate. */
  readonly onRenewal: (request: RenewalRequest) => Promise<RenewalReply>
  /** Says whether a cluster has a successor. Default: a refusal. */
  readonly onSuccession?: (request: SuccessionRequest) => SuccessionReply
  /** Receives a member's authenticated HTTP connection. Each request is authorised separately. */
  readonly onApiConnection: (socket: TLSSocket, peer: PeerIdentity) => void
  readonly externalClients?: ExternalClients
  /** The time limit for the TLS handshake. The default is 10 s. */
  readonly handshakeTimeoutMs?: number
  /**
   * The time limit for sending a join or renewal request after the handshake. The default is 10 s.
   */
  readonly requestTimeoutMs?: number
}

/**
 * The TLS server on the control port (2377). ALPN selects the protocol.
 *
 * Join, renewal and succession need no client certificate, because their messages carry their own proof.
 * The HTTP API needs a member's certificate. Every other connection goes to `externalClients`, or is closed.
 *
 * Strangers, workers, managers and external clients each have a limit of their own. The port has no further
 * limit, because one of these groups could use that up for the others.
 */
export class ControlListener {
  readonly #server: TcpServer
  readonly #tls: Server
  readonly #options: ControlListenerOptions
  readonly #deps: UnaryServerDeps
  readonly #joins: UnaryServer<JoinRequest, JoinReply>
  readonly #renewals: UnaryServer<RenewalRequest, RenewalReply>
  readonly #successions: UnaryServer<SuccessionRequest, SuccessionReply>
  readonly #rejections: RejectionLog
  readonly #members: MemberConnections
  readonly #sockets = new Set<Socket>()
  /** Counts a connection from accept until it closes or authenticates as a member. */
  readonly #unauthenticated = new ConcurrencyLimiter(handshakeLimits)
  readonly #handshakes = new InboundHandshakes()
  /** Releases a connection's slot in `#unauthenticated`. Keyed by remote address and port. */
  readonly #releaseByAddress = new Map<string, () => void>()
  #identity: NodeIdentity

  private constructor(options: ControlListenerOptions, deps: UnaryServerDeps) {
    this.#options = options
    this.#deps = deps
    this.#identity = options.identity
    this.#joins = createJoinServer(options, deps)
    this.#renewals = createRenewalServer(options, deps)
    this.#successions = createSuccessionServer(options, deps)
    this.#rejections = new RejectionLog('control connection refused', deps)
    const { isMember } = options
    this.#members = new MemberConnections({ ...deps, isMember, identity: () => this.#identity })
    // Node's default of two minutes would let stalled handshakes occupy all slots.
    const handshakeTimeout = options.handshakeTimeoutMs ?? 10_000
    const serverOptions = { ...tlsOptions(options.identity), handshakeTimeout }
    this.#tls = createServer(serverOptions, (socket) => this.#accept(socket))
    this.#server = createTcpServer((socket) => this.#onTcpConnection(socket))
    this.#tls.on('tlsClientError', (error, socket) => {
      this.#refuse(socket, `no handshake: ${handshakeErrorReason(error)}`)
    })
  }

  /**
   * Creates the listener, and binds its port.
   *
   * @throws MeshError `transport/cannot-listen`.
   */
  static async open(
    options: ControlListenerOptions,
    deps: UnaryServerDeps,
  ): Promise<ControlListener> {
    const listener = new ControlListener(options, deps)
    const { host, port } = options.listen
    const listening = once(
      listener.#server.listen({ host: dualStackHost(host), port }),
      'listening',
    )
    await listenOrThrow(listening, { protocol: 'tcp', host, port })
    listener.#members.start()
    listener.#server.on('error', (error) =>
      deps.log.error({ reason: error.message }, 'control listener failed'),
    )
    return listener
  }

  get address(): string {
    const bound = this.#server.address() as AddressInfo | null
    assert(bound !== null, 'the server is listening')
    return formatHostPort({ host: bound.address, port: bound.port })
  }

  /** Uses a renewed certificate for new connections. Open ones continue while they stay valid. */
  useIdentity(identity: NodeIdentity): void {
    this.#identity = identity
    this.#tls.setSecureContext(tlsOptions(identity))
  }

  async close(): Promise<void> {
    this.#members.stop()
    const closed = once(this.#server, 'close')
    this.#server.close()
    for (const socket of this.#sockets) socket.destroy()
    await closed
  }

  /**
   * Admits a new TCP connection, and hands it to the TLS server of nodes or of external clients.
   * The limits apply before the handshake, which is the most expensive step for the server.
   */
  #onTcpConnection(socket: Socket): void {
    const release = this.#unauthenticated.enter(plainHost(socket.remoteAddress), () => {
      this.#refuse(socket, 'evicted by a newer unauthenticated connection')
      return true
    })
    if (release === null) return this.#refuse(socket, 'too many unauthenticated connections')

    const key = remoteKeyOf(socket)
    this.#releaseByAddress.set(key, release)
    this.#sockets.add(socket)
    socket.on('error', () => socket.destroy())
    socket.once('close', () => {
      release()
      this.#releaseByAddress.delete(key)
      this.#sockets.delete(socket)
    })

    const { externalClients, handshakeTimeoutMs = 10_000 } = this.#options
    const cancelTimeout = afterRunning(this.#deps.clock, handshakeTimeoutMs, () =>
      this.#refuse(socket, 'no handshake: timed out'),
    )
    socket.once('close', cancelTimeout)
    this.#handshakes.add(socket, (clientHello) => {
      cancelTimeout()
      // This only selects the server certificate. Both sides authenticate their clients.
      const isNode = nodeAlpn.some((id) => clientHello.includes(id))
      if (!isNode && externalClients?.isEnabled === true) externalClients.accept(socket, release)
      else this.#tls.emit('connection', socket)
    })
  }

  #accept(socket: TLSSocket): void {
    // A reset needs no log line. The socket's user sees the `close` event.
    socket.on('error', () => socket.destroy())
    if (memberApiAlpn.some((id) => id === socket.alpnProtocol)) return this.#admitMember(socket)
    const remoteAddress = plainHost(socket.remoteAddress)
    if (socket.alpnProtocol === joinAlpn) void this.#joins.serve(socket, remoteAddress)
    else if (socket.alpnProtocol === renewAlpn) void this.#renewals.serve(socket, remoteAddress)
    else if (socket.alpnProtocol === successionAlpn) {
      void this.#successions.serve(socket, remoteAddress)
    } else this.#refuse(socket, 'no ALPN protocol was negotiated')
  }

  #admitMember(socket: TLSSocket): void {
    const peer = authenticatePeer(socket, trustOf(this.#identity, this.#deps.clock.nowMs()))
    if ('refused' in peer) return this.#refuse(socket, peer.refused)
    if (!this.#options.isMember(peer)) {
      return this.#refuse(socket, `node ${peer.nodeId} is not a member`)
    }
    if (!this.#members.add(socket, peer)) {
      return this.#refuse(socket, `node ${peer.nodeId} has too many connections`)
    }
    this.#releaseByAddress.get(remoteKeyOf(socket))?.()
    this.#options.onApiConnection(socket, peer)
  }

  #refuse(socket: Socket, reason: string): void {
    // A socket that the peer has closed has no address, and is not worth a log line.
    const remoteAddress = plainHost(socket.remoteAddress)
    if (remoteAddress !== '') this.#rejections.warn({ remoteAddress, reason })
    socket.destroy()
  }
}

/** Identifies a connection by its peer, which is the same for its TCP and its TLS socket. */
export const remoteKeyOf = ({ remoteAddress, remotePort }: Socket): string =>
  `${remoteAddress} ${remotePort}`

const refuse = (reason: string) => ({ kind: 'refused', reason }) as const

const createJoinServer = (options: ControlListenerOptions, deps: UnaryServerDeps) =>
  new UnaryServer<JoinRequest, JoinReply>(
    {
      name: 'join',
      schema: joinRequest,
      maxBytes: maxJoinRequestBytes,
      timeoutMs: options.requestTimeoutMs,
      handle: (request, remote) => options.onJoin(withSeenHost(request, remote), remote),
      refuse: (reason) => ({ ...refuse(reason), isTemporary: true }),
    },
    deps,
  )

const createRenewalServer = (options: ControlListenerOptions, deps: UnaryServerDeps) =>
  new UnaryServer<RenewalRequest, RenewalReply>(
    {
      name: 'renewal',
      schema: renewalRequest,
      maxBytes: maxRenewalRequestBytes,
      timeoutMs: options.requestTimeoutMs,
      handle: (request) => options.onRenewal(request),
      refuse,
    },
    deps,
  )

const createSuccessionServer = (options: ControlListenerOptions, deps: UnaryServerDeps) =>
  new UnaryServer<SuccessionRequest, SuccessionReply>(
    {
      name: 'succession',
      schema: successionRequest,
      maxBytes: maxSuccessionBytes,
      timeoutMs: options.requestTimeoutMs,
      handle: (request) => Promise.resolve(options.onSuccession?.(request) ?? refuse('not served')),
      refuse,
    },
    deps,
  )

/**
 * Returns the options of the control port's TLS server. A joining node has no certificate, so TLS
 * only requests one. `#admitMember` requires it.
 */
const tlsOptions = (identity: NodeIdentity) => ({
  ...serverTlsOptions(identity, {
    alpn: [joinAlpn, renewAlpn, successionAlpn, ...memberApiAlpn],
  }),
  rejectUnauthorized: false,
})
