import { assert } from '../../../../mesh/base/assert.ts'
import { copyBytes, type ByteBuffer } from '../../../io/byte-buffer.ts'
import { colon, comma, cr, lf, space } from '../char-classes.ts'
import type { HeadParser } from './head-parser.ts'

/** The largest head that is read, and all that is added to one. */
const scratchBytes = 160 * 1024

/** Puts a head together from parts of another one and our own words. One is enough for a thread. */
export class HeadWriter implements ByteBuffer {
  readonly bytes = new Uint8Array(scratchBytes)
  length = 0

  begin(): this {
    this.length = 0
    return this
  }

  copy(bytes: Uint8Array, from: number, to: number): this {
    copyBytes(bytes, from, to, this.bytes, this.#take(to - from))
    return this
  }

  put(words: Uint8Array): this {
    this.bytes.set(words, this.#take(words.length))
    return this
  }

  /** A whole number that is not negative, in decimal or hexadecimal digits. */
  number(value: number, base: 10 | 16 = 10): this {
    const higher = Math.floor(value / base)
    if (higher > 0) this.number(higher, base)
    const digit = value - higher * base
    this.byte(digit < 10 ? 0x30 + digit : 0x57 + digit)
    return this
  }

  byte(byte: number): this {
    this.bytes[this.length++] = byte
    return this
  }

  endLine(): this {
    return this.byte(cr).byte(lf)
  }

  /** The fields from one index up to another as they were, but for blanks around their values. */
  fields(head: HeadParser, from: number, to: number): this {
    if (from === to) return this
    const { bytes } = head
    if (head.isCanonical) return this.copy(bytes, head.nameFrom(from), head.valueTo(to - 1) + 2)
    for (let index = from; index < to; index++) {
      this.copy(bytes, head.nameFrom(index), head.nameTo(index))
      this.byte(colon).byte(space).value(head, index).endLine()
    }
    return this
  }

  value(head: HeadParser, index: number): this {
    return this.copy(head.bytes, head.valueFrom(index), head.valueTo(index))
  }

  separator(): this {
    return this.byte(comma).byte(space)
  }

  /** Valid until the next head begins. */
  end(): ByteBuffer {
    return this.endLine()
  }

  /** Room for so many bytes; where it begins. */
  #take(length: number): number {
    const at = this.length
    assert(at + length <= scratchBytes, 'a head fits what heads are limited to')
    this.length = at + length
    return at
  }
}
