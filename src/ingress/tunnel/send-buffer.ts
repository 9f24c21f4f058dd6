import { maxFramePayloadBytes, frameType } from '../../wire/tunnel-frame.ts'
import type { Loop, Slab } from '../../io/loop.ts'
import { SliceQueue } from '../../io/slice-queue.ts'
import { piecesMax } from './receive-buffer.ts'
import type { FrameSink } from './mux-stream.ts'

/** Not worth being cut, nor a frame of its own. */
const crumbBytes = 4 * 1024

/** What waits to leave on a stream. */
export class SendBuffer {
  readonly #loop: Loop
  readonly #pieces = new SliceQueue()

  constructor(loop: Loop) {
    this.#loop = loop
  }

  get bytes(): number {
    return this.#pieces.bytes
  }

  push(slab: Slab, offset: number, length: number): void {
    this.#pieces.push(slab, offset, length)
    if (this.#pieces.count > piecesMax) this.#join()
  }

  /** Puts at most so many bytes into a write; how many. */
  collect(into: FrameSink, stream: number, most: number): number {
    const pieces = this.#pieces
    let left = most
    while (left > 0 && !pieces.isEmpty) {
      const whole = pieces.length(0)
      // The crumb of a longer piece leaves with the rest.
      if (left < crumbBytes && left < most && left < whole) break
      const length = Math.min(whole, left, maxFramePayloadBytes)
      into.header(stream, frameType.data, length)
      into.add(this.#loop.bytesOf(pieces.slab(0)), pieces.offset(0), length)
      if (length < whole) pieces.skip(length)
      else into.releaseLater(pieces.shift())
      left -= length
    }
    return most - left
  }

  clear(): void {
    this.#pieces.releaseAll(this.#loop)
  }

  #join(): void {
    const joined = new Uint8Array(this.bytes)
    this.#pieces.copyInto(joined, this.#loop)
    this.clear()
    this.#pieces.push(this.#loop.wrap(joined), 0, joined.length)
  }
}
