import type { Socket } from 'node:net'
import { connect, createServer, type Server, type TLSSocket } from 'node:tls'
import { ConcurrencyLimiter, handshakeLimits } from '#mesh/base/admission-limits.ts'
import { assert } from '#mesh/base/assert.ts'
import type { Clock } from '#mesh/base/clock.ts'
import { plainHost } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { verifyDataPathPeer } from '#mesh/identity/data-path-certificate.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import {
  clientTlsOptions,
  handshakeErrorReason,
  peerCertificates,
  serverTlsOptions,
  trustOf,
} from '#mesh/identity/tls-options.ts'
import type { PeerIdentity, PeerRefused } from '#mesh/identity/verify-peer.ts'
import type { Address, ListenSpec } from '#platform/io/loop.ts'
import { listenOn, nativeSockets } from '#platform/io/node/node-socket.ts'
import { handleOf } from '#platform/io/node/tcp-handle.ts'
import { DescriptorReserve } from '#platform/io/resource-exhaustion.ts'
import { keepAliveSeconds } from '#platform/kernel/sockets.ts'
import type { TunnelIdentity } from '#wire/ingress-message.ts'
import {
  acceptTimeoutMs,
  channelProtocolOf,
  channelProtocols,
  handshakeRefusals,
  maxInboundConnections,
  openTimeoutMs,
  tunnelProtocol,
  wrongNodePrefix,
  type ChannelAcceptor,
  type ChannelHandler,
  type ChannelProtocol,
  type SecureChannel,
  type SecureChannels,
} from './secure-channel.ts'
import { WriteBudget } from './write-budget.ts'

/** `SecureChannels` on `node:tls`, for the `node` engine. */
export class NodeTlsChannels implements SecureChannels {
  readonly #clock: Clock
  readonly #reserve = new DescriptorReserve()
  readonly #handshakes = new ConcurrencyLimiter(handshakeLimits)
  /** Ends the handshake phase of a connection, by `connectionKey`. */
  readonly #endHandshake = new Map<string, () => void>()
  #identity: NodeIdentity | null = null
  #server: Server | null = null

