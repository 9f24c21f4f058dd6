import { copyBytes } from '#platform/io/byte-buffer.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { BufferPool } from '#platform/io/object-pool.ts'
import { SliceQueue } from '#platform/io/slice-queue.ts'
import { frameHeaderBytes, writeHeader, type FrameType } from './tunnel-frame.ts'
import type { FrameSink } from './mux-stream.ts'

/** The size of a small batch buffer, which is enough for a typical loop iteration. */
const smallBytes = 16 * 1024
/**
 * The size of a large batch buffer, which is enough for a full write of data and the control frames
 * before it.
 */
const largeBytes = 640 * 1024
const smallBuffers = new BufferPool(smallBytes, 64)
const largeBuffers = new BufferPool(largeBytes, 8)
const emptyBuffer: Uint8Array = new Uint8Array(0)

/**
 * Serialises the frames of one tunnel write into a pooled buffer. It is reused for the next write.
 */
export class FrameBatch implements FrameSink {
  /** Holds the serialised frames in its first `bytes` bytes. */
  buffer = emptyBuffer
  bytes = 0
  readonly #loop: Loop
  readonly #slabs = new SliceQueue()

  constructor(loop: Loop) {
    this.#loop = loop
  }

  addHeader(stream: number, type: FrameType, length: number): void {
    this.#reserve(frameHeaderBytes + length)
    writeHeader(this.buffer, this.bytes, { stream, type, length })
    this.bytes += frameHeaderBytes
  }

  add(bytes: Uint8Array, offset: number, length: number): void {
    this.#reserve(length)
    copyBytes(bytes, offset, offset + length, this.buffer, this.bytes)
    this.bytes += length
  }

  releaseLater(slab: Slab): void {
    this.#slabs.push(slab, 0, 0)
  }

  /** Releases the slabs whose bytes have been copied. */
  releaseSlabs(): void {
    this.#slabs.releaseAll(this.#loop)
  }

  /** Returns the buffer to its pool. Call it once the write has completed. */
  reset(): void {
    releaseBuffer(this.buffer)
    this.bytes = 0
    this.buffer = emptyBuffer
  }

  /**
   * Gives up the buffer when the tunnel closes, because the channel may still be sending from it.
   */
  abandon(): void {
    smallBuffers.abandon(this.buffer)
    largeBuffers.abandon(this.buffer)
    this.buffer = emptyBuffer
  }

  #reserve(bytes: number): void {
    const needed = this.bytes + bytes
    const { buffer } = this
    if (needed <= buffer.length) return
    const pool = needed <= smallBytes ? smallBuffers : largeBuffers
    this.buffer = pool.acquire(Math.max(needed, 2 * buffer.length))
    if (this.bytes === 0) return
    copyBytes(buffer, 0, this.bytes, this.buffer, 0)
    releaseBuffer(buffer)
  }
}

function releaseBuffer(buffer: Uint8Array): void {
  smallBuffers.release(buffer)
  largeBuffers.release(buffer)
}
