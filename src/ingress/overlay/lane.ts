import { copyBytes } from '#platform/io/byte-buffer.ts'
import type { Loop } from '#platform/io/loop.ts'
import { BufferPool } from '#platform/io/object-pool.ts'
import {
  PacketFrameDecoder,
  packetFrameType,
  packetHeaderBytes,
  writePacketHeader,
  type PacketFrameHandler,
  type PacketFrameType,
} from './packet-frame.ts'

/** The sending side of a mutual-TLS connection: a `SecureChannel` of the ingress. */
export interface LaneChannel {
  /** The bytes must not change, and no other write may start, until `Lane.onWritten`. */
  write(bytes: Uint8Array, length: number): void
  /** No event follows. */
  destroy(): void
}

/** Receives the events of a `Lane`. */
export interface LaneOwner {
  /** The payload of a PACKET frame. It is not validated. */
  onPacket(lane: Lane, bytes: Uint8Array, offset: number, length: number): void
  /** A packet was still queued when the lane closed. */
  onUnsent(bytes: Uint8Array, offset: number, length: number): void
  /** The last event. `error` is null if the lane was meant to close. */
  onClosed(lane: Lane, error: string | null): void
}

/** The period at which `Lane.tick` must be called. */
export const laneTickMs = 1000
/** Both sides send something in every second tick at least. */
const maxSilentTicks = 6
const maxIdleTicks = 300
/** Packets that were in flight at GOAWAY have between one and two periods to arrive. */
const retiredTicks = 2

/** The queue behind the write in flight. The protocols inside see a drop beyond it as congestion. */
const maxQueuedBytes = 512 * 1024
const maxQueuedWhileDiallingBytes = 128 * 1024
/** Leaves space for a KEEPALIVE and a GOAWAY behind a full queue. */
const bufferBytes = maxQueuedBytes + 2 * packetHeaderBytes
/** A lane holds buffers only while it has something to send. */
const buffers = new BufferPool(bufferBytes, 16)

/**
 * One connection that carries packets in both directions. All packets of a loop iteration share one
 * write. A lane is never reopened: its owner replaces it.
 */
export class Lane implements PacketFrameHandler {
  /** False once the lane is retired or closed. */
  isUsable = true
  /** The peer has sent something, which shows that it has accepted this node. */
  isConfirmed = false
  readonly #loop: Pick<Loop, 'defer'>
  readonly #owner: LaneOwner
  readonly #decoder = new PacketFrameDecoder(this)
  #channel: LaneChannel | null = null
  #isOpen = false
  #isClosed = false
  /** When the peer's certificate expires. */
  #notAfterMs = Number.POSITIVE_INFINITY
  #queue: Uint8Array | null = null
  #queuedBytes = 0
  #inFlight: Uint8Array | null = null
  #isFlushScheduled = false
  #hasWrittenSinceTick = false
  #silentTicks = 0
  #idleTicks = 0
  #ticksSinceRetired = 0

  constructor(loop: Pick<Loop, 'defer'>, owner: LaneOwner) {
    this.#loop = loop
    this.#owner = owner
  }

  /** Sets the connection. Packets are queued until `onOpen`. */
  attach(channel: LaneChannel): void {
    this.#channel = channel
  }

  /** Queues the first `length` bytes as a PACKET. Returns false if the queue is full. */
  send(bytes: Uint8Array, length: number): boolean {
    const limit = this.#isOpen ? maxQueuedBytes : maxQueuedWhileDiallingBytes
    if (this.#queuedBytes + packetHeaderBytes + length > limit) return false
    const queue = this.#appendHeader(packetFrameType.packet, length)
    copyBytes(bytes, 0, length, queue, this.#queuedBytes)
    this.#queuedBytes += length
    this.#idleTicks = 0
    return true
  }

  /** Makes both sides stop using the lane, and closes it when the packets in flight have arrived. */
  retire(): void {
    if (!this.isUsable) return
    this.isUsable = false
    this.#appendHeader(packetFrameType.goaway, 0)
  }

  /** Sends a KEEPALIVE if needed, and ends a lane that is silent, idle or expired. */
  tick(nowMs: number): void {
    if (!this.#isOpen || this.#isClosed) return
    if (!this.isUsable && ++this.#ticksSinceRetired >= retiredTicks) return this.close(null)
    if (++this.#silentTicks > maxSilentTicks) return this.close('timed out')
    if (++this.#idleTicks > maxIdleTicks || nowMs > this.#notAfterMs) this.retire()
    if (!this.#hasWrittenSinceTick) this.#keepAlive()
    this.#hasWrittenSinceTick = false
  }

  close(error: string | null): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.isUsable = false
    this.#channel?.destroy()
    if (this.#inFlight !== null) buffers.abandon(this.#inFlight)
    if (this.#queue !== null) {
      const onPacket = this.#owner.onUnsent.bind(this.#owner)
      new PacketFrameDecoder({ onPacket, onGoaway: () => {} }).push(this.#queue, this.#queuedBytes)
      buffers.release(this.#queue)
    }
    this.#inFlight = null
    this.#queue = null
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
    if (this.#inFlight !== null) buffers.release(this.#inFlight)
    this.#inFlight = null
    this.#flush()
  }

  isWaiting(): boolean {
    return this.#queue !== null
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

  #keepAlive(): void {
    if (this.#queue === null) this.#appendHeader(packetFrameType.keepalive, 0)
  }

  #appendHeader(type: PacketFrameType, length: number): Uint8Array {
    const queue = (this.#queue ??= buffers.acquire(bufferBytes))
    writePacketHeader(queue, this.#queuedBytes, type, length)
    this.#queuedBytes += packetHeaderBytes
    this.#scheduleFlush()
    return queue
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
    if (queue === null || this.#inFlight !== null || !this.#isOpen) return
    const length = this.#queuedBytes
    this.#inFlight = queue
    this.#queue = null
    this.#queuedBytes = 0
    this.#hasWrittenSinceTick = true
    this.#channel?.write(queue, length)
  }
}
