import { copyFilled, type ByteBuffer } from '#platform/io/byte-buffer.ts'
import type { ByteStream } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { headroom } from '#platform/kernel/arena.ts'
import type { BodyData } from '../message/message.ts'

/** Up to this size, copying a body costs less than a separate write for the head. */
const maxCoalescedBytes = 16 * 1024

/**
 * Writes HTTP/1.1 messages to a byte stream. A head is sent in one write with the first bytes of
 * its body. The methods that send return false if the caller should wait for `onDrained`.
 */
export class MessageWriter {
  readonly #stream: ByteStream
  readonly #loop: Loop
  #head: ByteBuffer | null = null

  constructor(stream: ByteStream, loop: Loop) {
    this.#stream = stream
    this.#loop = loop
  }

  /**
   * Queues a head. It is copied by the next `sendData` or `flush`, and must stay valid until then.
   */
  queueHead(head: ByteBuffer): void {
    this.flush()
    this.#head = head
  }

  /** Sends the queued head, if there is one. */
  flush(): boolean {
    const head = this.#head
    if (head === null) return true
    this.#head = null
    const slab = this.#loop.allocate(head.length)
    copyFilled(head, this.#loop.bytesOf(slab), headroom)
    return this.#stream.send(slab, headroom, head.length)
  }

  /** Sends `bytes` without copying them, so they must not change afterwards. */
  sendBytes(bytes: Uint8Array): boolean {
    this.flush()
    return this.#send(bytes)
  }

  /** Sends the selected ranges of a slab, and takes ownership of the slab. */
  sendData(slab: Slab, { ranges, trailer }: BodyData): boolean {
    if (ranges.length === 0 && trailer === null) {
      this.#loop.release(slab)
      return this.flush()
    }
    if (ranges.length !== 2 || trailer !== null) return this.#sendCoalesced(slab, ranges, trailer)
    const from = ranges[0] ?? 0
    const to = ranges[1] ?? 0
    const head = this.#head
    if (head === null) return this.#stream.send(slab, from, to - from)
    if (head.length <= from) {
      // The head fits in front of the data, over the received head and the slab's headroom.
      this.#head = null
      copyFilled(head, this.#loop.bytesOf(slab), from - head.length)
      return this.#stream.send(slab, from - head.length, to - from + head.length)
    }
    if (to - from <= maxCoalescedBytes) return this.#sendCoalesced(slab, ranges, trailer)
    this.flush()
    return this.#stream.send(slab, from, to - from)
  }

  #sendCoalesced(slab: Slab, ranges: readonly number[], trailer: Uint8Array | null): boolean {
    const bytes = this.#loop.bytesOf(slab)
    const head = this.#head
    const parts = head === null ? [] : [head.bytes.subarray(0, head.length)]
    for (let at = 0; at < ranges.length; at += 2) {
      parts.push(bytes.subarray(ranges[at] ?? 0, ranges[at + 1] ?? 0))
    }
    if (trailer !== null) parts.push(trailer)
    this.#head = null
    const joined = parts.length === 1 ? Uint8Array.from(parts[0] ?? []) : Buffer.concat(parts)
    this.#loop.release(slab)
    return this.#send(joined)
  }

  #send(bytes: Uint8Array): boolean {
    return this.#stream.send(this.#loop.wrap(bytes), 0, bytes.length)
  }
}
