import type { NodeId } from '#mesh/base/ids.ts'
import type { PeerIdentity } from '#mesh/identity/verify-peer.ts'
import type { DialAddress, ListenSpec } from '#platform/io/loop.ts'
import type { TunnelIdentity } from '#wire/ingress-message.ts'

/** The ALPN id of the tunnel protocol. */
export const tunnelProtocol = 'mesh-tunnel/3'
/** The ALPN id of a tunnel's bulk connection. */
export const bulkProtocol = 'mesh-bulk/1'
/** The ALPN id of the protocol for overlay packets. */
export const packetProtocol = 'mesh-packet/1'
/** The protocols that the data path accepts. A dialer offers exactly one of them. */
export const channelProtocols = [tunnelProtocol, bulkProtocol, packetProtocol] as const
export type ChannelProtocol = (typeof channelProtocols)[number]
/** The time limit for an outbound TCP connection. The kernel accepts at once, however busy the peer is. */
export const openTimeoutMs = 2000
/** The close reason of a connection that did not open in time, or that has gone silent. */
export const connectionTimedOut = 'timed out'
/** The default time limit for the TLS handshake of an outbound connection. */
export const handshakeTimeoutMs = 4000
/** The close reason of an outbound channel whose handshake has missed its time limit. */
export const handshakeTimedOut = 'the handshake timed out'
/** The time limit for the handshake of an inbound connection. */
export const acceptTimeoutMs = 5000
/**
 * Limit on the inbound connections of one worker. Unauthenticated peers get only `handshakeLimits`
 * of them.
 */
export const maxInboundConnections = 8192

/**
 * The time after which a failed handshake of an answered call counts as timed out. A caller
 * abandons its spare attempts sooner, and gives up on a handshake only later.
 */
export const stalledCallMs = 3000

/** The data path of a peer. */
export interface PeerAddress extends DialAddress {
  /** Called when the peer has accepted a connection, but its handshake has timed out. */
  readonly onHandshakeTimeout?: (() => void) | undefined
}

/**
 * What an outbound channel runs on: a new connection, which may start with a relay's preface, or a
 * socket that is already connected. The channel owns that descriptor.
 */
export type ChannelTarget =
  | (PeerAddress & { readonly preface?: Uint8Array })
  | { readonly fd: number }

/** Why `handshakeLimits` ended a connection, for the log. */
export const handshakeRefusals = {
  full: 'too many unauthenticated connections',
  evicted: 'evicted for a connection from another address',
} as const

/**
 * A mutual TLS 1.3 connection between two nodes of the cluster, whose peer has been verified
 * against the cluster's CA. A tunnel sees only bytes and an identity.
 */
export interface SecureChannel {
  /** The size for the next write, so that what follows it waits only briefly. See `WriteBudget`. */
  readonly writeBudgetBytes: number
  /**
   * Writes the first `length` bytes. They must not change, and no other write may start, until
   * `onWritten`.
   */
  write(bytes: Uint8Array, length: number): void
  /**
   * Returns how many losses TCP has seen on the connection; see `CongestionState.losses`. It costs
   * a system call.
   */
  countLosses?(): number
  pause(): void
  resume(): void
  /** Closes the channel. No event follows. */
  destroy(): void
}

/** Receives the events of a `SecureChannel`. */
export interface ChannelHandler {
  /**
   * An outbound channel has its TCP connection.
   *
   * @returns The time limit for the handshake. Default: `handshakeTimeoutMs`.
   */
  onConnected?(): number
  /**
   * Called when the handshake has shown that the peer is the expected node. No data comes before
   * this on an outbound channel.
   */
  onOpen(peer: PeerIdentity): void
  /**
   * Receives decrypted data: the first `length` bytes, by default all. It is valid only during the
   * call.
   */
  onBytes(bytes: Uint8Array, length?: number): void
  onWritten(): void
  /** Whether another write is waiting for `onWritten`. */
  isWaiting(): boolean
  /** The last event. It is also called if the channel never opened. */
  onClosed(reason: string): void
}

/** Receives the events of the data-path listener. */
export interface ChannelAcceptor {
  onListening?(): void
  onListenFailed(code: string): void
  /** Takes a channel whose peer is authenticated. Returns its handler, or null to refuse it. */
  onAccept(
    channel: SecureChannel,
    peer: PeerIdentity,
    protocol: ChannelProtocol,
  ): ChannelHandler | null
  /** A connection was closed before its peer was authenticated. */
  onRefused(remote: string, reason: string): void
  /**
   * A connection has started with `detourMarker`. It is closed after this call.
   *
   * @param bytes - Its first read, which is valid only during the call.
   * @param detach - Returns a descriptor that keeps the connection open, or null if there is none.
   */
  onPreface?(remote: string, bytes: Uint8Array, detach: () => number | null): void
}

/** Opens and accepts the secure channels of one worker thread. */
export interface SecureChannels {
  /** Sets the certificate and key for new channels. Open ones are not affected. */
  setIdentity(identity: TunnelIdentity): void
  /** Accepts channels on an address. Requires an identity. Each host can have one listener. */
  listen(spec: ListenSpec, acceptor: ChannelAcceptor): void
  /** Closes the listener of `host`, by default all. */
  unlisten(host?: string): void
  /**
   * Opens a channel to a peer. Requires an identity. The channel fails unless the peer is the node
   * `expected`.
   *
   * @param protocol - Default: `tunnelProtocol`.
   */
  connect(
    to: ChannelTarget,
    expected: NodeId,
    handler: ChannelHandler,
    protocol?: ChannelProtocol,
  ): SecureChannel
  /**
   * Dials a relay, sends `preface`, and serves the connection like one that the listener has accepted.
   * It does nothing without a listener. A failed handshake is not reported, because a caller that tries
   * several ways abandons all but one. `relay` is told of one that lasts `stalledCallMs`.
   *
   * @param source - Replaces the remote address in the limits on handshakes, and in reports.
   */
  dialBack(relay: PeerAddress, preface: Uint8Array, source: string): void
}

/** The start of the close reason if another member answered the dial. Its node id follows. */
export const wrongNodePrefix = 'reached the wrong node: '

/** Returns the protocol that ALPN selected, or null if it is none of `channelProtocols`. */
export const channelProtocolOf = (selected: unknown): ChannelProtocol | null =>
  channelProtocols.find((protocol) => protocol === selected) ?? null
