import type { Socket } from 'node:net'
import { connect, TLSSocket } from 'node:tls'
import {
  serviceCapabilities,
  UnexpectedPeerError,
  type ConnectionEncrypter,
  type MessageStream,
  type SecureConnectionOptions,
  type SecuredConnection,
} from '@libp2p/interface'
import { peerIdFromString } from '@libp2p/peer-id'
import type { Clock } from '../../base/clock.ts'
import { isTooFarApart, minorRelease, skewRule } from '../../base/version-skew.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import {
  authenticatePeer,
  clientTlsOptions,
  handshakeErrorReason,
  memberContext,
  serverTlsOptions,
  trustOf,
} from '../../identity/tls-options.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import { AuthenticatedPeer } from '../authenticated-peer.ts'
import { InboundHandshakes } from '../inbound-handshakes.ts'
import { dialerAlpn, releaseAlpnPrefix, securedAlpn, securityProtocol } from './identity-probe.ts'
import type { CertState } from './connection-renewal.ts'
import { SecureMessageStream } from './secure-message-stream.ts'
import { linkDestroy, takeSocket } from './take-socket.ts'

/**
 * Remaining validity below which a connection's certificate counts as expiring. A member renews
 * long before this, so a new connection will present a newer certificate.
 */
const expiringWithinMs = 3_600_000

export interface ClusterTlsOptions {
  /** The version of this software. Without one, any peer is accepted. */
  readonly version?: string | undefined
  /**
   * Returns this node's current identity. It is called for every handshake, because certificates
   * are renewed at run time.
   */
  readonly identity: () => NodeIdentity
  readonly isMember: (peer: PeerIdentity) => boolean
  readonly clock: Clock
  /** Reports a rejected peer. The dialer sees only a reset, so this side must log the reason. */
  readonly onRefused: (connection: MessageStream, reason: string) => void
}

/**
 * The libp2p connection encrypter of the cluster: mutual TLS 1.3 with the node certificates.
 *
 * Both sides call `authenticatePeer`, because a bare server-side `TLSSocket` accepts certificates
 * of a foreign CA.
 */
export class ClusterTls implements ConnectionEncrypter {
  readonly protocol = securityProtocol
  readonly [serviceCapabilities] = ['@libp2p/connection-encryption']
  readonly #options: ClusterTlsOptions
  /**
   * The verified peer of each secured connection. Keyed by `timeline`, the only object that libp2p
   * shares between a raw and an upgraded connection.
   */
  readonly #peers = new WeakMap<object, AuthenticatedPeer>()
  readonly #started = new WeakSet<object>()
  readonly #inbound = new InboundHandshakes()

  constructor(options: ClusterTlsOptions) {
    this.#options = options
  }

  /** Returns the peer of a connection that this encrypter secured. */
  peerOf(connection: { readonly timeline: object }): PeerIdentity | undefined {
    return this.#peers.get(connection.timeline)?.peer
  }

  /**
   * Classifies the connection's certificates now. It is also `expiring` if this node's role has
   * changed since the handshake.
   */
  certStateOf(connection: { readonly timeline: object }): CertState {
    const authenticated = this.#peers.get(connection.timeline)
    if (authenticated === undefined) return 'invalid'
    const { identity, clock } = this.#options
    if (authenticated.revalidate(identity(), clock.nowMs()) !== null) return 'invalid'
    const remainingMs = authenticated.peer.notAfterMs - clock.nowMs()
    if (remainingMs < 0) return 'invalid'
    return remainingMs < expiringWithinMs || authenticated.localRole !== identity().role
      ? 'expiring'
      : 'valid'
  }

  /** Whether the TLS handshake started. If so, a failure has been reported to `onRefused`. */
  hasStartedHandshake(connection: { readonly timeline: object }): boolean {
    return this.#started.has(connection.timeline)
  }

