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
import type { Clock } from '../base/clock.ts'
import type { NodeIdentity } from '../identity/node-identity.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'
import {
  authenticatePeer,
  clientTlsOptions,
  handshakeErrorReason,
  memberContext,
  serverTlsOptions,
  trustOf,
} from '../identity/tls-options.ts'
import type { CertState } from './libp2p/connection-renewal.ts'
import { endWhenSilent } from './read-timeout.ts'
import { AuthenticatedPeer } from './authenticated-peer.ts'
import { SecureMessageStream } from './libp2p/secure-message-stream.ts'
import { endTogether, takeSocket } from './libp2p/take-socket.ts'
import { securedAlpn, securityProtocol } from './control/identity-probe.ts'

/** A member has renewed its certificate long before: it is only not known here yet. */
const wornMs = 3_600_000

export interface ClusterTlsOptions {
  /** Asked at every handshake: certificates are renewed while we run. */
  readonly identity: () => NodeIdentity
  readonly isMember: (peer: PeerIdentity) => boolean
  readonly clock: Clock
  /** The dialler is told nothing but a reset, so this side has to say why. */
  readonly onRefused: (connection: MessageStream, reason: string) => void
}

/**
 * libp2p's security for the cluster: mutual TLS 1.3 with the node certificates. Both sides verify
 * by hand: a server-side `TLSSocket` over a stream lets a foreign authority's certificate pass.
 */
export class ClusterTls implements ConnectionEncrypter {
  readonly protocol = securityProtocol
  readonly [serviceCapabilities] = ['@libp2p/connection-encryption']
  readonly #options: ClusterTlsOptions
  /** Keyed by the one object that libp2p hands on from a raw connection to a finished one. */
  readonly #peers = new WeakMap<object, AuthenticatedPeer>()
  readonly #begun = new WeakSet<object>()

  constructor(options: ClusterTlsOptions) {
    this.#options = options
  }

  /** Who is at the other end of a connection that this encrypter secured. */
  peerOf(connection: { readonly timeline: object }): PeerIdentity | undefined {
    return this.#peers.get(connection.timeline)?.peer
  }

  /** What its certificates are worth now: ours, too, when it says what we are no more. */
  standingOf(connection: { readonly timeline: object }): CertState {
    const proved = this.#peers.get(connection.timeline)
    if (proved === undefined) return 'refused'
    const { identity, clock } = this.#options
    if (proved.disbelief(identity(), clock.nowMs()) !== null) return 'refused'
    const leftMs = proved.peer.notAfterMs - clock.nowMs()
    if (leftMs < 0) return 'refused'
    return leftMs < wornMs || proved.ownRole !== identity().role ? 'worn' : 'good'
  }

  /** Whether it got as far as a handshake; how that ended, `onRefused` has been told. */
  hasBegun(connection: { readonly timeline: object }): boolean {
    return this.#begun.has(connection.timeline)
  }

  async secureInbound(
    connection: MessageStream,
    options?: SecureConnectionOptions,
  ): Promise<SecuredConnection> {
    this.#begun.add(connection.timeline)
    const identity = this.#options.identity()
    const own = serverTlsOptions(identity, { alpn: [securedAlpn] })
    const raw = takeSocket(connection)
    const secureContext = memberContext(identity)
    const socket = new TLSSocket(raw, { ...own, secureContext, isServer: true })
    endTogether(raw, socket)
    try {
      await handshake(socket, { connection, event: 'secure', signal: options?.signal })
    } catch (error) {
      const reason = error instanceof Error ? handshakeErrorReason(error) : String(error)
      this.#options.onRefused(connection, reason)
      throw error
    }
    return this.#admit(connection, socket, options)
  }

  async secureOutbound(
    connection: MessageStream,
    options?: SecureConnectionOptions,
  ): Promise<SecuredConnection> {
    const own = clientTlsOptions(this.#options.identity(), { alpn: [securedAlpn] })
    const raw = takeSocket(connection)
    const socket = connect({ ...own, socket: raw })
    endTogether(raw, socket)
    await handshake(socket, { connection, event: 'secureConnect', signal: options?.signal })
    return this.#admit(connection, socket, options)
  }

  #admit(
    connection: MessageStream,
    socket: TLSSocket,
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
    if (socket.alpnProtocol !== securedAlpn) throw refuse('another protocol inside TLS')
    const remotePeer = peerIdFromString(peer.peerId)
    if (options?.remotePeer !== undefined && !options.remotePeer.equals(remotePeer)) {
      throw refuse(`expected peer ${options.remotePeer.toString()}, met ${peer.peerId}`)
    }
    if (!isMember(peer)) throw refuse(`node ${peer.nodeId} is not a member`)
    this.#peers.set(connection.timeline, new AuthenticatedPeer(socket, peer, identity()))
    endWhenSilent(socket, clock)
    return { connection: new SecureMessageStream(connection, socket), remotePeer }
  }
}

interface Handshake {
  readonly connection: MessageStream
  readonly event: 'secure' | 'secureConnect'
  readonly signal: AbortSignal | undefined
}

function handshake(socket: TLSSocket, given: Handshake): Promise<void> {
  const { connection, event, signal } = given
  return new Promise((resolve, reject) => {
    const fail = (error: Error): void => {
      release()
      socket.destroy()
      connection.abort(error)
      reject(error)
    }
    const onAbort = (): void => fail(new Error('the handshake took too long'))
    const onClose = (): void => fail(new Error('the connection ended during the handshake'))
    const onSecure = (): void => {
      release()
      resolve()
    }
    const release = (): void => {
      signal?.removeEventListener('abort', onAbort)
      socket.off('error', fail).off('close', onClose).off(event, onSecure)
    }
    // For good: an error after the handshake must find a listener, whatever the muxer does.
    socket.on('error', () => {})
    socket.once('error', fail).once('close', onClose).once(event, onSecure)
    signal?.addEventListener('abort', onAbort)
    if (signal?.aborted === true) onAbort()
  })
}
