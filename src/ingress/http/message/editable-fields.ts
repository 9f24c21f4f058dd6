import { copyBytes } from '#platform/io/byte-buffer.ts'
import {
  ascii,
  colon,
  cr,
  foldedNameByte,
  isTextByte,
  isTokenByte,
  lf,
  skipWhile,
  space,
} from './char-classes.ts'
import { capitaliseName } from './field-spelling.ts'
import { field, fieldCode } from './known-headers.ts'
import type { EncodedFields, TextFields, HeaderFields } from './message.ts'

/** A validated field name, encoded once. */
export class FieldName {
  readonly text: string
  /** The name as it is sent: capitalised, unless it was created `as-given`. */
  readonly bytes: Uint8Array
  readonly lowerCase: Uint8Array
  /** It is Host, or describes the framing or the connection, so only a codec may write it. */
  readonly isReserved: boolean

  /**
   * Validates and encodes a name.
   *
   * @throws Error if `name` is not a token (RFC 9110 §5.1).
   */
  constructor(name: string, spelling: 'capitalised' | 'as-given' = 'capitalised') {
    this.text = name
    this.bytes = new Uint8Array(Buffer.from(name))
    this.lowerCase = ascii(name.toLowerCase())
    const { length } = this.bytes
    if (length === 0 || skipWhile(isTokenByte, this.bytes, 0, length) < length) {
      throw new Error(`${JSON.stringify(name)} is not a valid header name`)
    }
    if (spelling === 'capitalised') capitaliseName(this.bytes, 0, length)
    this.isReserved = isReservedName(this.bytes, 0, length)
  }
}

/** Whether only a codec may write the field with this name; see `FieldName.isReserved`. */
export function isReservedName(bytes: Uint8Array, from: number, to: number): boolean {
  const code = fieldCode(bytes, from, to) & 0x7f
  return code >= field.host && code <= field.http2Settings
}

/**
 * Encodes a configured field value in UTF-8.
 *
 * @throws Error if it contains a control character, which could end the field.
 */
export function fieldValue(text: string): Uint8Array {
  const bytes = new Uint8Array(Buffer.from(text.trim()))
  if (skipWhile(isTextByte, bytes, 0, bytes.length) === bytes.length) return bytes
  throw new Error('a header value contains a control character')
}

/**
 * The size of the buffer that each instance keeps. Most heads fit; a larger head gets a buffer that
 * is dropped by `clear`.
 */
const inlineBytes = 4096
/**
 * How many numbers are stored for each field: where its name starts, where its name ends, where its
 * value ends, and its code.
 */
const slotsPerField = 4
const removedCode = -1

/**
 * A copy of a message's header fields that can be changed. A removed field keeps its index, and a
 * new one is appended, so the buffer stays a block of `name: value\r\n` lines. It is reused for each
 * message, and only the methods that take or return strings allocate.
 */
export class EditableFields implements HeaderFields {
  readonly #inline = Buffer.alloc(inlineBytes)
  bytes: Buffer = this.#inline
  /** The number of bytes in use. */
  length = 0
  fieldCount = 0
  isCanonical = true
  #slots = new Int32Array(32 * slotsPerField)

  clear(): void {
    this.bytes = this.#inline
    this.length = 0
    this.fieldCount = 0
    this.isCanonical = true
  }

  /** Appends all fields of `source`, with their codes. */
  copyFrom(source: HeaderFields): void {
    const { bytes, fieldCount } = source
    if (source.isCanonical && fieldCount > 0) {
      const from = source.nameFrom(0)
      const shift = this.length - from
      this.write(bytes, from, source.valueTo(fieldCount - 1) + 2)
      for (let index = 0; index < fieldCount; index++) {
        this.#push(source.nameFrom(index) + shift, source.nameTo(index) + shift)
        this.#end(source.valueTo(index) + shift, source.code(index))
      }
      return
    }
    for (let index = 0; index < fieldCount; index++) {
      this.#beginField(bytes, source.nameFrom(index), source.nameTo(index))
      this.write(bytes, source.valueFrom(index), source.valueTo(index))
      this.endField(source.code(index))
    }
  }

