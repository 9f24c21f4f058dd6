import { X509Certificate } from 'node:crypto'
import { ConcurrencyLimiter, handshakeLimits } from '#mesh/base/admission-limits.ts'
import { assert } from '#mesh/base/assert.ts'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'
import { HandshakeQueue } from '#mesh/base/handshake-queue.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { verifyDataPathPeer } from '#mesh/identity/data-path-certificate.ts'
import { memberAlgorithms, trustOf } from '#mesh/identity/tls-options.ts'
import type { PeerIdentity, PeerRefused } from '#mesh/identity/verify-peer.ts'
import type {
  Address,
  CloseCause,
  Conn,
  ConnectionHandler,
  ListenerId,
  ListenSpec,
  Loop,
  Slab,
  SlabOwner,
} from '#platform/io/loop.ts'
import { headroom, slabBytes } from '#platform/kernel/arena.ts'
import { TlsContext } from '#platform/kernel/tls/tls-context.ts'
import { closedByPeer, TlsSession } from '#platform/kernel/tls/tls-session.ts'
import { detourMarker } from '#wire/detour-preface.ts'
import type { TunnelIdentity } from '#wire/ingress-message.ts'
import { threadCpuMs } from '#platform/runtime/idle-memory.ts'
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

/**
 * Holds decrypted data during `onBytes`, for all channels of the thread. It is large enough to
 * decrypt a typical read in one pass.
 */
const plaintext = new Uint8Array(128 * 1024)

/** Implements `SecureChannels` with OpenSSL over memory BIOs, on the loop's connections. */
export class OpenSslChannels implements SecureChannels {
  readonly #loop: Loop
  readonly #clock: Clock
  readonly #handshakes = new ConcurrencyLimiter(handshakeLimits)
  /** The data path has its own queue, so that a node does not wait behind the clients of the edge. */
  readonly #handshakeQueue = new HandshakeQueue((action) => this.#loop.defer(action), threadCpuMs)
  #identity: TunnelIdentity | null = null
  #context: TlsContext | null = null
  readonly #listeners = new Map<string, ListenerId>()
  #acceptor: ChannelAcceptor | null = null
  #inboundCount = 0

