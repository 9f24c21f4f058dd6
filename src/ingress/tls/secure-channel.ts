import type { NodeId } from '../../../mesh/base/ids.ts'
import type { PeerIdentity } from '../../../mesh/identity/verify-peer.ts'
import type { TunnelIdentity } from '../../wire/ingress-message.ts'
import type { Address, ListenSpec } from '../../io/loop.ts'

/** What both sides speak inside TLS. */
export const tunnelProtocol = 'mesh-tunnel/3'
/** For whoever dials, and for whoever is dialled. */
export const openTimeoutMs = 2000
export const acceptTimeoutMs = 5000
/** Inbound connections of one worker. Unauthenticated peers get only `handshakeLimits` of them. */
export const connectionsLimit = 8192

/** Why `handshakeLimits` ended a connection, for the log. */
export const handshakeRefusals = {
  full: 'too many unauthenticated connections',
  evicted: 'evicted for a connection from another address',
} as const

/**
 * A connection between two nodes of the cluster: mutual TLS 1.3, the peer's certificate verified by
 * hand. The tunnel sees bytes and an identity; each loop brings its own TLS.
 */
export interface SecureChannel {
  /** One at a time: the next after `onWritten`. The bytes must not change before that. */
  write(bytes: Uint8Array, length: number): void
  pause(): void
  resume(): void
  /** At once; no event follows. */
  destroy(): void
}

export interface ChannelHandler {
  /** The peer is who it should be. Comes first, for a channel that was dialled. */
  onOpen(peer: PeerIdentity): void
  /** All of them, or so many at their beginning. Valid until it returns. */
  onBytes(bytes: Uint8Array, length?: number): void
  onWritten(): void
  /** There is something to write as soon as what was written has left. */
  isWaiting(): boolean
  /** The last event; also when it never opened. */
  onClosed(because: string): void
}

export interface ChannelAcceptor {
  onListening(): void
  onListenFailed(code: string): void
  /** The peer has proved its identity; null refuses it. */
  onAccept(channel: SecureChannel, peer: PeerIdentity): ChannelHandler | null
  /** Somebody without a valid certificate of this cluster, and why it got nowhere. */
  onRefused(remote: string, because: string): void
}

export interface SecureChannels {
  /** For channels from now on; the open ones live on. */
  setIdentity(identity: TunnelIdentity): void
  /** Only after an identity is set. */
  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void
  unlisten(): void
  /** Only after an identity is set; `expected` is who must answer there. */
  connect(to: Address, expected: NodeId, handler: ChannelHandler): SecureChannel
}

/** Starts the reason why a dial failed when another member answered; that member's id follows. */
export const wrongNodePrefix = 'it is node '
