// Gives a tunnel its bulk connection. Both must end in the same worker thread of the peer, but the
// kernel chooses the thread. So the dialling side opens several at once, and keeps one:
//
// 1. The accepting side sends NEED_BULK on the tunnel, unless the dialling side has the need itself.
// 2. The dialling side sends ATTACH with a random token on the tunnel, and on each new connection.
// 3. A thread that has the tunnel with that token answers with PING. Any other closes the connection.

import { randomBytes } from 'node:crypto'
import { backoffMs } from '#mesh/base/backoff.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { ChannelHandler, SecureChannel } from '../tls/secure-channel.ts'
import { BulkConnection, type BulkConnectionDeps, type BulkOwner } from './bulk-connection.ts'
import {
  bulkTokenBytes,
  encodeTunnelFrame,
  frameType,
  payloadOf,
  type Frame,
} from './tunnel-frame.ts'
import type { Tunnel } from './tunnel.ts'

/** The connections that each round opens. Open ones count in the peer's `ConnectionBalancer`. */
const roundSizes = [2, 4, 8, 16, 16, 16] as const
/**
 * The rounds for a tunnel that takes a detour. A detour names the peer's thread by its affinity, so
 * one connection is enough.
 */
const detourRoundSizes = [1] as const
/**
 * The pause after the last round has failed, as it always does if the peer's process is being
 * replaced. Bulk streams share the tunnel meanwhile.
 */
const initialRetryMs = 10_000
const maxRetryMs = 600_000
/**
 * Limit on one peer's bulk connections that wait for their ATTACH. It is enough for the largest
 * rounds of several threads.
 */
const maxUnattachedPerPeer = 128

/** Dials the bulk connection of one tunnel. */
export class BulkDialer {
  readonly #deps: BulkConnectionDeps
  readonly #connect: (handler: ChannelHandler) => SecureChannel
  readonly #roundSizes: readonly number[]
  readonly #candidates = new Set<BulkConnection>()
  #failures = 0
  #retryAtMs = 0

  constructor(
    deps: BulkConnectionDeps,
    connect: (handler: ChannelHandler) => SecureChannel,
    isDetour = false,
  ) {
    this.#roundSizes = isDetour ? detourRoundSizes : roundSizes
    this.#deps = deps
    this.#connect = connect
  }

  /**
   * Starts to dial a bulk connection for `tunnel`. It does nothing while it is dialling, or soon
   * after it has given up.
   */
  start(tunnel: Tunnel): void {
    if (this.#candidates.size > 0 || this.#deps.clock.monotonicMs() < this.#retryAtMs) return
    const attach = encodeTunnelFrame(0, frameType.attach, randomBytes(bulkTokenBytes))
    this.#dialRound(tunnel, attach, 0)
    tunnel.sendControl(attach)
  }

  cancel(): void {
    const candidates = [...this.#candidates]
    this.#candidates.clear()
    for (const candidate of candidates) candidate.close()
  }

  #dialRound(tunnel: Tunnel, attach: Uint8Array, round: number): void {
    const size = this.#roundSizes[round] ?? 0
    if (size === 0) return this.#giveUp()
    const owner: BulkOwner = {
      onOpen: (connection) => connection.sendControl(attach),
      onFrame: (connection) => {
        this.#candidates.delete(connection)
        this.cancel()
        this.#failures = 0
        if (!tunnel.attachBulk(connection)) connection.close()
      },
      onClosed: (connection) => {
        const isLast = this.#candidates.delete(connection) && this.#candidates.size === 0
        if (isLast) this.#dialRound(tunnel, attach, round + 1)
      },
    }
    for (let count = 0; count < size; count++) {
      this.#candidates.add(new BulkConnection(this.#deps, owner, this.#connect))
    }
  }

  #giveUp(): void {
    const delayMs = backoffMs(this.#failures++, initialRetryMs, maxRetryMs)
    this.#retryAtMs = this.#deps.clock.monotonicMs() + delayMs
  }
}

/** Holds the bulk connections that peers have dialled, until their ATTACH arrives. */
export class BulkAcceptor implements BulkOwner {
  readonly #findTunnel: (peer: NodeId, token: Uint8Array) => Tunnel | undefined
  readonly #unattached = new Map<BulkConnection, NodeId>()
  #isStopped = false

  constructor(findTunnel: (peer: NodeId, token: Uint8Array) => Tunnel | undefined) {
    this.#findTunnel = findTunnel
  }

  /**
   * Takes a bulk connection that a peer has dialled. Returns the channel's event handler, or null
   * after `stop` or if the peer has too many.
   */
  accept(channel: SecureChannel, peer: NodeId, deps: BulkConnectionDeps): ChannelHandler | null {
    const count = [...this.#unattached.values()].filter((other) => other === peer).length
    if (this.#isStopped || count >= maxUnattachedPerPeer) return null
    const connection = new BulkConnection(deps, this, () => channel)
    this.#unattached.set(connection, peer)
    return connection
  }

  /** Closes the connections that no tunnel has taken yet, which also stops their timers. */
  stop(): void {
    this.#isStopped = true
    for (const connection of this.#unattached.keys()) connection.close()
  }

  onFrame(connection: BulkConnection, frame: Frame): void {
    const peer = this.#unattached.get(connection)
    this.#unattached.delete(connection)
    const isAttach = peer !== undefined && frame.type === frameType.attach
    const tunnel = isAttach ? this.#findTunnel(peer, payloadOf(frame)) : undefined
    if (tunnel?.attachBulk(connection) !== true) connection.close()
  }

  onClosed(connection: BulkConnection): void {
    this.#unattached.delete(connection)
  }
}
