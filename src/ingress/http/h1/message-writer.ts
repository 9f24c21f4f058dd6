import { headroom } from '../../../kernel/arena.ts'
import type { ByteStream } from '../../../io/byte-stream.ts'
import { copyFilled, type ByteBuffer } from '../../../io/byte-buffer.ts'
import type { Loop, Slab } from '../../../io/loop.ts'
import type { BodyReader } from './body-reader.ts'

/** Up to here a copy costs less than a write of its own. */
const joinedBytesMax = 16 * 1024

/** The sending side of an end: a head leaves with the first bytes of its body. */
export class MessageWriter {
  readonly #end: ByteStream
  readonly #loop: Loop
  #head: ByteBuffer | null = null

  constructor(end: ByteStream, loop: Loop) {
    this.#end = end
    this.#loop = loop
  }

  /** Is held back until `forward` or `flush`, and copied then. */
  head(head: ByteBuffer): void {
    this.flush()
    this.#head = head
  }

  /** False: wait until drained. */
  flush(): boolean {
    const head = this.#head
    if (head === null) return true
    this.#head = null
    const slab = this.#loop.allocate(head.length)
    copyFilled(head, this.#loop.bytesOf(slab), headroom)
    return this.#end.send(slab, headroom, head.length)
  }

  /** Must not change any more. */
  bytes(bytes: Uint8Array): boolean {
    this.flush()
    return this.#send(bytes)
  }

  /** Sends what passes of a slab, and takes the slab. False: wait until drained. */
  forward(slab: Slab, { passing, tail }: BodyReader): boolean {
    if (passing.length === 0 && tail === null) {
      this.#loop.release(slab)
      return this.flush()
    }
    if (passing.length !== 2 || tail !== null) return this.#join(slab, passing, tail)
    const from = passing[0] ?? 0
    const to = passing[1] ?? 0
    const head = this.#head
    if (head === null) return this.#end.send(slab, from, to - from)
    if (head.length <= from) {
      // There was a head before, and room ahead of that.
      this.#head = null
      copyFilled(head, this.#loop.bytesOf(slab), from - head.length)
      return this.#end.send(slab, from - head.length, to - from + head.length)
    }
    if (to - from <= joinedBytesMax) return this.#join(slab, passing, tail)
    this.flush()
    return this.#end.send(slab, from, to - from)
  }

  #join(slab: Slab, passing: readonly number[], tail: Uint8Array | null): boolean {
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
    return this.#end.send(this.#loop.wrap(bytes), 0, bytes.length)
  }
}
