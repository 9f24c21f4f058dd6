import { copyFilled, type ByteBuffer } from '../../../io/byte-buffer.ts'
import type { ByteStream } from '../../../io/byte-stream.ts'
import type { Loop, Slab } from '../../../io/loop.ts'
import { headroom } from '../../../kernel/arena.ts'
import type { BodyData } from '../message.ts'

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
  queueHead(queueHead: ByteBuffer): void {
    this.flush()
    this.#head = queueHead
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
  sendBytes(sendBytes: Uint8Array): boolean {
    this.flush()
    return this.#send(sendBytes)
  }

  /** Sends the selected ranges of a slab, and takes ownership of the slab. */
  sendData(slab: Slab, { ranges: passing, trailer: tail }: BodyData): boolean {
    if (passing.length === 0 && tail === null) {
      this.#loop.release(slab)
      return this.flush()
    }
    if (passing.length !== 2 || tail !== null) return this.#sendCoalesced(slab, passing, tail)
    const from = passing[0] ?? 0
    const to = passing[1] ?? 0
    const head = this.#head
    if (head === null) return this.#stream.send(slab, from, to - from)
    if (head.length <= from) {
      // The head fits in front of the data, over the received head and the slab's headroom.
      this.#head = null
      copyFilled(head, this.#loop.bytesOf(slab), from - head.length)
      return this.#stream.send(slab, from - head.length, to - from + head.length)
    }
    if (to - from <= maxCoalescedBytes) return this.#sendCoalesced(slab, passing, tail)
    this.flush()
    return this.#stream.send(slab, from, to - from)
  }

  #sendCoalesced(slab: Slab, passing: readonly number[], tail: Uint8Array | null): boolean {
    const memory = this.#loop.bytesOf(slab)
    const head = this.#head
    const parts = head === null ? [] : [head.bytes.subarray(0, head.length)]
    for (let at = 0; at < passing.length; at += 2) {
      parts.push(memory.subarray(passing[at] ?? 0, passing[at + 1] ?? 0))
    }
    if (tail !== null) parts.push(tail)
    this.#head = null
    const joined = parts.length === 1 ? Uint8Array.from(parts[0] ?? []) : Buffer.concat(parts)
    this.#loop.release(slab)
    return this.#send(joined)
  }

  #send(bytes: Uint8Array): boolean {
    return this.#stream.send(this.#loop.wrap(bytes), 0, bytes.length)
  }
}
