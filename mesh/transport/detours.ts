import { connect, type BoundSocket, type Socket } from 'node:net'
import type { HostPort } from '../base/host-port.ts'
import type { NodeId } from '../base/ids.ts'

/** A port of another node's daemon. */
export interface DaemonPort {
  readonly node: NodeId
  readonly port: 'control' | 'gossip'
}

/** Returns the `handle` for a `net.connect` to `host` with small TCP segments, if one can be made. */
export type SocketFactory = (host: string) => BoundSocket | undefined

/** Permits one connection. A socket to `relay` that starts with `preface` leads to the peer's port. */
export interface DetourTicket {
  readonly relay: HostPort
  readonly preface: Uint8Array
  /**
   * Creates the socket to the relay. Set only if the path to the relay needs small TCP segments.
   */
  readonly createSocket?: SocketFactory | undefined
}

/**
 * Connections to nodes that cannot be dialled. They are plain TCP, so the usual handshake still
 * authenticates the peer. Probes must not use them, because a detour connects whatever a firewall does.
 */
export interface Detours {
  readonly createSmallSegmentSocket: SocketFactory
  /** Returns `createSmallSegmentSocket` if the direct path to `node` needs it. */
  socketFactoryFor(node: NodeId): SocketFactory | undefined
  /**
   * Reports that a direct dial has connected, but its handshake has timed out. Further dials use
   * small TCP segments.
   */
  reportHandshakeTimeout(node: NodeId): void
  /** Whether the node's data path responds to a direct dial. */
  isDirect(node: NodeId): boolean
  /** Whether a detour is known to exist, and a direct dial is likely to fail. */
  isNeeded(target: DaemonPort): boolean
  /**
   * Asks for a ticket to reach `target` through a relay. Resolves with null if no detour is needed,
   * or no relay grants one. It never rejects.
   */
  request(target: DaemonPort): Promise<DetourTicket | null>
  /**
   * Reports that a direct dial of `address` has failed without a refusal. Detours are then used
   * until a direct dial works.
   */
  reportFailure(target: DaemonPort, address: string): void
  /**
   * Reports that a detour has failed, or has ended by itself. For a while, `request` then tries
   * `address` first.
   */
  reportEnded(target: DaemonPort, address: string): void
  /**
   * Calls `listener` when a node becomes reachable, and when its way has changed. In that case
   * `movedAtMs` is a wall-clock time, and connections from before it may not work any more.
   */
  onChange(listener: (node: NodeId, movedAtMs: number | null) => void): void
  /**
   * Has the way to `node` checked every second, so that a failed link soon gets its detour.
   *
   * @returns A function that ends the checks.
   */
  watch(node: NodeId): () => void
  /**
   * Reports that a new gossip connection to `node` is open. A router may have forgotten the earlier
   * connections.
   */
  reportConnection(node: NodeId): void
  /** Reports that a connection or a packet of `node` has come from the IP address `host`. */
  reportSource(node: NodeId, protocol: 'tcp' | 'udp', host: string): void
  /** Calls `listener` when idle connections to a node may be dead, although they were not closed. */
  onStale(listener: (node: NodeId) => void): void
}

/**
 * Starts a TCP connection, and returns the socket without waiting. `tls.connect` can take the
 * socket at once.
 */
export const connectTcp = ({ host, port }: HostPort, createSocket?: SocketFactory): Socket =>
  connect({ host, port, noDelay: true, handle: createSocket?.(host) })

/** Like `connectTcp`, through a relay. */
export function connectThrough({ relay, preface, createSocket }: DetourTicket): Socket {
  const socket = connectTcp(relay, createSocket)
  socket.write(preface)
  return socket
}