  constructor(loop: Loop, clock: Clock) {
    this.#loop = loop
    this.#clock = clock
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#context?.free()
    this.#identity = identity
    this.#context = new TlsContext({
      // Without the roots, which the peer has. An ML-DSA root would add 5.6 kB to each direction.
      certificatesPem: identity.certificatePem,
      keyPem: identity.tlsKeyPem,
      protocols: channelProtocols,
      algorithms: memberAlgorithms,
    })
  }

  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void {
    assert(!this.#listeners.has(spec.host), 'one listener per host')
    this.#acceptor = acceptor
    const listener = this.#loop.listen(spec, {
      onListening: () => acceptor.onListening?.(),
      onListenFailed: (code) => {
        this.#listeners.delete(spec.host)
        acceptor.onListenFailed(code)
      },
      onAccept: (conn) => this.#accept(conn, acceptor),
    })
    this.#listeners.set(spec.host, listener)
  }

  unlisten(host?: string): void {
    for (const [each, listener] of this.#listeners) {
      if (each === (host ?? each) && this.#listeners.delete(each)) this.#loop.unlisten(listener)
    }
  }

  connect(
    to: ChannelTarget,
    expected: NodeId,
    handler: ChannelHandler,
    protocol: ChannelProtocol = tunnelProtocol,
  ): SecureChannel {
    const channel = this.#open(handler, {
      offered: protocol,
      onConnected: () => handler.onConnected?.() ?? handshakeTimeoutMs,
      onTimeout: 'fd' in to ? undefined : to.onHandshakeTimeout,
      onClosed: () => {},
      onPeer: (peer) => {
        if ('refused' in peer) channel.fail(peer.refused)
        else if (peer.nodeId !== expected) channel.fail(wrongNodePrefix + peer.nodeId)
        else handler.onOpen(peer)
      },
    })
    if ('fd' in to) channel.adopt(this.#loop.attach(to.fd, () => channel))
    else channel.dial(to, to.preface)
    return channel
  }

  dialBack(relay: PeerAddress, preface: Uint8Array, source: string): void {
    if (this.#listeners.size === 0 || this.#acceptor === null) return
    const stalledAtMs = this.#clock.monotonicMs() + stalledCallMs
    this.#serve(source, this.#acceptor, () => {
      if (this.#clock.monotonicMs() >= stalledAtMs) relay.onHandshakeTimeout?.()
    })?.dial(relay, preface)
  }

  #accept(conn: Conn, acceptor: ChannelAcceptor): ConnectionHandler | null {
    const remote = this.#loop.remoteAddress(conn).host
    const channel = this.#serve(remote, acceptor, (reason) => {
      // A joining node checks the port by connecting and closing. That is not a refusal.
      if (reason !== closedByPeer) acceptor.onRefused(remote, `no handshake: ${reason}`)
    })
    channel?.adopt(conn, (bytes) =>
      acceptor.onPreface?.(remote, bytes, () => this.#loop.detach(conn)),
    )
    return channel
  }

  /** Returns the server side of a channel, still without a connection. Null if a limit is reached. */
  #serve(
    remote: string,
    acceptor: ChannelAcceptor,
    onHandshakeFailed: (reason: string) => void,
  ): OpenSslChannel | null {
    if (this.#inboundCount === maxInboundConnections) return null
    const endHandshake = this.#handshakes.enter(remote, () => {
      channel.fail(handshakeRefusals.evicted)
      return true
    })
    if (endHandshake === null) {
      acceptor.onRefused(remote, handshakeRefusals.full)
      return null
    }
    this.#inboundCount += 1

    const handshakeHandler: ChannelHandler = {
      onOpen: () => {},
      onBytes: () => {},
      onWritten: () => {},
      isWaiting: () => false,
      onClosed: onHandshakeFailed,
    }

    const channel = this.#open(handshakeHandler, {
      offered: null,
      onConnected: () => acceptTimeoutMs,
      onClosed: () => {
        endHandshake()
        this.#inboundCount -= 1
      },
      onPeer: (peer, protocol) => {
        endHandshake()
        if ('refused' in peer) acceptor.onRefused(remote, peer.refused)
        const handler = 'refused' in peer ? null : acceptor.onAccept(channel, peer, protocol)
        if (handler === null) channel.destroy()
        else channel.setHandler(handler)
      },
    })
    return channel
  }

  #open(
    handler: ChannelHandler,
    options: {
      /** The protocol that a client offers. Null for a server. */
      readonly offered: ChannelProtocol | null
      /** Returns the time limit for the handshake. */
      readonly onConnected: () => number
      readonly onTimeout?: (() => void) | undefined
      readonly onPeer: (peer: PeerIdentity | PeerRefused, protocol: ChannelProtocol) => void
      readonly onClosed: () => void
    },
  ): OpenSslChannel {
    assert(this.#context !== null, 'channels need an identity')
    const session = new TlsSession(this.#context, options.offered === null)
    if (options.offered !== null) session.offerProtocols([options.offered])

    let cancelTimeout: (() => void) | undefined
    const channel = new OpenSslChannel(this.#loop, session, handler, {
      onConnected: () => {
        const reason = options.offered === null ? connectionTimedOut : handshakeTimedOut
        cancelTimeout = afterRunning(this.#clock, options.onConnected(), () => {
          options.onTimeout?.()
          channel.fail(reason)
        })
      },
      queueHandshake: (step) => this.#handshakeQueue.add(step),
      onHandshake: () => {
        cancelTimeout?.()
        options.onPeer(
          this.#authenticate(session),
          channelProtocolOf(session.protocol) ?? tunnelProtocol,
        )
      },
      onClosed: () => {
        cancelTimeout?.()
        options.onClosed()
      },
    })
    return channel
  }

  #authenticate(session: TlsSession): PeerIdentity | PeerRefused {
    assert(this.#identity !== null, 'channels need an identity')
    if (session.protocol === null) return { refused: 'does not support the tunnel protocol' }
    const [leaf, ...intermediates] = session.peerCertificates
    const trust = trustOf(this.#identity, this.#clock.nowMs())
    const chain = intermediates.flatMap((der) => orNull(() => new X509Certificate(der)) ?? [])
    return verifyDataPathPeer(leaf, trust, chain)
  }
}

