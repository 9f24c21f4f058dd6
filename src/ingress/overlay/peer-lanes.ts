import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Address, Loop } from '#platform/io/loop.ts'
import type { PeerStats, PeerStatsMap } from '../stats/traffic-stats.ts'
import { BulkFlows } from './bulk-flows.ts'
import { Lane, type LaneChannel, type LaneOwner } from './lane.ts'
import { flowHash } from './packet.ts'

/** The services and callbacks that the lanes to all peers share. */
export interface PeerLanesDeps {
  readonly loop: Pick<Loop, 'defer'>
  readonly clock: Clock
  readonly random: Random
  readonly peers: PeerStatsMap
  /** Opens a connection to the peer `node`, which reports its events to `lane`. */
  connect(to: Address, node: NodeId, lane: Lane): LaneChannel
  /** Handles a packet from a peer. Returns whether it passed all checks. */
  onPacket(node: NodeId, bytes: Uint8Array, offset: number, length: number): boolean
  /** A queued packet was dropped, because its lane closed or never opened. */
  onUnsent(bytes: Uint8Array, offset: number, length: number): void
  /** Several dials in a row have failed. */
  onPeerFailed(node: NodeId, reason: string): void
}

export interface LanePeer {
  readonly node: NodeId
  readonly address: Address
  /** This side sends each flow on the lane on which it receives it. True on exactly one side. */
  readonly isFollower: boolean
}

/**
 * How many lanes a worker dials to one peer, besides the bulk lane. More lanes let fewer flows wait
 * for a lost segment, but make each write smaller.
 */
const lanesPerWorker = 2
/** The index of the bulk lane, which follows the others. */
const bulkIndex = lanesPerWorker
/** Upper bound of the lanes to one peer, which has at most 256 worker threads. */
const maxLanes = 256 * (lanesPerWorker + 1)
const flowBuckets = 1024
const initialRedialMs = 50
const maxRedialMs = 1000

/**
 * The lanes between one worker thread and one peer. They are dialled when a packet needs them.
 *
 * The kernel steers a flow to the TAP queue that last wrote a packet of it. If each direction chose
 * its own lane, a flow would keep moving between workers, and be reordered. So one side chooses by
 * hash, and the other follows. That also lets data and acknowledgements share TCP segments.
 * `BulkFlows` overrides that choice for the flows that build a queue.
 */
export class PeerLanes implements LaneOwner {
  readonly peer: LanePeer
  readonly #deps: PeerLanesDeps
  readonly #traffic: PeerStats
  readonly #lanes = new Set<Lane>()
  /** The lanes that this side has dialled, by flow hash, and the bulk lane. */
  readonly #dialled: (Lane | undefined)[] = []
  /** On the following side, the lane of each flow by its hash. */
  #laneByFlow: (Lane | undefined)[] | null = null
  readonly #bulkFlows: BulkFlows
  readonly #cancelDials = new Map<Lane, () => void>()
  #failures = 0
  #redialAtMs = 0

  constructor(peer: LanePeer, deps: PeerLanesDeps) {
    this.peer = peer
    this.#deps = deps
    this.#traffic = deps.peers.of(peer.node)
    this.#bulkFlows = new BulkFlows(peer.isFollower, () => this.#dialledLane(bulkIndex))
  }

  get hasLanes(): boolean {
    return this.#lanes.size > 0
  }

  /** Queues a valid IPv4 frame, the first `length` bytes. Returns false if its lane is full. */
  send(bytes: Uint8Array, length: number): boolean {
    const hash = flowHash(bytes, 0)
    const lane =
      this.#bulkFlows.route(hash, length) ??
      (this.peer.isFollower ? this.#followedLane(hash) : this.#dialledLane(hash % lanesPerWorker))
    const isQueued = lane.send(bytes, length)
    if (isQueued) this.#traffic.packetBytesOut += length
    return isQueued
  }

  /** Adds a connection that the peer has dialled. Returns null if it has too many. */
  accept(channel: LaneChannel, notAfterMs: number): Lane | null {
    if (this.#lanes.size >= maxLanes) return null
    const lane = new Lane(this.#deps, this)
    this.#lanes.add(lane)
    lane.attach(channel)
    lane.onOpen({ notAfterMs })
    return lane
  }

  tick(nowMs: number): void {
    this.#bulkFlows.tick()
    for (const lane of this.#lanes) lane.tick(nowMs)
  }

  retireAll(): void {
    for (const lane of this.#lanes) lane.retire()
  }

  closeAll(): void {
    for (const lane of this.#lanes) lane.close(null)
  }

  onPacket(lane: Lane, bytes: Uint8Array, offset: number, length: number): void {
    this.#traffic.packetBytesIn += length
    const isValid = this.#deps.onPacket(this.peer.node, bytes, offset, length)
    if (!isValid || !this.peer.isFollower || !lane.isUsable || lane.isBulk) return
    this.#flowTable()[flowHash(bytes, offset) % flowBuckets] = lane
  }

  onBulkFlow(flow: number): void {
    this.#bulkFlows.pin(flow)
  }

  onPin(lane: Lane, flow: number): void {
    this.#bulkFlows.follow(lane, flow)
  }

  onUnsent(bytes: Uint8Array, offset: number, length: number): void {
    this.#deps.onUnsent(bytes, offset, length)
  }

  onClosed(lane: Lane, error: string | null): void {
    this.#lanes.delete(lane)
    this.#cancelDials.get(lane)?.()
    this.#cancelDials.delete(lane)
    if (this.#lanes.size === 0) this.#laneByFlow = null
    // The loss of a working lane is usually a restart of the peer, so the next dial does not wait.
    if (lane.isConfirmed) this.#failures = 0
    if (lane.isConfirmed || error === null) return
    const { clock, random } = this.#deps
    const delayMs = backoffMs(this.#failures++, initialRedialMs, maxRedialMs)
    this.#redialAtMs = clock.monotonicMs() + jitterMs(delayMs, random)
    if (delayMs === maxRedialMs) this.#deps.onPeerFailed(this.peer.node, error)
  }

  #followedLane(hash: number): Lane {
    const table = this.#flowTable()
    const known = table[hash % flowBuckets]
    if (known?.isUsable === true) return known
    const working = [...this.#lanes].filter(
      (lane) => lane.isUsable && lane.isConfirmed && !lane.isBulk,
    )
    const lane = working[hash % working.length] ?? this.#dialledLane(hash % lanesPerWorker)
    table[hash % flowBuckets] = lane
    return lane
  }

  #flowTable(): (Lane | undefined)[] {
    return (this.#laneByFlow ??= Array.from({ length: flowBuckets }))
  }

  #dialledLane(index: number): Lane {
    const known = this.#dialled[index]
    if (known?.isUsable === true) return known
    const { clock } = this.#deps
    const lane = new Lane(this.#deps, this)
    this.#lanes.add(lane)
    this.#dialled[index] = lane
    const dial = (): void =>
      lane.attach(this.#deps.connect(this.peer.address, this.peer.node, lane))
    const delayMs = this.#redialAtMs - clock.monotonicMs()
    if (delayMs > 0) this.#cancelDials.set(lane, clock.after(delayMs, dial))
    else dial()
    return lane
  }
}
