import type { ByteStream } from '../../../io/byte-stream.ts'
import type { Loop, Slab } from '../../../io/loop.ts'
import { SliceQueue } from '../../../io/slice-queue.ts'
import type { BufferSlice } from './upstream-connection.ts'

const bytesMax = 1024 * 1024

/** What a client has sent ahead of its turn. Makes no objects: most of it is taken at once. */
export class PipelineBuffer {
  #isResting = false
  readonly #loop: Loop
  readonly #pieces = new SliceQueue()
  readonly #taken = { slab: 0 as Slab, offset: 0, length: 0 }

  constructor(loop: Loop) {
    this.#loop = loop
  }

  get isEmpty(): boolean {
    return this.#pieces.isEmpty
  }

  /** False when it is too much by now: a client that is paused stops soon, if not at once. */
  push(slab: Slab, offset: number, length: number): boolean {
    this.#pieces.push(slab, offset, length)
    return this.#pieces.bytes <= bytesMax
  }

  /** What is left of the piece that was taken last. */
  putBack({ slab, offset, length }: BufferSlice): void {
    this.#pieces.putBack(slab, offset, length)
  }

  /** Nothing is taken before the next turn of the loop, which is told of. */
  rest(onTurn: () => void): void {
    this.#isResting = true
    this.#loop.defer(() => {
      this.#isResting = false
      onTurn()
    })
  }

  /** What came first, the same object each time; null when there is none, or while it rests. */
  take(): BufferSlice | null {
    return this.#isResting ? null : this.#next()
  }

  sendTo(end: ByteStream): void {
    for (let piece = this.#next(); piece !== null; piece = this.#next()) {
      end.send(piece.slab, piece.offset, piece.length)
    }
  }

  drop(): void {
    this.#pieces.releaseAll(this.#loop)
  }

  #next(): BufferSlice | null {
    if (this.isEmpty) return null
    const piece = this.#taken
    piece.offset = this.#pieces.offset(0)
    piece.length = this.#pieces.length(0)
    piece.slab = this.#pieces.shift()
    return piece
  }
}
