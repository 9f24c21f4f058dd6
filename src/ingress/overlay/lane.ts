import type { Clock } from '#mesh/base/clock.ts'
import type { Loop } from '#platform/io/loop.ts'
import { connectionTimedOut, type SecureChannel } from '../tls/secure-channel.ts'
import { bulkBacklogBytes } from '../balancing/bulk-traffic.ts'
import { LaneQueue } from './lane-queue.ts'
import { PacketFrameDecoder, packetFrameType, type PacketFrameHandler } from './packet-frame.ts'

/** The sending side of a mutual-TLS connection: a `SecureChannel` of the ingress. */
export type LaneChannel = Pick<SecureChannel, 'writeBudgetBytes' | 'write' | 'destroy'>

/** Receives the events of a `Lane`. */
export interface LaneOwner {
  /** Receives the payload of a PACKET frame. It is not validated. */
  onPacket(lane: Lane, bytes: Uint8Array, offset: number, length: number): void
  /** A packet was still queued when the lane closed. */
  onUnsent(bytes: Uint8Array, offset: number, length: number): void
  /** A queue has formed, and the flow with this hash is its main cause. */
  onBulkFlow(flow: number): void
  /** The peer sends the flow with this hash on `lane`, and asks this side to do the same. */
  onPin(lane: Lane, flow: number): void
  /** The last event. `error` is null if the lane was meant to close. */
  onClosed(lane: Lane, error: string | null): void
}

/** The period at which `Lane.tick` must be called. */
export const laneTickMs = 1000
/**
 * The ticks without input after which a lane has timed out. Both sides send something in every
 * second tick at least.
 */
const maxSilentTicks = 6
const maxIdleTicks = 300
/**
 * The ticks after which a retired lane closes. Packets that were in flight at GOAWAY have between
 * one and two periods to arrive.
 */
const retiredTicks = 2

const maxQueuedWhileDiallingBytes = 128 * 1024

/**
 * One connection that carries packets in both directions. All packets of a loop iteration share one
 * write. A lane is never reopened: its owner replaces it.
 */
export class Lane implements PacketFrameHandler {
  /** Whether new packets may take this lane. False once it is retired or closed. */
  isUsable = true
  /** The peer has sent something, which shows that it has accepted this node. */
  isConfirmed = false
  /** Whether this is a bulk lane, which carries only pinned flows. */
  isBulk = false
  readonly #loop: Pick<Loop, 'defer'>
  readonly #queue: LaneQueue
  readonly #owner: LaneOwner
  readonly #decoder = new PacketFrameDecoder(this)
  #channel: LaneChannel | null = null
  #isOpen = false
  #isClosed = false
  /** When the peer's certificate expires. */
  #notAfterMs = Number.POSITIVE_INFINITY
  #bytesSinceSearch = 0
  #isFlushScheduled = false
  #hasWrittenSinceTick = false
  #silentTicks = 0
  #idleTicks = 0
  #ticksSinceRetired = 0

  constructor(
    deps: { readonly loop: Pick<Loop, 'defer'>; readonly clock: Clock },
    owner: LaneOwner,
  ) {
    this.#loop = deps.loop
    this.#queue = new LaneQueue(deps.clock)
    this.#owner = owner
  }

  /** Sets the connection. Packets are queued until `onOpen`. */
  attach(channel: LaneChannel): void {
    this.#channel = channel
  }

  /** Queues the first `length` bytes as a PACKET. Returns false if the queue is full. */
  send(bytes: Uint8Array, length: number): boolean {
    if (!this.#isOpen && this.#queue.bytes + length > maxQueuedWhileDiallingBytes) return false
    if (!this.#queue.pushPacket(bytes, length)) return false
    this.#bytesSinceSearch += length
    this.#scheduleFlush()
    this.#idleTicks = 0
    return true
  }

  /** Sends PIN for the flow with this hash, which makes this a bulk lane. */
  pin(flow: number): void {
    this.isBulk = true
    this.#queue.pushPin(flow)
    this.#scheduleFlush()
  }

  /** Makes both sides stop using the lane, and closes it when the packets in flight have arrived. */
  retire(): void {
    if (!this.isUsable) return
    this.isUsable = false
    this.#queue.pushControl(packetFrameType.goaway)
    this.#scheduleFlush()
  }

  /** Sends a KEEPALIVE if needed, and ends a lane that is silent, idle or expired. */
  tick(nowMs: number): void {
    if (!this.#isOpen || this.#isClosed) return
    if (!this.isUsable && ++this.#ticksSinceRetired >= retiredTicks) return this.close(null)
    if (++this.#silentTicks > maxSilentTicks) return this.close(connectionTimedOut)
    if (++this.#idleTicks > maxIdleTicks || nowMs > this.#notAfterMs) this.retire()
    if (!this.#hasWrittenSinceTick) this.#keepAlive()
    this.#hasWrittenSinceTick = false
  }

  close(error: string | null): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.isUsable = false
    this.#channel?.destroy()
    this.#queue.close((bytes, offset, length) => this.#owner.onUnsent(bytes, offset, length))
    this.#owner.onClosed(this, error)
  }

  // The events of the channel.

  onOpen(peer: { readonly notAfterMs: number }): void {
    this.#isOpen = true
    this.#notAfterMs = peer.notAfterMs
    this.#keepAlive()
    this.#scheduleFlush()
  }

  onBytes(bytes: Uint8Array, length = bytes.length): void {
    this.#silentTicks = 0
    if (this.#decoder.push(bytes, length)) this.isConfirmed = true
    else this.close('received an invalid frame')
  }

  onWritten(): void {
    this.#queue.onWritten()
    this.#flush()
  }

  isWaiting(): boolean {
    return this.#queue.bytes > 0
  }

  onClosed(reason: string): void {
    this.close(this.isUsable ? reason : null)
  }

  // The events of the decoder.

  onPacket(bytes: Uint8Array, offset: number, length: number): void {
    this.#idleTicks = 0
    this.#owner.onPacket(this, bytes, offset, length)
  }

  onGoaway(): void {
    this.isUsable = false
  }

  onPin(flow: number): void {
    this.isBulk = true
    this.#owner.onPin(this, flow)
  }

  #keepAlive(): void {
    if (this.#queue.bytes > 0) return
    this.#queue.pushControl(packetFrameType.keepalive)
    this.#scheduleFlush()
  }

  #scheduleFlush(): void {
    if (this.#isFlushScheduled) return
    this.#isFlushScheduled = true
    this.#loop.defer(this.#onIterationEnd)
  }

  readonly #onIterationEnd = (): void => {
    this.#isFlushScheduled = false
    this.#flush()
  }

  #flush(): void {
    const queue = this.#queue
    const channel = this.#channel
    if (queue.bytes === 0 || queue.isWriting || !this.#isOpen || channel === null) return
    const budgetBytes = channel.writeBudgetBytes
    if (!this.isBulk) this.#reportBulkFlow(bulkBacklogBytes(budgetBytes))
    this.#hasWrittenSinceTick = true
    queue.writeTo(channel, budgetBytes)
  }

  /**
   * Tells the owner the largest flow, once the queue holds `backlogBytes`. The search reads the
   * whole queue, so it is repeated only after as many new bytes.
   */
  #reportBulkFlow(backlogBytes: number): void {
    if (Math.min(this.#queue.bytes, this.#bytesSinceSearch) < backlogBytes) return
    this.#bytesSinceSearch = 0
    const flow = this.#queue.findLargestFlow()
    if (flow !== null) this.#owner.onBulkFlow(flow)
  }
}
