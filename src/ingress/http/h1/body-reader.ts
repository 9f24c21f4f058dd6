import { cr, hexValue, isBlank, isTextByte, lf, semicolon } from '../message/char-classes.ts'
import { capitaliseName } from '../message/field-spelling.ts'
import { field } from '../message/known-headers.ts'
import {
  clearList,
  plainBody,
  type BodyData,
  type BodyFormat,
  type Framing,
} from '../message/message.ts'
import { HeadParser, type Strictness } from './head-parser.ts'

/**
 * Bounds on chunk metadata, which could otherwise consume resources without end (CVE-2024-22019).
 */
const maxSizeDigits = 12
/** The most digits in a task's chunk size, which may be padded with zeros. */
const maxPaddedDigits = 16
const maxChunkBytes = 16 ** maxSizeDigits - 1
const maxExtensionBytes = 4096
const maxTrailerBytes = 8192

type State =
  | 'fixed-length'
  | 'until-close'
  | 'size'
  | 'padding'
  | 'extension'
  | 'size-lf'
  | 'data'
  | 'data-cr'
  | 'data-lf'
  | 'after-last'
  | 'last-lf'
  | 'trailers'
  | 'done'

/**
 * Finds the end of an HTTP/1.1 message body, and selects the bytes to forward: all but chunk
 * extensions and unwanted trailers. It does not copy data. Chunked framing (RFC 9112 §7.1) is
 * validated strictly, because the next hop must find the same end. It is reused for each body.
 *
 * A tolerant reader also takes padded sizes, extensions on any number of chunks, and trailers with the
 * mistakes that `HeadParser` tolerates. It forwards none of these mistakes.
 */
export class BodyReader implements BodyData {
  readonly ranges: number[] = []
  trailer: Uint8Array | null = null
  dataBytes = 0
  /** The trailers had a field that only a head may have, so the connection must not be reused. */
  isDoubtful = false
  readonly #strictness: Strictness
  #state: State = 'done'
  #format: BodyFormat = defaultFormat
  #remainingBytes = 0
  #sizeDigits = 0
  #extensionBytes = 0
  #trailers: Uint8Array = noBytes
  /** Parses the trailer section. Created on first use, because trailers are rare. */
  #parser: HeadParser | null = null

  constructor(strictness: Strictness = 'strict') {
    this.#strictness = strictness
  }

  begin(framing: Framing, format: BodyFormat = defaultFormat): void {
    clearList(this.ranges)
    this.trailer = null
    this.dataBytes = 0
    this.isDoubtful = false
    this.#format = format
    this.#extensionBytes = 0
    if (framing === 'chunked') this.#beginSize()
    else if (framing === 'until-close') this.#state = 'until-close'
    else this.#beginFixedLength(framing === 'none' ? 0 : framing)
  }

  /** Leaves the chunk framing and the trailers out of the body that has just begun. */
  omitChunks(): void {
    this.#format = plainBody
  }

  get isDone(): boolean {
    return this.#state === 'done'
  }

  get isCloseDelimited(): boolean {
    return this.#state === 'until-close'
  }

  /**
   * Parses the next bytes and sets `ranges`.
   *
   * @returns The position after the last byte that belongs to the body, or null if it is
   *   malformed.
   */
  read(bytes: Uint8Array, from: number, to: number): number | null {
    clearList(this.ranges)
    let at = from
    while (at < to && this.#state !== 'done') {
      const next = this.#step(bytes, at, to)
      if (next === null) return null
      at = next
    }
    return at
  }

