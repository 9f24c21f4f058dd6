import type { Loop, Slab } from '#platform/io/loop.ts'
import { SliceQueue } from '#platform/io/slice-queue.ts'
import { frameType, maxFramePayloadBytes } from './tunnel-frame.ts'
import type { FrameSink } from './mux-stream.ts'
import { maxChunks } from './receive-buffer.ts'

/** The least room in a write for which a slice is split. */
const minSplitBytes = 4 * 1024

/** The data of a tunnel stream that waits for credit or for its share of a write. */
export class SendBuffer {
  readonly #loop: Loop
  readonly #slices = new SliceQueue()

  constructor(loop: Loop) {
    this.#loop = loop
  }

  get bytes(): number {
    return this.#slices.bytes
  }

  /** Queues a slice. It drops an empty slice, because an empty DATA frame violates the protocol. */
  push(slab: Slab, offset: number, length: number): void {
    if (length === 0) return this.#loop.release(slab)
    this.#slices.push(slab, offset, length)
    if (this.#slices.count > maxChunks) this.#concatenate()
  }

  /**
   * Adds DATA frames with up to `maxBytes` of payload to a write. Returns the payload bytes added.
   */
  collect(sink: FrameSink, stream: number, maxBytes: number): number {
    const slices = this.#slices
    let left = maxBytes
    while (left > 0 && !slices.isEmpty) {
      const sliceBytes = slices.length(0)
      // A small fragment is not split off. It goes out with the rest of its slice in the next
      // write.
      if (left < minSplitBytes && left < maxBytes && left < sliceBytes) break
      const length = Math.min(sliceBytes, left, maxFramePayloadBytes)
      sink.addHeader(stream, frameType.data, length)
      sink.add(this.#loop.bytesOf(slices.slab(0)), slices.offset(0), length)
      if (length < sliceBytes) slices.skip(length)
      else sink.releaseLater(slices.shift())
      left -= length
    }
    return maxBytes - left
  }

  clear(): void {
    this.#slices.releaseAll(this.#loop)
  }

  #concatenate(): void {
    const joined = new Uint8Array(this.bytes)
    this.#slices.copyInto(joined, this.#loop)
    this.clear()
    this.#slices.push(this.#loop.wrap(joined), 0, joined.length)
  }
}
