import type { Loop, Slab } from '#platform/io/loop.ts'
import { headroom } from '#platform/kernel/arena.ts'
import { ascii, cr, lf } from '../message/char-classes.ts'
import { clearList, type BodyData, type BodyFormat, type Framing } from '../message/message.ts'
import { ChunkQueue } from './chunk-queue.ts'

/** The most data that one `read` returns. With its chunk framing, this much fits a small slab. */
const maxReadBytes = 60 * 1024
const hexDigits = ascii('0123456789abcdef')
const lastChunk = ascii('0\r\n')
/**
 * The most framing that follows the data in a slab: its CRLF, the last chunk, and an empty trailer
 * section.
 */
const maxSuffixBytes = 7

/**
 * The body that a stream receives. It holds DATA until the exchange takes it, checks the total
 * against `content-length` (RFC 9113 §8.1.1), and adds chunk framing if the receiver wants that.
 */
export class IncomingBody implements BodyData {
  readonly ranges: number[] = []
  trailer: Uint8Array | null = null
  dataBytes = 0
  isDone = true
  readonly #queue = new ChunkQueue()
  /** How much of the declared length has yet to arrive. Null if no length is declared. */
  #missingBytes: number | null = null
  #isChunked = false
  #keepsTrailers = false
  #hasEnded = true
  #receivedTrailer: Uint8Array | null = null

  /**
   * Starts a new body.
   *
   * @param hasEnded - The head has ended the stream, so there is nothing to read.
   */
  begin(framing: Framing, format: BodyFormat, hasEnded: boolean): void {
    clearList(this.ranges)
    this.trailer = null
    this.dataBytes = 0
    this.isDone = hasEnded
    this.#hasEnded = hasEnded
    this.#receivedTrailer = null
    if (typeof framing === 'number') this.#missingBytes = framing
    else this.#missingBytes = framing === 'none' ? 0 : null
    this.#isChunked = format.keepsChunks && framing === 'chunked'
    // A receiver that wants HTTP/1.1 framing has no place for trailers after a fixed length.
    this.#keepsTrailers = format.keepsTrailers && (this.#isChunked || !format.keepsChunks)
  }

  /** Adds no chunk framing to the body that has just begun. */
  omitChunks(): void {
    this.#isChunked = false
  }

  get queuedBytes(): number {
    return this.#queue.length
  }

  /** Whether `read` would yield data or the end. */
  get isReadable(): boolean {
    return this.#queue.length > 0 || (this.#hasEnded && !this.isDone)
  }

  /** Copies received data. Returns false, and takes none of it, if it exceeds the declared length. */
  push(bytes: Uint8Array, from: number, to: number): boolean {
    if (this.#missingBytes !== null) {
      if (to - from > this.#missingBytes) return false
      this.#missingBytes -= to - from
    }
    this.#queue.push(bytes, from, to)
    return true
  }

  /** Marks the end. Returns false if the body is shorter than declared. */
  end(trailerSection: Uint8Array | null): boolean {
    if ((this.#missingBytes ?? 0) > 0) return false
    this.#hasEnded = true
    if (this.#keepsTrailers) this.#receivedTrailer = trailerSection
    return true
  }

  /** Moves the next part, which may be empty, into a new slab, and updates the `BodyData` fields. */
  read(loop: Loop): Slab {
    const length = Math.min(this.#queue.length, maxReadBytes)
    const slab = loop.allocate(length + maxSuffixBytes)
    const bytes = loop.bytesOf(slab)
    const wasDone = this.isDone
    this.#queue.moveTo(bytes, headroom, length)
    this.dataBytes += length
    this.isDone = this.#hasEnded && this.#queue.length === 0
    if (this.isDone) this.trailer = this.#receivedTrailer

    // Write the chunk framing around the data. The size goes backwards into the slab's headroom.
    let from = headroom
    let to = headroom + length
    if (this.#isChunked && length > 0) {
      from -= 2
      writeLineEnd(bytes, from)
      for (let rest = length; rest > 0; rest >>= 4) bytes[--from] = hexDigits[rest & 0xf] ?? 0
      to = writeLineEnd(bytes, to)
    }
    if (this.#isChunked && this.isDone && !wasDone) {
      bytes.set(lastChunk, to)
      to += lastChunk.length
      if (this.trailer === null) to = writeLineEnd(bytes, to)
    }

    clearList(this.ranges)
    if (to > from) this.ranges.push(from, to)
    return slab
  }

  /** Drops the data that was not read. */
  clear(): void {
    this.#queue.clear()
    this.#hasEnded = this.isDone
  }
}

/** Whether a head that ends its stream contradicts its own `content-length`. */
export const isBodyMissing = (framing: Framing, endsStream: boolean): boolean =>
  endsStream && typeof framing === 'number' && framing > 0

function writeLineEnd(bytes: Uint8Array, at: number): number {
  bytes[at] = cr
  bytes[at + 1] = lf
  return at + 2
}