  /** Returns a copy of the fields from index `first` on. They must have been added in one run. */
  encodeFrom(first: number): EncodedFields {
    const from = this.nameFrom(first)
    const ends: number[] = []
    for (let index = first; index < this.fieldCount; index++) {
      ends.push(this.nameTo(index) - from, this.valueTo(index) - from)
    }
    return { bytes: new Uint8Array(this.bytes.subarray(from, this.length)), ends }
  }

  /** Appends fields with one copy. The result is that of calling `add` for each. */
  addEncoded({ bytes, ends }: EncodedFields): void {
    const start = this.length
    this.#noteGap()
    this.reserve(bytes.length)
    this.bytes.set(bytes, start)
    for (let at = 0; at < ends.length; at += 2) {
      const valueTo = start + (ends[at + 1] ?? 0)
      this.#push(this.length, start + (ends[at] ?? 0))
      this.#end(valueTo, field.other)
      this.length = valueTo + 2
    }
  }

  code(index: number): number {
    return Math.max(field.other, this.#slot(index, 3))
  }

  nameFrom(index: number): number {
    return this.#slot(index, 0)
  }

  nameTo(index: number): number {
    return this.#slot(index, 1)
  }

  valueFrom(index: number): number {
    return this.#slot(index, 1) + 2
  }

  valueTo(index: number): number {
    return this.#slot(index, 2)
  }

  equalsIgnoreCase(from: number, to: number, lowerCase: Uint8Array): boolean {
    if (to - from !== lowerCase.length) return false
    for (let at = 0; at < lowerCase.length; at++) {
      const byte = this.bytes[from + at] ?? 0
      if ((byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte) !== lowerCase[at]) return false
    }
    return true
  }

  /** Whether the bytes at `from` begin with `expected`, and end no later than `to`. */
  startsWith(from: number, to: number, expected: Uint8Array): boolean {
    if (to - from < expected.length) return false
    for (let at = 0; at < expected.length; at++) {
      if (this.bytes[from + at] !== expected[at]) return false
    }
    return true
  }

  isRemoved(index: number): boolean {
    return this.#slot(index, 3) === removedCode
  }

  setCode(index: number, code: number): void {
    this.#slots[index * slotsPerField + 3] = code
  }

  removeAt(index: number): void {
    this.setCode(index, removedCode)
  }

  /** Returns the index of the first field with this name at or after `start`, or -1. */
  indexOf({ lowerCase }: FieldName, start = 0): number {
    for (let index = start; index < this.fieldCount; index++) {
      const isEqual = this.equalsIgnoreCase(this.nameFrom(index), this.nameTo(index), lowerCase)
      if (isEqual && !this.isRemoved(index)) return index
    }
    return -1
  }

  has(name: FieldName): boolean {
    return this.indexOf(name) >= 0
  }

  /**
   * Removes all fields of this name. That includes names with other punctuation for `-`, which some
   * servers would take for this field.
   */
  remove({ bytes: name }: FieldName): void {
    for (let index = 0; index < this.fieldCount; index++) {
      if (this.isNamed(index, name)) this.removeAt(index)
    }
  }

  /** Whether a field has this name, in any case and with any punctuation for `-`. */
  isNamed(index: number, name: Uint8Array): boolean {
    return this.nameTo(index) - this.nameFrom(index) === name.length && this.hasPrefix(index, name)
  }

  /** Like `isNamed`, but for the start of the name. */
  hasPrefix(index: number, prefix: Uint8Array): boolean {
    const from = this.nameFrom(index)
    if (this.nameTo(index) - from < prefix.length) return false
    let at = 0
    while (at < prefix.length && isSameFolded(this.bytes[from + at], prefix[at])) at++
    return at === prefix.length
  }

  /** Whether a field is forwarded as it is: it is not removed, and the proxy does not interpret it. */
  isPlain(index: number): boolean {
    return this.#slot(index, 3) === field.other
  }

  /** Appends a copy of a field, with its name capitalised. */
  addFrom(source: HeaderFields, index: number): void {
    const from = this.length
    this.#beginField(source.bytes, source.nameFrom(index), source.nameTo(index))
    capitaliseName(this.bytes, from, this.length - 2)
    this.writeValueOf(source, index)
    this.endField()
  }

  /** Appends a field's value to the field that has been begun. */
  writeValueOf(source: HeaderFields, index: number): void {
    this.write(source.bytes, source.valueFrom(index), source.valueTo(index))
  }

  /** Appends a field. `value` must be free of control characters. */
  add(name: FieldName, value: Uint8Array): void {
    this.beginField(name)
    this.write(value, 0, value.length)
    this.endField()
  }

  /** Replaces all fields of this name. */
  set(name: FieldName, value: Uint8Array): void {
    this.remove(name)
    this.add(name, value)
  }

  /** Starts a field whose value is then written in parts. `endField` completes it. */
  beginField({ bytes }: FieldName): void {
    this.#beginField(bytes, 0, bytes.length)
  }

  endField(code: number = field.other): void {
    this.#end(this.length, code)
    this.writeByte(cr)
    this.writeByte(lf)
  }

  /** Appends bytes. `source` may be this buffer. */
  write(source: Uint8Array, from: number, to: number): void {
    this.reserve(to - from)
    copyBytes(source, from, to, this.bytes, this.length)
    this.length += to - from
  }

  writeByte(byte: number): void {
    this.reserve(1)
    this.bytes[this.length++] = byte
  }

  /** Makes room for `count` more bytes. It may replace `bytes`. */
  reserve(count: number): void {
    if (this.length + count <= this.bytes.length) return
    const larger = Buffer.alloc(2 * (this.length + count))
    larger.set(this.bytes)
    this.bytes = larger
  }

  /** Decodes a range with one character for each byte. */
  text(from: number, to: number): string {
    return this.bytes.toString('latin1', from, to)
  }

  /** Returns the values of all fields with this name. */
  values(name: FieldName): string[] {
    const values: string[] = []
    for (let index = this.indexOf(name); index >= 0; index = this.indexOf(name, index + 1)) {
      values.push(this.text(this.valueFrom(index), this.valueTo(index)))
    }
    return values
  }

  /** Returns the value of the first field with this name, or the empty string. */
  get(name: FieldName): string {
    const index = this.indexOf(name)
    return index < 0 ? '' : this.text(this.valueFrom(index), this.valueTo(index))
  }

  nameAt(index: number): string {
    return this.text(this.nameFrom(index), this.nameTo(index))
  }

  /** Returns the fields that are forwarded as they are: those that the proxy does not interpret. */
  toList(): TextFields {
    const list: [string, string][] = []
    for (let index = 0; index < this.fieldCount; index++) {
      if (!this.isPlain(index)) continue
      list.push([this.nameAt(index), this.text(this.valueFrom(index), this.valueTo(index))])
    }
    return list
  }

  #slot(index: number, slot: number): number {
    return this.#slots[index * slotsPerField + slot] ?? 0
  }

  /**
   * Clears `isCanonical` if something else, such as a new path, has been written after the last
   * field.
   */
  #noteGap(): void {
    const last = this.fieldCount - 1
    if (last >= 0 && this.valueTo(last) + 2 !== this.length) this.isCanonical = false
  }

  #beginField(name: Uint8Array, from: number, to: number): void {
    this.#noteGap()
    this.#push(this.length, this.length + to - from)
    this.write(name, from, to)
    this.writeByte(colon)
    this.writeByte(space)
  }

  #push(nameFrom: number, nameTo: number): void {
    const at = this.fieldCount * slotsPerField
    if (at === this.#slots.length) {
      const larger = new Int32Array(2 * at)
      larger.set(this.#slots)
      this.#slots = larger
    }
    this.#slots[at] = nameFrom
    this.#slots[at + 1] = nameTo
  }

  #end(valueTo: number, code: number): void {
    this.#slots[this.fieldCount * slotsPerField + 2] = valueTo
    this.setCode(this.fieldCount, code)
    this.fieldCount += 1
  }
}

const isSameFolded = (left = 0, right = 0): boolean =>
  foldedNameByte[left] === foldedNameByte[right]
