import type { Clock } from '#mesh/base/clock.ts'
import { copyBytes } from '#platform/io/byte-buffer.ts'
import { BufferPool } from '#platform/io/object-pool.ts'
import { maxTapFrameBytes } from '#platform/io/tap-reader.ts'
import {
  packetFrameType,
  packetHeaderBytes,
  pinPayloadBytes,
  readPayloadLength,
  writePacketHeader,
  type PacketFrameType,
} from './packet-frame.ts'
import { flowHash, writeWord } from './packet.ts'

/** Receives a queued packet: `length` bytes at `offset`. */
type PacketVisitor = (bytes: Uint8Array, offset: number, length: number) => void

/**
 * The longest that a packet should wait in the queue. It is CoDel's interval (RFC 8289 §4.2), and
 * outlasts most retransmissions.
 */
const maxWaitMs = 100
const maxQueuedBytes = 512 * 1024
const minQueuedBytes = 16 * 1024
/**
 * The size up to which a packet is small, like acknowledgements and short requests. They cause no
 * delay, so only `maxQueuedBytes` drops them.
 */
const smallPacketBytes = 256
/** The share of a queue that its largest flow must have to count as its cause. */
const minLargestShare = 1 / 8
/**
 * The size of a queue's buffer. It has space for the packet that exceeds the limit, and for control
 * frames behind it.
 */
const bufferBytes = maxQueuedBytes + maxTapFrameBytes + 8 * 1024
/**
 * The pool of buffers for all queues of the thread. A queue holds buffers only while it has
 * something to send.
 */
const buffers = new BufferPool(bufferBytes, 16)

/**
 * The frames that a lane has not written yet, and the write in flight.
 *
 * The queue is bounded in time. While it does not empty, it measures how long its last frame waits.
 * If that exceeds `maxWaitMs`, it shrinks to what leaves in that time, and drops further packets.
 * The protocols inside see that as congestion.
 */
export class LaneQueue {
  readonly #clock: Clock
  /** Holds the queued frames, from `#start` to `#end`. Null while the queue is empty. */
  #buffer: Uint8Array | null = null
  #start = 0
  #end = 0
  #inFlight: Uint8Array | null = null
  #limitBytes = maxQueuedBytes
  /** The size of the queue when the current measurement began, or 0, and what is left of that. */
  #timedBytes = 0
  #timedBytesLeft = 0
  #timedSinceMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get bytes(): number {
    return this.#end - this.#start
  }

  get isWriting(): boolean {
    return this.#inFlight !== null
  }

  /** Queues the first `length` bytes as a PACKET. Returns false if the queue is full. */
  pushPacket(bytes: Uint8Array, length: number): boolean {
    if (this.bytes >= (length > smallPacketBytes ? this.#limitBytes : maxQueuedBytes)) return false
    const buffer = this.#append(packetFrameType.packet, length)
    if (buffer !== null) copyBytes(bytes, 0, length, buffer, this.#end - length)
    return buffer !== null
  }

  pushPin(flow: number): void {
    const buffer = this.#append(packetFrameType.pin, pinPayloadBytes)
    if (buffer !== null) writeWord(buffer, this.#end - pinPayloadBytes, pinPayloadBytes, flow)
  }

  /** Queues a frame without payload. */
  pushControl(type: PacketFrameType): void {
    this.#append(type, 0)
  }

  /** Writes whole frames, about `budgetBytes` of them. The next write must wait for `onWritten`. */
  writeTo(channel: { write(bytes: Uint8Array, length: number): void }, budgetBytes: number): void {
    const buffer = this.#buffer
    if (buffer === null) return
    const start = this.#start
    const end = this.bytes <= budgetBytes ? this.#end : frameEndAfter(buffer, start, budgetBytes)
    const isWholeBuffer = start === 0 && end === this.#end
    const written = isWholeBuffer ? buffer : buffers.acquire(end - start)
    if (!isWholeBuffer) copyBytes(buffer, start, end, written, 0)
    this.#inFlight = written
    this.#start = end
    if (this.bytes > 0) this.#measureWait(end - start)
    else this.#clear(!isWholeBuffer)
    channel.write(written, end - start)
  }

  onWritten(): void {
    if (this.#inFlight !== null) buffers.release(this.#inFlight)
    this.#inFlight = null
  }

  /** Returns the hash of the flow with the most queued bytes, or null if none stands out. */
  findLargestFlow(): number | null {
    const bytesByFlow = new Map<number, number>()
    let largest: number | null = null
    let largestBytes = minLargestShare * this.bytes
    this.#forEachPacket((bytes, offset, length) => {
      const flow = flowHash(bytes, offset)
      const flowBytes = (bytesByFlow.get(flow) ?? 0) + length
      bytesByFlow.set(flow, flowBytes)
      if (flowBytes < largestBytes) return
      largest = flow
      largestBytes = flowBytes
    })
    return largest
  }

  /** Reports the queued packets, and frees the buffers. */
  close(onUnsent: PacketVisitor): void {
    // The channel may still be sending from it.
    if (this.#inFlight !== null) buffers.abandon(this.#inFlight)
    this.#inFlight = null
    this.#forEachPacket(onUnsent)
    this.#clear(true)
  }

  /** Adds a header and space for the payload. Returns the buffer, or null if it is full. */
  #append(type: PacketFrameType, length: number): Uint8Array | null {
    const frameBytes = packetHeaderBytes + length
    if (this.bytes + frameBytes > bufferBytes) return null
    const buffer = (this.#buffer ??= buffers.acquire(bufferBytes))
    if (this.#end + frameBytes > bufferBytes) {
      buffer.copyWithin(0, this.#start, this.#end)
      this.#end -= this.#start
      this.#start = 0
    }
    writePacketHeader(buffer, this.#end, type, length)
    this.#end += frameBytes
    return buffer
  }

  #measureWait(writtenBytes: number): void {
    this.#timedBytesLeft -= writtenBytes
    if (this.#timedBytesLeft > 0) return
    const nowMs = this.#clock.monotonicMs()
    if (this.#timedBytes > 0) {
      const waitedMs = nowMs - this.#timedSinceMs
      const fittingBytes = Math.floor((this.#timedBytes * maxWaitMs) / Math.max(waitedMs, 1))
      const wanted = waitedMs > maxWaitMs ? fittingBytes : Math.max(fittingBytes, this.#limitBytes)
      this.#limitBytes = Math.min(maxQueuedBytes, Math.max(minQueuedBytes, wanted))
    }
    this.#timedBytes = this.bytes
    this.#timedBytesLeft = this.bytes
    this.#timedSinceMs = nowMs
  }

  #clear(releasesBuffer: boolean): void {
    if (releasesBuffer && this.#buffer !== null) buffers.release(this.#buffer)
    this.#buffer = null
    this.#start = 0
    this.#end = 0
    this.#timedBytes = 0
    this.#timedBytesLeft = 0
    this.#limitBytes = maxQueuedBytes
  }

  #forEachPacket(visit: PacketVisitor): void {
    const buffer = this.#buffer
    if (buffer === null) return
    for (let at = this.#start; at < this.#end;) {
      const length = readPayloadLength(buffer, at)
      if (buffer[at] === packetFrameType.packet) visit(buffer, at + packetHeaderBytes, length)
      at += packetHeaderBytes + length
    }
  }
}

/** Returns the end of the frame that reaches `bytes` from `start`. The buffer must hold more. */
function frameEndAfter(buffer: Uint8Array, start: number, bytes: number): number {
  let end = start
  while (end < start + bytes) end += packetHeaderBytes + readPayloadLength(buffer, end)
  return end
}