/** Room for what TLS adds to the records in one slab, which is 22 bytes each. */
const recordOverheadBytes = 128
/**
 * The most plaintext that is encrypted in one call. The result fills a slab, and is still in the
 * CPU cache when it is copied there.
 */
const maxChunkBytes = slabBytes - headroom - recordOverheadBytes
/** The usual size of the largest flight of a handshake, with two ML-DSA certificates. */
const handshakeBytes = 18 * 1024

interface ChannelObserver {
  onConnected(): void
  /** Runs a step of the handshake in its turn. Returns a function that cancels the wait. */
  queueHandshake(step: () => void): () => void
  /** The TLS handshake is complete. The observer must still authenticate the peer. */
  onHandshake(): void
  /** The channel has closed, for any reason. */
  onClosed(): void
}

/** A `SecureChannel` that runs a `TlsSession` over a connection of the loop. */
class OpenSslChannel implements SecureChannel, ConnectionHandler, SlabOwner {
  readonly #loop: Loop
  readonly #session: TlsSession
  readonly #observer: ChannelObserver
  readonly #budget = new WriteBudget({
    congestionState: () => (this.#conn === null ? null : this.#loop.congestionState(this.#conn)),
    limitUnsent: (bytes) => {
      if (this.#conn !== null) this.#loop.limitUnsent(this.#conn, bytes)
    },
  })
  #handler: ChannelHandler
  #conn: Conn | null = null
  #preface: Uint8Array | undefined
  /** Receives a detour's preface. It is set only until the first read of an accepted connection. */
  #onPreface: ((bytes: Uint8Array) => void) | undefined
  /** The received part of the handshake that waits for its turn, or null. */
  #handshakeInput: Uint8Array | null = null
  #cancelHandshake: (() => void) | undefined
  #isConnected = false
  #isEstablished = false
  #isClosed = false
  /** The handler is waiting for `onWritten`. */
  #isWriting = false
  /** The slabs in flight, plus one while `write` is still producing more. */
  #unsent = 0
  readonly #reportWritten = (): void => {
    if (!this.#isClosed) this.#handler.onWritten()
  }

  constructor(loop: Loop, session: TlsSession, handler: ChannelHandler, observer: ChannelObserver) {
    this.#loop = loop
    this.#session = session
    this.#handler = handler
    this.#observer = observer
  }

  setHandler(handler: ChannelHandler): void {
    this.#handler = handler
  }

  /** Opens the connection, and sends `preface` before the handshake. */
  dial(to: Address, preface: Uint8Array | undefined): void {
    this.#preface = preface
    this.#conn = this.#loop.connect(to, this, openTimeoutMs)
  }

  /** Runs on an open connection. If that starts with `detourMarker`, `onPreface` gets its first read. */
  adopt(conn: Conn, onPreface?: (bytes: Uint8Array) => void): void {
    this.#conn = conn
    this.#onPreface = onPreface
    this.#loop.defer(() => this.onConnected(conn))
  }

  get writeBudgetBytes(): number {
    return this.#budget.bytes
  }

