import { assert } from '#mesh/base/assert.ts'
import { copyBytes, type ByteBuffer } from '#platform/io/byte-buffer.ts'
import { ascii } from '../message/char-classes.ts'
import { staticIndex, staticTable } from './static-table.ts'

/** The size of the encoder's buffer, which holds the largest head that the proxy forwards. */
const scratchBytes = 4 * 1024 * 1024
/** The most that the representation of a field adds to its name and value. */
const maxFieldOverheadBytes = 11

const lowerCase = Uint8Array.from({ length: 256 }, (_, byte) =>
  byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte,
)
const staticNames = staticTable.map(([name], at) => ({ name: ascii(name), index: at + 1 }))
const namesByLength = Array.from({ length: 32 }, (_, length) =>
  staticNames.filter(({ name }) => name.length === length),
)

/** A dynamic table size update to 0 (RFC 7541 §6.3), which satisfies any limit that a peer sets. */
export const emptyTableUpdate = 0x20

/** Builds a block of literals without indexing (RFC 7541 §6.2.2). It has no state between blocks. */
export class HpackEncoder implements ByteBuffer {
  readonly bytes = new Uint8Array(scratchBytes)
  length = 0

  begin(): void {
    this.length = 0
  }

  /** Adds a complete entry of the static table. */
  indexed(index: number): void {
    this.bytes[this.length++] = 0x80 | index
  }

  status(status: number): void {
    if (status === 200) this.indexed(staticIndex.status)
    else this.number(staticIndex.status, status)
  }

  /** Adds a field whose name is in the static table, and whose value is a non-negative integer. */
  number(nameIndex: number, value: number): void {
    let digits = 1
    for (let rest = value; rest >= 10; rest = Math.floor(rest / 10)) digits++
    this.#writeInteger(nameIndex, 0x0f)
    this.#writeInteger(digits, 0x7f)
    for (let at = digits - 1, rest = value; at >= 0; at--, rest = Math.floor(rest / 10)) {
      this.bytes[this.length + at] = 0x30 + (rest % 10)
    }
    this.length += digits
  }

  /** Adds a field whose name is in the static table. */
  named(nameIndex: number, source: Uint8Array, valueFrom: number, valueTo: number): void {
    this.#requireCapacity(valueTo - valueFrom)
    this.#writeInteger(nameIndex, 0x0f)
    this.#writeValue(source, valueFrom, valueTo)
  }

  /** Adds any field, with its name in lower case. */
  field(source: Uint8Array, from: number, nameTo: number, valueFrom: number, to: number): void {
    const nameIndex = findName(source, from, nameTo)
    if (nameIndex > 0) return this.named(nameIndex, source, valueFrom, to)
    this.#requireCapacity(nameTo - from + to - valueFrom)
    const { bytes } = this
    bytes[this.length++] = 0
    this.#writeInteger(nameTo - from, 0x7f)
    let end = this.length
    for (let at = from; at < nameTo; at++) bytes[end++] = lowerCase[source[at] ?? 0] ?? 0
    this.length = end
    this.#writeValue(source, valueFrom, to)
  }

  #writeValue(source: Uint8Array, from: number, to: number): void {
    this.#writeInteger(to - from, 0x7f)
    copyBytes(source, from, to, this.bytes, this.length)
    this.length += to - from
  }

  #writeInteger(value: number, prefixMask: number): void {
    this.bytes[this.length++] = Math.min(value, prefixMask)
    if (value < prefixMask) return
    let rest = value - prefixMask
    for (; rest >= 0x80; rest >>= 7) this.bytes[this.length++] = 0x80 | (rest & 0x7f)
    this.bytes[this.length++] = rest
  }

  #requireCapacity(length: number): void {
    const end = this.length + length + maxFieldOverheadBytes
    assert(end <= scratchBytes, 'an encoded block fits the scratch buffer')
  }
}

/** Returns the index of a name in the static table, ignoring case, or 0. */
function findName(source: Uint8Array, from: number, to: number): number {
  const candidates = namesByLength[to - from]
  if (candidates === undefined) return 0
  for (const { name, index } of candidates) {
    let at = name.length - 1
    while (at >= 0 && lowerCase[source[from + at] ?? 0] === name[at]) at--
    if (at < 0) return index
  }
  return 0
}
