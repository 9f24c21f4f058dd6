import { copyBytes, type ByteBuffer, writeUint32 } from '#platform/io/byte-buffer.ts'
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Loop } from '#platform/io/loop.ts'
import { ObjectPool } from '#platform/io/object-pool.ts'
import { headroom } from '#platform/kernel/arena.ts'
import { emptyTableUpdate } from '../hpack/hpack-encoder.ts'
import { frameFlags, frameHeaderBytes, frameTypes, maxPayloadBytes, settingBytes } from './frame.ts'

/** The most that one write carries. It fits a small slab. */
const batchBytes = 64 * 1024
const flagsOffset = 4
const noBytes = new Uint8Array(0)

/**
 * The pool of buffers in which frames are batched. A connection holds a buffer only until the end
 * of the loop iteration.
 */
const buffers = new ObjectPool(() => new Uint8Array(batchBytes), 256)

/** Serialises the frames of one connection, and sends those of one loop iteration in one write. */
export class FrameWriter {
  /** The current batch. `begin` may replace it. */
  bytes = noBytes
  /** The transport's queue is full, so no DATA may be written. The owner clears this when it drains. */
  isBlocked = false
  /** The peer has lowered its HPACK table size, which the next block must confirm (RFC 7541 §4.2). */
  owesTableUpdate = false
  readonly #transport: ByteStream
  readonly #loop: Loop
  #length = 0
  /** The stream and the position of the batch's last DATA or HEADERS frame. 0 if there is none. */
  #lastStreamId = 0
  #lastFrameAt = 0
  #isFlushScheduled = false
  #isStopped = false
  readonly #runScheduledFlush = (): void => {
    this.#isFlushScheduled = false
    this.flush()
    if (this.bytes !== noBytes) buffers.release(this.bytes)
    this.bytes = noBytes
  }

  constructor(transport: ByteStream, loop: Loop) {
    this.#transport = transport
    this.#loop = loop
  }

  /** Adds a frame. Returns the position in `bytes` at which the caller must write the payload. */
  begin(type: number, flags: number, streamId: number, length: number): number {
    const at = this.#reserve(frameHeaderBytes + length)
    writeUint32(this.bytes, at, (length << 8) | type)
    this.bytes[at + flagsOffset] = flags
    writeUint32(this.bytes, at + 5, streamId)
    if (type === frameTypes.data || type === frameTypes.headers) {
      this.#lastStreamId = streamId
      this.#lastFrameAt = at
    }
    return at + frameHeaderBytes
  }

  /** Adds bytes that are not a frame. */
  raw(bytes: Uint8Array): void {
    const at = this.#reserve(bytes.length)
    this.bytes.set(bytes, at)
  }

  /** Adds a HEADERS frame, and CONTINUATION frames if the block needs them. */
  headers(streamId: number, block: ByteBuffer, endsStream: boolean): void {
    let type: number = frameTypes.headers
    let flags = endsStream ? frameFlags.endStream : 0
    let from = 0
    do {
      const prefixBytes = this.owesTableUpdate ? 1 : 0
      const to = Math.min(block.length, from + maxPayloadBytes - prefixBytes)
      if (to === block.length) flags |= frameFlags.endHeaders
      const at = this.begin(type, flags, streamId, prefixBytes + to - from)
      if (this.owesTableUpdate) this.bytes[at] = emptyTableUpdate
      copyBytes(block.bytes, from, to, this.bytes, at + prefixBytes)
      this.owesTableUpdate = false
      type = frameTypes.continuation
      flags = 0
      from = to
    } while (from < block.length)
  }

  /**
   * Sets END_STREAM on the stream's last frame if that is still at hand, and otherwise adds an empty
   * DATA frame. A gRPC response without messages depends on this: it must be a single HEADERS frame.
   */
  endStream(streamId: number): void {
    const at = this.#lastFrameAt + flagsOffset
    if (this.#lastStreamId !== streamId) {
      this.begin(frameTypes.data, frameFlags.endStream, streamId, 0)
    } else this.bytes[at] = (this.bytes[at] ?? 0) | frameFlags.endStream
  }

  /** Adds a frame whose payload is one number: RST_STREAM or WINDOW_UPDATE. */
  word(type: number, streamId: number, value: number): void {
    const at = this.begin(type, 0, streamId, 4)
    writeUint32(this.bytes, at, value)
  }

  settings(settings: readonly (readonly [id: number, value: number])[]): void {
    let at = this.begin(frameTypes.settings, 0, 0, settings.length * settingBytes)
    for (const [id, value] of settings) {
      this.bytes.set([0, id], at)
      writeUint32(this.bytes, at + 2, value)
      at += settingBytes
    }
  }

  /** Adds a PING frame with the eight bytes at `from`. */
  ping(flags: number, payload: Uint8Array, from: number): void {
    const at = this.begin(frameTypes.ping, flags, 0, 8)
    copyBytes(payload, from, from + 8, this.bytes, at)
  }

  /**
   * Adds a GOAWAY frame.
   *
   * @param reason - A constant for the peer's log.
   */
  goAway(lastStreamId: number, errorCode: number, reason = ''): void {
    const at = this.begin(frameTypes.goAway, 0, 0, 8 + reason.length)
    writeUint32(this.bytes, at, lastStreamId)
    writeUint32(this.bytes, at + 4, errorCode)
    this.bytes.set(Buffer.from(reason, 'latin1'), at + 8)
  }

  /** Sends the batch now. */
  flush(): void {
    const length = this.#length
    this.#length = 0
    this.#lastStreamId = 0
    if (length === 0 || this.#isStopped) return
    const slab = this.#loop.allocate(length)
    copyBytes(this.bytes, 0, length, this.#loop.bytesOf(slab), headroom)
    if (!this.#transport.send(slab, headroom, length)) this.isBlocked = true
  }

  /** Discards the batch and all later frames. */
  stop(): void {
    this.#isStopped = true
  }

  #reserve(length: number): number {
    if (!this.#isFlushScheduled) {
      this.#isFlushScheduled = true
      this.bytes = buffers.acquire()
      this.#loop.defer(this.#runScheduledFlush)
    }
    if (this.#length + length > batchBytes) this.flush()
    this.#length += length
    return this.#length - length
  }
}