  #step(bytes: Uint8Array, at: number, to: number): number | null {
    const byte = bytes[at] ?? 0
    switch (this.#state) {
      case 'fixed-length':
      case 'data':
        return this.#readData(at, to)
      case 'until-close':
        this.dataBytes += to - at
        return this.#emit(at, to)

      // The framing of a chunk: its size line, and the CRLF after its data.
      case 'size':
        return this.#readSize(byte, at)
      case 'padding':
        return this.#readPadding(byte, at)
      case 'extension':
        return this.#readExtension(byte, at)
      case 'size-lf':
        if (byte !== lf) return null
        return this.#advance(at, this.#remainingBytes > 0 ? 'data' : 'after-last')
      case 'data-cr':
        return byte === cr ? this.#advance(at, 'data-lf') : null
      case 'data-lf':
        if (byte !== lf) return null
        this.#beginSize()
        return this.#emitFraming(at)

      // After the last chunk: the empty line, or a trailer section.
      case 'after-last':
        return byte === cr ? this.#advance(at, 'last-lf') : this.#beginTrailers(at)
      case 'last-lf':
        return byte === lf ? this.#advance(at, 'done') : null
      case 'trailers':
        return this.#readTrailers(bytes, at, to)
      case 'done':
        return at
    }
  }

  #beginFixedLength(bytes: number): void {
    this.#state = bytes === 0 ? 'done' : 'fixed-length'
    this.#remainingBytes = bytes
  }

  #readData(at: number, to: number): number {
    const length = Math.min(this.#remainingBytes, to - at)
    this.#remainingBytes -= length
    this.dataBytes += length
    if (this.#remainingBytes === 0) {
      this.#state = this.#state === 'fixed-length' ? 'done' : 'data-cr'
    }
    return this.#emit(at, at + length)
  }

  #beginSize(): void {
    this.#state = 'size'
    this.#remainingBytes = 0
    this.#sizeDigits = 0
    if (this.#strictness === 'tolerant') this.#extensionBytes = 0
  }

  #readSize(byte: number, at: number): number | null {
    const digit = hexValue[byte] ?? 255
    if (digit < 16) {
      this.#remainingBytes = this.#remainingBytes * 16 + digit
      this.#sizeDigits += 1
      const maxDigits = this.#strictness === 'strict' ? maxSizeDigits : maxPaddedDigits
      const isValid = this.#sizeDigits <= maxDigits && this.#remainingBytes <= maxChunkBytes
      return isValid ? this.#emitFraming(at) : null
    }
    return this.#sizeDigits === 0 ? null : this.#readPadding(byte, at)
  }

  /** Reads what follows the digits of a size. */
  #readPadding(byte: number, at: number): number | null {
    if (byte === cr) return this.#advance(at, 'size-lf')
    const isPadding = isBlank(byte) && this.#strictness === 'tolerant'
    if (isPadding ? ++this.#extensionBytes > maxExtensionBytes : byte !== semicolon) return null
    this.#state = isPadding ? 'padding' : 'extension'
    return at + 1
  }

  /** Reads one byte of a chunk extension. Extensions are validated and dropped. */
  #readExtension(byte: number, at: number): number | null {
    if (byte === cr) return this.#advance(at, 'size-lf')
    this.#extensionBytes += 1
    const isValid = isTextByte[byte] === 1 && this.#extensionBytes <= maxExtensionBytes
    return isValid ? at + 1 : null
  }

  #beginTrailers(at: number): number {
    this.#state = 'trailers'
    this.#trailers = noBytes
    this.#parser ??= new HeadParser(this.#strictness)
    this.#parser.beginTrailers(maxTrailerBytes)
    return at
  }

  #readTrailers(bytes: Uint8Array, at: number, to: number): number | null {
    const previousLength = this.#trailers.length
    const added = bytes.subarray(at, Math.min(to, at + maxTrailerBytes - previousLength + 1))
    this.#trailers = Buffer.concat([this.#trailers, added])
    const parser = this.#parser
    if (parser === null) return null
    const progress = parser.parse(this.#trailers, 0, this.#trailers.length)
    if (progress === 'incomplete') return to
    if (progress !== 'complete') return null
    this.isDoubtful = hasForbiddenField(parser)
    if (this.isDoubtful && this.#strictness === 'strict') return null
    this.#state = 'done'
    const { keepsChunks, keepsTrailers } = this.#format
    if (keepsChunks || keepsTrailers) this.trailer = this.#encodeTrailer(parser)
    return at + parser.length - previousLength
  }

  #encodeTrailer(parser: HeadParser): Uint8Array {
    if (!this.#format.keepsTrailers) return emptyLine
    const lines: Uint8Array[] = []
    for (let index = 0; index < parser.fieldCount; index++) {
      if (parser.code(index) !== field.other) continue
      const name = this.#trailers.subarray(parser.nameFrom(index), parser.nameTo(index))
      const value = this.#trailers.subarray(parser.valueFrom(index), parser.valueTo(index))
      if (this.#format.capitalisesNames === true) capitaliseName(name, 0, name.length)
      lines.push(name, colonSpace, value, emptyLine)
    }
    return Buffer.concat([...lines, emptyLine])
  }

  #advance(at: number, next: State): number {
    this.#state = next
    return this.#emitFraming(at)
  }

  #emitFraming(at: number): number {
    return this.#format.keepsChunks ? this.#emit(at, at + 1) : at + 1
  }

  #emit(from: number, to: number): number {
    const { ranges } = this
    if (ranges.length > 0 && ranges[ranges.length - 1] === from) {
      ranges[ranges.length - 1] = to
    } else if (to > from) ranges.push(from, to)
    return to
  }
}

/**
 * Whether trailers have Content-Length, Transfer-Encoding or Host. Only the head may determine
 * framing and routing. A client's trailer that tries to is an attack.
 */
function hasForbiddenField(parser: HeadParser): boolean {
  for (let index = 0; index < parser.fieldCount; index++) {
    const code = parser.code(index) & 0x7f
    if (code === field.contentLength || code === field.transferEncoding || code === field.host) {
      return true
    }
  }
  return false
}

const defaultFormat: BodyFormat = { keepsChunks: true, keepsTrailers: false }
const noBytes = new Uint8Array(0)
const emptyLine = Uint8Array.from([cr, lf])
const colonSpace = Uint8Array.from([0x3a, 0x20])
