import { assert } from '#mesh/base/assert.ts'
import { copyBytes, type ByteBuffer } from '#platform/io/byte-buffer.ts'
import { colon, comma, cr, lf, space } from '../message/char-classes.ts'
import { capitaliseName } from '../message/field-spelling.ts'
import type { HeaderFields } from '../message/message.ts'

/**
 * The size of the buffer in which heads are encoded. It holds the largest head that is accepted,
 * with each byte of its path escaped, plus everything that the proxy adds to it. Pages that are
 * never written take no memory.
 */
const scratchBytes = 4 * 1024 * 1024

/** Builds an HTTP/1.1 head in a scratch buffer, from constants and ranges of a parsed head. */
class HeadWriter implements ByteBuffer {
  readonly bytes = new Uint8Array(scratchBytes)
  length = 0

  begin(): this {
    this.length = 0
    return this
  }

  copy(bytes: Uint8Array, from: number, to: number): this {
    copyBytes(bytes, from, to, this.bytes, this.#reserve(to - from))
    return this
  }

  put(bytes: Uint8Array): this {
    this.bytes.set(bytes, this.#reserve(bytes.length))
    return this
  }

  /** Writes a non-negative integer. */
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

  /** Copies the fields with indexes in [from, to), normalising line ends and whitespace. */
  fields(head: HeaderFields, from: number, to: number): this {
    if (from === to) return this
    const { bytes } = head
    if (head.isCanonical) return this.copy(bytes, head.nameFrom(from), head.valueTo(to - 1) + 2)
    for (let index = from; index < to; index++) {
      this.copy(bytes, head.nameFrom(index), head.nameTo(index))
      this.byte(colon).byte(space).value(head, index).endLine()
    }
    return this
  }

  /** Copies fields like `fields`, and capitalises their names as the edge does. */
  capitalisedFields(head: HeaderFields, from: number, to: number): this {
    let at = this.length
    this.fields(head, from, to)
    for (let index = from; index < to; index++) {
      const nameTo = at + head.nameTo(index) - head.nameFrom(index)
      capitaliseName(this.bytes, at, nameTo)
      // Each line also has a colon, a space and CRLF.
      at = nameTo + head.valueTo(index) - head.valueFrom(index) + 4
    }
    return this
  }

  value(head: HeaderFields, index: number): this {
    return this.copy(head.bytes, head.valueFrom(index), head.valueTo(index))
  }

  listSeparator(): this {
    return this.byte(comma).byte(space)
  }

  /** Writes the empty line. The result is valid until the next call of `begin`. */
  end(): ByteBuffer {
    return this.endLine()
  }

  /** Reserves `length` bytes and returns their position. */
  #reserve(length: number): number {
    const at = this.length
    assert(at + length <= scratchBytes, 'an encoded head fits the scratch buffer')
    this.length = at + length
    return at
  }
}

/** The thread's only writer. A head is sent or copied before the next one is encoded. */
export const writer = new HeadWriter()
