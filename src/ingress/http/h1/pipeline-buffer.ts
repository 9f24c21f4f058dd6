import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { SliceQueue } from '#platform/io/slice-queue.ts'
import type { BufferSlice } from '../message/message.ts'

const maxBytes = 1024 * 1024
/** What a slice costs beside its bytes. It bounds the slices of a client that sends byte by byte. */
const sliceCostBytes = 256

/**
 * Bytes that a client has sent and that cannot be processed yet, such as pipelined requests. All
 * input passes through it, so it does not allocate.
 */
export class PipelineBuffer {
  #isSuspended = false
  readonly #loop: Loop
  readonly #slices = new SliceQueue()
  readonly #current = { slab: 0 as Slab, offset: 0, length: 0 }

  constructor(loop: Loop) {
    this.#loop = loop
  }

  get isEmpty(): boolean {
    return this.#slices.isEmpty
  }

  holdsLessThan(bytes: number): boolean {
    return this.#slices.bytes + this.#slices.count * sliceCostBytes < bytes
  }

  /**
   * Appends received bytes. Returns false if the buffer is over its limit. A paused socket may
   * still deliver a few reads.
   */
  push(slab: Slab, offset: number, length: number): boolean {
    this.#slices.push(slab, offset, length)
    return this.#slices.bytes <= maxBytes
  }

  /** Returns the unread rest of the last slice to the front. */
  putBack(slab: Slab, offset: number, length: number): void {
    this.#slices.putBack(slab, offset, length)
  }

  /** Makes `shift` return null until the end of this loop iteration, then calls `onResume`. */
  suspend(onResume: () => void): void {
    this.#isSuspended = true
    this.#loop.defer(() => {
      this.#isSuspended = false
      onResume()
    })
  }

  /** Removes the oldest slice. The returned object is reused. Null if empty or suspended. */
  shift(): BufferSlice | null {
    return this.#isSuspended ? null : this.#next()
  }

  sendTo(stream: ByteStream): void {
    for (let slice = this.#next(); slice !== null; slice = this.#next()) {
      stream.send(slice.slab, slice.offset, slice.length)
    }
  }

  clear(): void {
    this.#slices.releaseAll(this.#loop)
  }

  #next(): BufferSlice | null {
    if (this.isEmpty) return null
    const slice = this.#current
    slice.offset = this.#slices.offset(0)
    slice.length = this.#slices.length(0)
    slice.slab = this.#slices.shift()
    return slice
  }
}
