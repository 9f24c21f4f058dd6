import type { NodeId } from '../base/ids.ts'

/** A member to stay connected to. The transport redials it indefinitely, with back-off. */
export interface DialTarget {
  readonly node: NodeId
  readonly peerId: string
  /** `host:port` of its libp2p listener. */
  readonly address: string
  /**
   * Whether the member accepts no connections. `address` may then belong to another machine, so a
   * refusal says nothing about the member.
   */
  readonly isOutboundOnly?: boolean
  /** The member is dialled only to replace a connection that exists. */
  readonly isPassive?: boolean
}
/**
 * A change in this node's connection to another node. `up`: the first connection to a node opened.
 * `down`: the last one closed. `refused`: a redial got `ECONNREFUSED`.
 */
export type ConnectionEvent = 'up' | 'down' | 'refused'

/** Receives each `ConnectionEvent` with the node that it concerns. */
export type ConnectionListener = (node: NodeId, event: ConnectionEvent) => void

/**
 * Computes the response to a request. If it rejects with a `MeshError`, the client receives the
 * code.
 */
export type RequestHandler = (from: NodeId, frame: Uint8Array) => Promise<Uint8Array>

/** An ordered, bidirectional stream of frames between two nodes. There is no half-close. */
export interface FrameStream {
  readonly peer: NodeId
  /**
   * Sends a frame. Returns false if the frame was dropped, because the stream is closed or its
   * queue is full.
   */
  send(frame: Uint8Array): boolean
  onFrame(listener: (frame: Uint8Array) => void): void
  onClose(listener: () => void): void
  close(): void
}

/**
 * Frames, requests and streams between cluster members. Production uses `Libp2pTransport`, and
 * tests use an in-memory fake.
 *
 * `from` is always the node in the peer's certificate. Its membership is checked when the
 * connection opens and when each stream opens.
 */
export interface Transport {
  /**
   * Sends a frame on the long-lived stream for this peer and protocol, opening it if needed.
   *
   * @returns False if the peer is not connected or the queue is full. The caller must tolerate
   *   loss.
   */
  send(to: NodeId, protocol: string, frame: Uint8Array): boolean
  onFrame(protocol: string, listener: (from: NodeId, frame: Uint8Array) => void): void

  /**
   * Sends a request over a long-lived stream, and resolves with the response.
   *
   * @throws MeshError `transport/unreachable`, `transport/timeout`, or `transport/failed` if the
   *   peer's handler failed.
   */
  request(to: NodeId, protocol: string, frame: Uint8Array, timeoutMs: number): Promise<Uint8Array>
  onRequest(protocol: string, handler: RequestHandler): void

  /**
   * Opens a dedicated stream.
   *
   * @throws MeshError `transport/unreachable`.
   */
  openStream(to: NodeId, protocol: string): Promise<FrameStream>
  onStream(protocol: string, listener: (stream: FrameStream) => void): void

  connected(): readonly NodeId[]
  /**
   * Returns the connected nodes that have a manager certificate and are not known to be demoted.
   */
  managers(): readonly NodeId[]
  onConnection(listener: ConnectionListener): void
}

/** A `Transport` with the parts that do not depend on the node's role: broadcast and dialing. */
export interface ClusterTransport extends Transport {
  /** Broadcasts to all subscribers of `topic` through gossipsub. Delivery is best effort. */
  publish(topic: string, data: Uint8Array): void
  onPublished(topic: string, listener: (data: Uint8Array) => void): void

  /** Replaces the set of members to keep connections to. */
  setTargets(targets: readonly DialTarget[]): void
  /** Closes connections to nodes that `isMember` no longer admits. */
  recheckPeers(): void
  stop(): Promise<void>
}
