import type { Loop } from '../../../io/loop.ts'
import type { HeadProgress } from './head-parser.ts'
import { HeadBuffer } from './head-buffer.ts'
import type { HeadPool } from './head-pool.ts'
import type { RequestHead } from './request-parser.ts'
import type { BufferSlice } from './upstream-connection.ts'

/** The head of a client's next request, as it comes. Has memory only while there is one. */
export class RequestReader {
  readonly #loop: Loop
  readonly #heads: HeadPool
  readonly #intake = new HeadBuffer()
  #head: RequestHead | null = null

  constructor(loop: Loop, heads: HeadPool) {
    this.#loop = loop
    this.#heads = heads
  }

  /** What there is so far; valid until `forget`. */
  get head(): RequestHead {
    return (this.#head ??= this.#heads.requests.acquire())
  }

  begin(maxHeadBytes: number): void {
    this.head.begin(maxHeadBytes)
    this.#intake.begin(this.head, maxHeadBytes)
  }

  /** Does not take the slab. */
  feed({ slab, offset, length }: BufferSlice): HeadProgress {
    return this.#intake.feed(this.#loop.bytesOf(slab), offset, offset + length)
  }

  /** What of this piece comes after the head; the slab, where there is nothing, is given back. */
  restOf({ slab, offset, length }: BufferSlice): BufferSlice | null {
    const { endsAt } = this.#intake
    const rest = offset + length - endsAt
    if (rest > 0) return { slab, offset: endsAt, length: rest }
    this.#loop.release(slab)
    return null
  }

  forget(): void {
    if (this.#head !== null) this.#heads.requests.release(this.#head)
    this.#head = null
    this.#intake.forget()
  }
}