  constructor(clock: Clock) {
    this.#clock = clock
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#identity = { ...identity, libp2pPrivateKey: new Uint8Array(0) }
    this.#server?.setSecureContext(this.#serverOptions())
  }

  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void {
    assert(this.#server === null, 'one data path per worker')
    const server = createServer(this.#serverOptions())
    server.maxConnections = maxInboundConnections
    this.#server = server
    server.on('listening', () => acceptor.onListening?.())
    server.on('error', (error: NodeJS.ErrnoException) => {
      // While the server listens, an error concerns only one connection that could not be accepted.
      if (server.listening || this.#server !== server) return
      this.#server = null
      acceptor.onListenFailed(error.code ?? error.message)
    })
    server.on('connection', (socket: Socket) => {
      if (this.#reserve.has(handleOf(socket)?.fd ?? 0)) socket.destroy()
      else this.#admit(socket, acceptor)
    })
    server.on('secureConnection', (socket) => this.#accept(socket, acceptor))
    server.on('tlsClientError', (error, socket) => {
      const reason = `no handshake: ${handshakeErrorReason(error)}`
      // A joining node checks the port by connecting and closing. That is not a refusal.
      const isClosedByPeer = 'code' in error && error.code === 'ECONNRESET'
      if (!isClosedByPeer) acceptor.onRefused(socket.remoteAddress ?? 'unknown', reason)
      socket.destroy()
    })
    listenOn(server, spec)
  }

  unlisten(): void {
    this.#server?.close()
    this.#server = null
  }

  connect(
    to: Address,
    expected: NodeId,
    handler: ChannelHandler,
    protocol: ChannelProtocol = tunnelProtocol,
  ): SecureChannel {
    const { host, port } = to
    const alpn = [protocol]
    const options = clientTlsOptions(this.#requireIdentity(), { alpn })
    // OpenSSL would reject a delegated certificate. `#authenticate` verifies the peer.
    const socket = connect({ ...options, rejectUnauthorized: false, host, port })
    const channel = new NodeTlsChannel(socket)
    const cancelTimeout = this.#clock.after(openTimeoutMs, () => {
      socket.destroy(new Error('timed out'))
    })
    socket.once('close', cancelTimeout)
    socket.once('secureConnect', () => {
      cancelTimeout()
      const peer = this.#authenticate(socket)
      if ('refused' in peer) socket.destroy(new Error(peer.refused))
      else if (peer.nodeId !== expected) socket.destroy(new Error(wrongNodePrefix + peer.nodeId))
      else handler.onOpen(peer)
    })
    channel.start(handler)
    return channel
  }

  /** Counts a connection against `handshakeLimits` until its handshake ends. */
  #admit(socket: Socket, acceptor: ChannelAcceptor): void {
    const remote = plainHost(socket.remoteAddress)
    const refuse = (reason: string): true => {
      acceptor.onRefused(remote, reason)
      socket.destroy()
      return true
    }
    const leave = this.#handshakes.enter(remote, () =>
      refuse(`no handshake: ${handshakeRefusals.evicted}`),
    )
    if (leave === null) return void refuse(handshakeRefusals.full)
    const cancelTimeout = this.#clock.after(acceptTimeoutMs, () =>
      refuse('no handshake: timed out'),
    )
    const key = connectionKey(socket)
    const end = (): void => {
      leave()
      cancelTimeout()
      if (this.#endHandshake.get(key) === end) this.#endHandshake.delete(key)
    }
    this.#endHandshake.set(key, end)
    socket.once('close', end)
  }

  #accept(socket: TLSSocket, acceptor: ChannelAcceptor): void {
    this.#endHandshake.get(connectionKey(socket))?.()
    socket.on('error', () => {})
    const remote = socket.remoteAddress ?? 'unknown'
    const peer = this.#authenticate(socket)
    if ('refused' in peer) {
      acceptor.onRefused(remote, peer.refused)
      socket.destroy()
      return
    }
    const channel = new NodeTlsChannel(socket)
    const handler = acceptor.onAccept(
      channel,
      peer,
      channelProtocolOf(socket.alpnProtocol) ?? tunnelProtocol,
    )
    if (handler === null) channel.destroy()
    else channel.start(handler)
  }

  #authenticate(socket: TLSSocket): PeerIdentity | PeerRefused {
    if (channelProtocolOf(socket.alpnProtocol) === null)
      return { refused: 'does not support the tunnel protocol' }
    const [certificate, ...chain] = peerCertificates(socket)
    const trust = trustOf(this.#requireIdentity(), this.#clock.nowMs())
    return verifyDataPathPeer(certificate?.raw, trust, chain)
  }

  #serverOptions() {
    // The peer is verified after the handshake, because Node would close without giving a reason.
    return {
      ...serverTlsOptions(this.#requireIdentity(), { alpn: channelProtocols }),
      rejectUnauthorized: false,
    }
  }

  #requireIdentity(): NodeIdentity {
    assert(this.#identity !== null, 'channels need an identity')
    return this.#identity
  }
}

/** Identifies a connection: Node has no public link from a `TLSSocket` to the socket that it wraps. */
const connectionKey = ({ remoteAddress, remotePort, localAddress }: Socket): string =>
  `${remoteAddress} ${remotePort} ${localAddress}`

class NodeTlsChannel implements SecureChannel {
  readonly #socket: TLSSocket
  readonly #budget = new WriteBudget({
    congestionState: () => nativeSockets()?.congestionState(this.#fd()) ?? null,
    limitUnsent: (bytes) => nativeSockets()?.limitUnsent(this.#fd(), bytes),
  })
  #handler: ChannelHandler | null = null
  #closeReason = 'closed by the peer'

  constructor(socket: TLSSocket) {
    this.#socket = socket
    socket.setNoDelay(true)
    socket.setKeepAlive(true, keepAliveSeconds * 1000)
  }

  start(handler: ChannelHandler): void {
    this.#handler = handler
    this.#socket.on('data', (bytes: Buffer) => this.#handler?.onBytes(bytes))
    this.#socket.on('error', (error: NodeJS.ErrnoException) => {
      this.#closeReason = error.code ?? error.message
    })
    this.#socket.on('end', () => this.#socket.destroy())
    this.#socket.on('close', () => {
      const lastHandler = this.#handler
      this.#handler = null
      lastHandler?.onClosed(this.#closeReason)
    })
  }

  get writeBudgetBytes(): number {
    return this.#budget.bytes
  }

  write(bytes: Uint8Array, length: number): void {
    this.#budget.countWrite(length)
    this.#socket.write(bytes.subarray(0, length), (error) => {
      if (!error) this.#handler?.onWritten()
    })
  }

  pause(): void {
    this.#socket.pause()
  }

  resume(): void {
    this.#socket.resume()
  }

  destroy(): void {
    this.#handler = null
    this.#socket.destroy()
  }

  #fd(): number {
    return handleOf(this.#socket)?.fd ?? -1
  }
}
