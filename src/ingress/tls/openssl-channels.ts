import { X509Certificate } from 'node:crypto'
import { ConcurrencyLimiter, handshakeLimits } from '../../../mesh/base/admission-limits.ts'
import { assert } from '../../../mesh/base/assert.ts'
import type { Clock } from '../../../mesh/base/clock.ts'
import type { NodeId } from '../../../mesh/base/ids.ts'
import { certificateChain, trustOf } from '../../../mesh/identity/tls-options.ts'
import {
  verifyPeer,
  type PeerIdentity,
  type PeerRefused,
} from '../../../mesh/identity/verify-peer.ts'
import type {
  Address,
  Conn,
  ConnectionHandler,
  ListenerId,
  ListenSpec,
  Loop,
} from '../../io/loop.ts'
import { TlsContext } from '../../kernel/tls/tls-context.ts'
import { TlsSession } from '../../kernel/tls/tls-session.ts'
import type { TunnelIdentity } from '../../wire/ingress-message.ts'
import { OpenSslChannel } from './openssl-channel.ts'
import {
  acceptTimeoutMs,
  connectionsLimit,
  handshakeRefusals,
  openTimeoutMs,
  tunnelProtocol,
  wrongNodePrefix,
  type ChannelAcceptor,
  type ChannelHandler,
  type SecureChannel,
  type SecureChannels,
} from './secure-channel.ts'

/** All that comes at once, unsealed. */
const plainBytes = 128 * 1024

/** Secure channels over the loop's own connections: TLS is done in memory, in this thread. */
export class OpenSslChannels implements SecureChannels {
  readonly #loop: Loop
  readonly #clock: Clock
  readonly #plain = new Uint8Array(plainBytes)
  readonly #handshakes = new ConcurrencyLimiter(handshakeLimits)
  #identity: TunnelIdentity | null = null
  #context: TlsContext | null = null
  #listening: ListenerId | null = null
  /** Of those who came to us. */
  #accepted = 0

  constructor(loop: Loop, clock: Clock) {
    this.#loop = loop
    this.#clock = clock
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#context?.free()
    this.#identity = identity
    this.#context = new TlsContext({
      certificatesPem: certificateChain(identity),
      keyPem: identity.tlsKeyPem,
      protocol: tunnelProtocol,
    })
  }

  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void {
    assert(this.#listening === null, 'one data path per worker')
    this.#listening = this.#loop.listen(spec, {
      onListening: () => acceptor.onListening(),
      onListenFailed: (code) => {
        this.#listening = null
        acceptor.onListenFailed(code)
      },
      onAccept: (conn) => this.#accept(conn, acceptor),
    })
  }

  unlisten(): void {
    if (this.#listening !== null) this.#loop.unlisten(this.#listening)
    this.#listening = null
  }

  connect(to: Address, expected: NodeId, handler: ChannelHandler): SecureChannel {
    const channel = this.#open(handler, {
      isServer: false,
      timeoutMs: openTimeoutMs,
      onOver: () => {},
      onPeer: (peer) => {
        if ('refused' in peer) channel.giveUp(peer.refused)
        else if (peer.nodeId !== expected) channel.giveUp(wrongNodePrefix + peer.nodeId)
        else handler.onOpen(peer)
      },
    })
    channel.attach(this.#loop.connect(to, channel, openTimeoutMs))
    return channel
  }

  #accept(conn: Conn, acceptor: ChannelAcceptor): ConnectionHandler | null {
    if (this.#accepted === connectionsLimit) return null
    const remote = this.#loop.remoteAddress(conn).host
    const endHandshake = this.#handshakes.enter(remote, () => {
      channel.giveUp(handshakeRefusals.evicted)
      return true
    })
    if (endHandshake === null) {
      acceptor.onRefused(remote, handshakeRefusals.full)
      return null
    }
    this.#accepted += 1
    const stranger: ChannelHandler = {
      onOpen: () => {},
      onBytes: () => {},
      onWritten: () => {},
      isWaiting: () => false,
      onClosed: (because) => {
        // A port check, as a joining node makes one, connects and closes: nothing was refused.
        if (because !== 'closed by the peer') acceptor.onRefused(remote, `no handshake: ${because}`)
      },
    }
    const channel = this.#open(stranger, {
      isServer: true,
      timeoutMs: acceptTimeoutMs,
      onOver: () => {
        endHandshake()
        this.#accepted -= 1
      },
      onPeer: (peer) => {
        endHandshake()
        if ('refused' in peer) acceptor.onRefused(remote, peer.refused)
        const handler = 'refused' in peer ? null : acceptor.onAccept(channel, peer)
        if (handler === null) channel.destroy()
        else channel.setHandler(handler)
      },
    })
    channel.attach(conn)
    this.#loop.defer(() => channel.onConnected(conn))
    return channel
  }

  #open(
    handler: ChannelHandler,
    of: {
      readonly isServer: boolean
      readonly timeoutMs: number
      readonly onPeer: (peer: PeerIdentity | PeerRefused) => void
      readonly onOver: () => void
    },
  ): OpenSslChannel {
    assert(this.#context !== null, 'channels need an identity')
    const session = new TlsSession(this.#context, of.isServer)
    const given = { loop: this.#loop, session, plain: this.#plain, handler }
    const channel = new OpenSslChannel(given, {
      onShaken: () => {
        cancelTimeout()
        of.onPeer(this.#authenticate(session))
      },
      onOver: () => {
        cancelTimeout()
        of.onOver()
      },
    })
    const giveUp = (): void => channel.giveUp('no answer in time')
    const cancelTimeout = this.#clock.after(of.timeoutMs, giveUp)
    return channel
  }

  #authenticate(session: TlsSession): PeerIdentity | PeerRefused {
    assert(this.#identity !== null, 'channels need an identity')
    if (!session.hasProtocol) return { refused: 'does not speak the tunnel protocol' }
    const [own, ...above] = session.peerCertificates
    const trust = trustOf(this.#identity, this.#clock.nowMs())
    return verifyPeer(
      own,
      trust,
      above.map(readCertificate).filter((each) => each !== null),
    )
  }
}

/** Null when it is none. */
function readCertificate(der: Uint8Array): X509Certificate | null {
  try {
    return new X509Certificate(der)
  } catch {
    return null
  }
}
