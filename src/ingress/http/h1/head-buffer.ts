import { assert } from '#mesh/base/assert.ts'
import type { HeadParser, HeadProgress } from './head-parser.ts'

interface MessageParser {
  readonly fields: HeadParser
  parse(bytes: Uint8Array, from: number, to: number): HeadProgress
}

const initialCapacity = 2048

/**
 * Feeds a head to a parser. A head that arrives in one read is parsed in place, and one that spans
 * several reads is copied into a buffer first. It is reused for each head.
 */
export class HeadBuffer {
  /** Once the head is complete: the position after it in the bytes that were fed last. */
  endsAt = 0
  #buffer: Buffer = emptyBuffer
  #length = 0
  #maxBytes = 0
  #parser: MessageParser | null = null

  /** The size of an incomplete head so far. */
  get length(): number {
    return this.#length
  }

  /** Starts a new head of at most `maxBytes`. */
  begin(parser: MessageParser, maxBytes: number): void {
    this.#parser = parser
    this.#maxBytes = maxBytes
    this.#length = 0
  }

  feed(bytes: Uint8Array, from: number, to: number): HeadProgress {
    const parser = this.#parser
    assert(parser !== null, 'begin is called before feed')
    if (this.#length === 0) {
      const progress = parser.parse(bytes, from, to)
      this.endsAt = from + parser.fields.length
      if (progress === 'incomplete') this.#append(bytes, from, to)
      return progress
    }
    const before = this.#length
    this.#append(bytes, from, Math.min(to, from + this.#maxBytes - before))
    const progress = parser.parse(this.#buffer, 0, this.#length)
    this.endsAt = from + parser.fields.length - before
    if (progress !== 'incomplete') this.#length = 0
    return progress
  }

  #append(bytes: Uint8Array, from: number, to: number): void {
    const length = this.#length + to - from
    if (length > this.#buffer.length) {
      const capacity = Math.max(initialCapacity, 2 * this.#buffer.length, length)
      const larger = Buffer.allocUnsafe(Math.min(capacity, Math.max(length, this.#maxBytes)))
      this.#buffer.copy(larger, 0, 0, this.#length)
      this.#buffer = larger
    }
    this.#buffer.set(bytes.subarray(from, to), this.#length)
    this.#length = length
  }

  /** Frees the buffer, so that idle connections hold no memory. */
  clear(): void {
    this.#parser = null
    this.#buffer = emptyBuffer
    this.#length = 0
  }
}

const emptyBuffer = Buffer.alloc(0)
