import {
  connect as connectTcp,
  createServer as createTcpServer,
  Socket,
  type Server as TcpServer,
} from 'node:net'
import { connect, createServer, type Server, type TLSSocket } from 'node:tls'
import { ConcurrencyLimiter, handshakeLimits } from '#mesh/base/admission-limits.ts'
import { assert } from '#mesh/base/assert.ts'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'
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
import { bindWithSegmentLimit, listenOn, nativeSockets } from '#platform/io/node/node-socket.ts'
import { handleOf } from '#platform/io/node/tcp-handle.ts'
import { DescriptorReserve } from '#platform/io/resource-exhaustion.ts'
import { keepAliveSeconds } from '#platform/kernel/sockets.ts'
import { detourMarker } from '#wire/detour-preface.ts'
import type { TunnelIdentity } from '#wire/ingress-message.ts'
import {
  acceptTimeoutMs,
  channelProtocolOf,
  channelProtocols,
  connectionTimedOut,
  handshakeRefusals,
  handshakeTimedOut,
  handshakeTimeoutMs,
  maxInboundConnections,
  openTimeoutMs,
  stalledCallMs,
  tunnelProtocol,
  wrongNodePrefix,
  type ChannelAcceptor,
  type ChannelHandler,
  type ChannelProtocol,
  type ChannelTarget,
  type PeerAddress,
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
  readonly #servers = new Map<string, TcpServer>()
  #acceptor: ChannelAcceptor | null = null
  /**
   * The servers that run the handshakes of accepted connections and of answered calls. Each is made
   * when needed.
   */
  #tlsServers: { accepted?: Server; called?: Server } = {}

  constructor(clock: Clock) {
    this.#clock = clock
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#identity = { ...identity, libp2pPrivateKey: new Uint8Array(0) }
    this.#tlsServers = {}
  }

  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void {
    assert(!this.#servers.has(spec.host), 'one listener per host')
    const server = createTcpServer()
    this.#acceptor = acceptor
    this.#tlsServers = {}
    server.maxConnections = maxInboundConnections
    this.#servers.set(spec.host, server)
    server.on('listening', () => acceptor.onListening?.())
    server.on('error', (error: NodeJS.ErrnoException) => {
      // While the server listens, an error concerns only one connection that could not be accepted.
      if (server.listening || this.#servers.get(spec.host) !== server) return
      this.#servers.delete(spec.host)
      acceptor.onListenFailed(error.code ?? error.message)
    })
    server.on('connection', (socket: Socket) => {
      socket.on('error', () => {})
      const remote = plainHost(socket.remoteAddress)
      const onFailed = (reason: string): void => acceptor.onRefused(remote, reason)
      if (this.#reserve.has(handleOf(socket)?.fd ?? 0)) socket.destroy()
      else if (this.#admit(socket, remote, onFailed)) {
        socket.once('data', (bytes: Buffer) => this.#onFirstRead(socket, bytes, acceptor))
      }
    })
    listenOn(server, spec)
  }

  unlisten(host?: string): void {
    for (const [each, server] of this.#servers) {
      if (each === (host ?? each) && this.#servers.delete(each)) server.close()
    }
  }

  connect(
    to: ChannelTarget,
    expected: NodeId,
    handler: ChannelHandler,
    protocol: ChannelProtocol = tunnelProtocol,
  ): SecureChannel {
    const alpn = [protocol]
    const options = clientTlsOptions(this.#requireIdentity(), { alpn })
    // OpenSSL would reject a delegated certificate. `#authenticate` verifies the peer.
    const socket = connect({ ...options, rejectUnauthorized: false, ...transportOf(to) })
    const channel = new NodeTlsChannel(socket)

    // The TCP connection and the handshake each have their own time limit.
    const failAfter = (timeoutMs: number, reason: string): (() => void) =>
      afterRunning(this.#clock, timeoutMs, () => {
        if (reason === handshakeTimedOut && !('fd' in to)) to.onHandshakeTimeout?.()
        socket.destroy(new Error(reason))
      })
    let cancelTimeout = failAfter(openTimeoutMs, connectionTimedOut)
    const onConnected = (): void => {
      cancelTimeout()
      if (socket.destroyed) return
      cancelTimeout = failAfter(handler.onConnected?.() ?? handshakeTimeoutMs, handshakeTimedOut)
    }
    if (socket.connecting) socket.once('connect', onConnected)
    else queueMicrotask(onConnected)
    socket.once('close', () => cancelTimeout())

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

  dialBack(relay: PeerAddress, preface: Uint8Array, source: string): void {
    const acceptor = this.#acceptor
    if (this.#servers.size === 0 || acceptor === null) return
    const socket = connectTo(relay).setTimeout(openTimeoutMs)
    socket.on('error', () => {}).once('timeout', () => socket.destroy())
    if (!this.#admit(socket, source, () => {})) return
    socket.write(preface, (error) => {
      if (error || socket.destroyed) return
      socket.setTimeout(0)
      const key = connectionKey(socket)
      const stalledAtMs = this.#clock.monotonicMs() + stalledCallMs
      socket.prependOnceListener('close', () => {
        const isStalled = this.#endHandshake.has(key) && this.#clock.monotonicMs() >= stalledAtMs
        if (isStalled) relay.onHandshakeTimeout?.()
      })
      const server = (this.#tlsServers.called ??= this.#createTlsServer(acceptor))
      server.emit('connection', socket)
    })
  }

  #onFirstRead(socket: Socket, bytes: Buffer, acceptor: ChannelAcceptor): void {
    if (bytes[0] === detourMarker) {
      const detach = (): number | null =>
        nativeSockets()?.duplicate(handleOf(socket)?.fd ?? -1) ?? null
      acceptor.onPreface?.(plainHost(socket.remoteAddress), bytes, detach)
      return void socket.destroy()
    }
    socket.pause().unshift(bytes)
    this.#tlsServers.accepted ??= this.#createTlsServer(acceptor, (remote, error) => {
      // A joining node checks the port by connecting and closing. That is not a refusal.
      const isClosedByPeer = 'code' in error && error.code === 'ECONNRESET'
      if (!isClosedByPeer) {
        acceptor.onRefused(remote, `no handshake: ${handshakeErrorReason(error)}`)
      }
    })
    this.#tlsServers.accepted.emit('connection', socket)
  }

  /**
   * Creates a server for inbound handshakes. The server does not listen. It takes sockets by its
   * `connection` event.
   */
  #createTlsServer(
    acceptor: ChannelAcceptor,
    onError?: (remote: string, error: Error) => void,
  ): Server {
    return createServer(this.#serverOptions())
      .on('secureConnection', (socket) => this.#accept(socket, acceptor))
      .on('tlsClientError', (error, socket) => {
        onError?.(socket.remoteAddress ?? 'unknown', error)
        socket.destroy()
      })
  }

  /** Counts a connection against `handshakeLimits` until its handshake ends. False if it is refused. */
  #admit(socket: Socket, remote: string, onFailed: (reason: string) => void): boolean {
    const refuse = (reason: string): true => {
      onFailed(reason)
      socket.destroy()
      return true
    }
    const leave = this.#handshakes.enter(remote, () =>
      refuse(`no handshake: ${handshakeRefusals.evicted}`),
    )
    if (leave === null) return !refuse(handshakeRefusals.full)
    const cancelTimeout = afterRunning(this.#clock, acceptTimeoutMs, () =>
      refuse('no handshake: timed out'),
    )
    let key = ''
    const end = (): void => {
      leave()
      cancelTimeout()
      if (this.#endHandshake.get(key) === end) this.#endHandshake.delete(key)
    }
    const register = (): void => void this.#endHandshake.set((key = connectionKey(socket)), end)
    if (socket.connecting) socket.once('connect', register)
    else register()
    socket.once('close', end)
    return true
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
    if (channelProtocolOf(socket.alpnProtocol) === null) {
      return { refused: 'does not support the tunnel protocol' }
    }
    const [certificate, ...chain] = peerCertificates(socket)
    const trust = trustOf(this.#requireIdentity(), this.#clock.nowMs())
    return verifyDataPathPeer(certificate?.raw, trust, chain)
  }

  #serverOptions() {
    // The peer is verified after the handshake, because Node would close without giving a reason.
    return {
      ...serverTlsOptions(this.#requireIdentity(), { alpn: channelProtocols }),
      rejectUnauthorized: false,
      // `#admit` has the real limit, which does not count a pause of this thread.
      handshakeTimeout: 120_000,
    }
  }

  #requireIdentity(): NodeIdentity {
    assert(this.#identity !== null, 'channels need an identity')
    return this.#identity
  }
}

/** Identifies a connection: Node has no public link from a `TLSSocket` to the socket that it wraps. */
const connectionKey = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`

const connectTo = (to: PeerAddress): Socket =>
  connectTcp({ host: to.host, port: to.port, handle: bindWithSegmentLimit(to) })

/** Returns the options of `tls.connect` that say where the connection leads. */
function transportOf(to: ChannelTarget): Address | { readonly socket: Socket } {
  if ('fd' in to) return { socket: new Socket({ fd: to.fd }) }
  const { host, port, preface } = to
  if (preface === undefined && to.maxSegmentBytes === undefined) return { host, port }
  const socket = connectTo(to)
  // TLS starts after the writes that are pending.
  if (preface !== undefined) socket.write(preface)
  return { socket }
}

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

  countLosses(): number {
    return nativeSockets()?.congestionState(this.#fd())?.losses ?? 0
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