  write(bytes: Uint8Array, length: number): void {
    if (this.#isClosed) return
    this.#budget.countWrite(length)
    this.#isWriting = true
    this.#unsent += 1
    for (let at = 0; at < length; at += maxChunkBytes) {
      const chunkBytes = Math.min(maxChunkBytes, length - at)
      this.#session.write(bytes, at, chunkBytes)
      this.#flush(chunkBytes)
    }
    this.onFreed()
    if (this.#session.error !== null) this.#failLater(this.#session.error)
  }

  countLosses(): number {
    return (this.#conn === null ? null : this.#loop.congestionState(this.#conn))?.losses ?? 0
  }

  pause(): void {
    if (this.#conn !== null) this.#loop.pause(this.#conn)
  }

  resume(): void {
    if (this.#conn !== null) this.#loop.resume(this.#conn)
  }

  /** Closes the channel without an event. Data that was already written is still sent. */
  destroy(): void {
    const conn = this.#conn
    if (!this.#close() || conn === null) return
    if (this.#isConnected) this.#loop.close(conn)
    else this.#loop.reset(conn)
  }

  /** Closes the channel and reports `reason` to its handler. */
  fail(reason: string): void {
    if (this.#isClosed) return
    this.destroy()
    this.#handler.onClosed(reason)
  }

  onConnected(conn: Conn): void {
    if (this.#isClosed) return
    this.#conn = conn
    this.#isConnected = true
    if (!this.#isEstablished) this.#observer.onConnected()
    const preface = this.#preface
    if (preface !== undefined) this.#loop.send(conn, this.#loop.wrap(preface), 0, preface.length)
    this.#handshake()
    this.resume()
  }

  onReceive(_conn: Conn, slab: Slab, offset: number, length: number): void {
    if (this.#onPreface !== undefined) this.#checkPreface(slab, offset, length)
    if (this.#isClosed) return this.#loop.release(slab)

    const bytes = this.#loop.bytesOf(slab)
    if (this.#isEstablished) {
      this.#session.feed(bytes, offset, length)
      this.#read()
    } else this.#queueHandshake(bytes.subarray(offset, offset + length))
    this.#loop.release(slab)
  }

  onEnd(): void {
    this.fail(closedByPeer)
  }

  /** Does nothing, because `onWritten` paces the writes, one at a time. */
  onDrained(): void {}

  onClosed(_conn: Conn, cause: CloseCause): void {
    if (this.#close()) this.#handler.onClosed(cause === 'timed-out' ? connectionTimedOut : cause)
  }

  get isWaiting(): boolean {
    return this.#isWriting && !this.#isClosed && this.#handler.isWaiting()
  }

  onFreed(): void {
    this.#unsent -= 1
    if (this.#unsent > 0 || !this.#isWriting) return
    this.#isWriting = false
    // Deferred, so that the next write includes everything else from this iteration.
    this.#loop.defer(this.#reportWritten)
  }

  #checkPreface(slab: Slab, offset: number, length: number): void {
    const onPreface = this.#onPreface
    this.#onPreface = undefined
    const bytes = this.#loop.bytesOf(slab).subarray(offset, offset + length)
    if (bytes[0] !== detourMarker) return
    onPreface?.(bytes)
    this.destroy()
  }

  #failLater(reason: string): void {
    this.#loop.defer(() => this.fail(reason))
  }

  /** Keeps a copy of `bytes`, and pauses the connection until the handshake has its turn. */
  #queueHandshake(bytes: Uint8Array): void {
    const waiting = this.#handshakeInput
    this.#handshakeInput = Buffer.concat(waiting === null ? [bytes] : [waiting, bytes])
    if (waiting !== null) return
    this.pause()
    this.#cancelHandshake = this.#observer.queueHandshake(() => this.#continueHandshake())
  }

  #continueHandshake(): void {
    const input = this.#handshakeInput
    assert(input !== null, 'a step of the handshake has input')
    this.resume()
    this.#session.feed(input, 0, input.length)
    this.#handshake()
    if (this.#isEstablished) this.#read()
    // OpenSSL reads the input in place, so it must not be collected earlier.
    this.#handshakeInput = null
  }

  #handshake(): void {
    this.#isEstablished = this.#session.handshake()
    // Flush also after a failure, so that the peer gets the alert.
    this.#flush(handshakeBytes)
    if (this.#session.error !== null) this.fail(this.#session.error)
    else if (this.#isEstablished) this.#observer.onHandshake()
  }

  #read(): void {
    while (!this.#isClosed) {
      const length = this.#session.read(plaintext)
      if (length > 0) this.#handler.onBytes(plaintext, length)
      if (length < plaintext.length) break
    }
    if (!this.#isClosed && this.#session.error !== null) this.fail(this.#session.error)
  }

  /** Sends all pending ciphertext. `bytes` is its expected size. */
  #flush(bytes: number): void {
    const conn = this.#conn
    if (conn === null) return
    const capacity = bytes + recordOverheadBytes
    for (let length = capacity; length === capacity;) {
      const slab = this.#loop.allocate(capacity, this)
      this.#unsent += 1
      length = this.#session.readCiphertext(this.#loop.bytesOf(slab), headroom, capacity)
      this.#loop.send(conn, slab, headroom, length)
    }
  }

  /**
   * Frees the TLS session, and tells the observer. Returns false if the channel was already closed.
   */
  #close(): boolean {
    if (this.#isClosed) return false
    this.#isClosed = true
    this.#cancelHandshake?.()
    this.#session.free()
    this.#observer.onClosed()
    return true
  }
}