  async secureInbound(
    connection: MessageStream,
    options?: SecureConnectionOptions,
  ): Promise<SecuredConnection> {
    const raw = takeSocket(connection)
    await this.#awaitTurn(raw, connection, options?.signal)

    this.#started.add(connection.timeline)
    const identity = this.#options.identity()
    const { ALPNProtocols: _, ...tlsOptions } = serverTlsOptions(identity, { alpn: [] })

    // The cast stops TypeScript from narrowing it, as the callback assigns it.
    let distantRelease = null as string | null
    const ALPNCallback = ({ protocols }: { readonly protocols: string[] }): string | undefined => {
      const stated = protocols.find((id) => id.startsWith(releaseAlpnPrefix))
      const release = minorRelease(stated?.slice(releaseAlpnPrefix.length) ?? '') ?? ''
      if (isTooFarApart(release, this.#options.version ?? '')) distantRelease = release
      return (distantRelease && stated) ?? protocols.find((id) => id === securedAlpn)
    }

    const secureContext = memberContext(identity)
    const socket = new TLSSocket(raw, {
      ...tlsOptions,
      ALPNCallback,
      secureContext,
      isServer: true,
    })
    linkDestroy(raw, socket)

    try {
      await handshake(socket, connection, 'secure', options?.signal)
    } catch (error) {
      const reason = error instanceof Error ? handshakeErrorReason(error) : String(error)
      // A dialer that learns of the distance may close before the handshake is complete.
      const skew = distantRelease && this.#explainSkew('the peer', distantRelease)
      this.#options.onRefused(connection, skew ?? reason)
      throw error
    }
    return this.#admit(connection, socket, distantRelease, options)
  }

  async secureOutbound(
    connection: MessageStream,
    options?: SecureConnectionOptions,
  ): Promise<SecuredConnection> {
    const alpn = dialerAlpn(this.#options.version)
    const tlsOptions = clientTlsOptions(this.#options.identity(), { alpn })
    const raw = takeSocket(connection)
    const socket = connect({ ...tlsOptions, socket: raw })
    linkDestroy(raw, socket)
    await handshake(socket, connection, 'secureConnect', options?.signal)
    const isDistant = String(socket.alpnProtocol).startsWith(releaseAlpnPrefix)
    return this.#admit(connection, socket, isDistant ? '' : null, options)
  }

  /** Resolves when the handshake of an inbound connection may start. On a failure, it closes the connection. */
  #awaitTurn(raw: Socket, connection: MessageStream, signal?: AbortSignal): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const fail = (reason: string): void => {
      const error = new Error(reason)
      connection.abort(error)
      reject(error)
    }
    const onAbort = (): void => fail('timed out')
    const onClose = (): void => fail('the connection has ended')

    raw.once('close', onClose)
    signal?.addEventListener('abort', onAbort)
    if (signal?.aborted === true) onAbort()
    else if (raw.destroyed) onClose()
    else this.#inbound.add(raw, () => resolve())

    return promise.finally(() => {
      raw.off('close', onClose)
      signal?.removeEventListener('abort', onAbort)
    })
  }

  #explainSkew(peer: string, release: string): string {
    const version = release === '' ? 'another version' : `meshd ${release}`
    return `${peer} runs ${version}, and this node ${this.#options.version}; ${skewRule}`
  }

  /**
   * Verifies the peer after the handshake, and returns the secured connection. It throws unless the
   * peer
   * is the expected member.
   *
   * @param distantRelease - The peer's release if it is refused for that; empty if unknown.
   */
  #admit(
    connection: MessageStream,
    socket: TLSSocket,
    distantRelease: string | null,
    options?: SecureConnectionOptions,
  ): SecuredConnection {
    const { identity, clock, isMember, onRefused } = this.#options
    const refuse = (reason: string): Error => {
      onRefused(connection, reason)
      socket.destroy()
      return new UnexpectedPeerError(reason)
    }

    const peer = authenticatePeer(socket, trustOf(identity(), clock.nowMs()))
    if ('refused' in peer) throw refuse(peer.refused)
    if (distantRelease !== null) {
      throw refuse(this.#explainSkew(`node ${peer.nodeId}`, distantRelease))
    }
    if (socket.alpnProtocol !== securedAlpn) throw refuse('unexpected ALPN protocol')
    const remotePeer = peerIdFromString(peer.peerId)
    if (options?.remotePeer !== undefined && !options.remotePeer.equals(remotePeer)) {
      throw refuse(`expected peer ${options.remotePeer.toString()}, got ${peer.peerId}`)
    }
    if (!isMember(peer)) throw refuse(`node ${peer.nodeId} is not a member`)

    this.#peers.set(connection.timeline, new AuthenticatedPeer(socket, peer, identity()))
    return { connection: new SecureMessageStream(connection, socket), remotePeer }
  }
}

/** Resolves when `socket` emits `event`. On a failure, it closes the socket and the connection. */
function handshake(
  socket: TLSSocket,
  connection: MessageStream,
  event: 'secure' | 'secureConnect',
  signal: AbortSignal | undefined,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const fail = (error: Error): void => {
      release()
      socket.destroy()
      connection.abort(error)
      reject(error)
    }
    const onAbort = (): void => fail(new Error('the handshake timed out'))
    const onClose = (): void => fail(new Error('the connection ended during the handshake'))
    const onSecure = (): void => {
      release()
      resolve()
    }
    const release = (): void => {
      signal?.removeEventListener('abort', onAbort)
      socket.off('error', fail).off('close', onClose).off(event, onSecure)
    }

    // Permanent: an error after the handshake needs a listener, whatever the muxer does.
    socket.on('error', () => {})
    socket.once('error', fail).once('close', onClose).once(event, onSecure)
    signal?.addEventListener('abort', onAbort)
    if (signal?.aborted === true) onAbort()
  })
}
