import {
  colon,
  cr,
  isBlank,
  isTextByte,
  isTokenByte,
  lf,
  skipPrintable,
  skipWhile,
  space,
  wordsOf,
} from '../message/char-classes.ts'
import { field, fieldCode } from '../message/known-headers.ts'
import type { HeaderFields } from '../message/message.ts'

/** The result of parsing so far. All values but `incomplete` are final. */
export type HeadProgress = 'incomplete' | 'complete' | 'invalid' | 'too-large'

/**
 * Whether a parser rejects or repairs common mistakes. `strict` is for what clients send, and
 * `tolerant` for the responses of tasks.
 */
export type Strictness = 'strict' | 'tolerant'

/** A head may have this many fields, or one for each KiB of its size limit if that is more. */
const usualMaxFields = 128
const offsetsPerField = 4
/**
 * How many empty lines may precede the start line. Some clients send an extra CRLF after a request,
 * which a server should ignore (RFC 9112 §2.2).
 */
const maxLeadingEmptyLines = 2
/** Where the reason phrase begins at the earliest. */
const minReasonOffset = 'HTTP/1.1 200 '.length

/**
 * Splits an HTTP/1.1 head or trailer section into lines and fields. It is strict: lines end in
 * CRLF, and line folding, control characters and whitespace before a colon are invalid. It stores
 * only offsets from the head's first byte, so a partial head can move to another buffer between
 * calls. It is reused for each message and does not allocate.
 *
 * A tolerant parser also takes a bare LF as a line end (RFC 9112 §2.2), ignores whitespace before a
 * colon (§5.1), joins folded lines in place (§5.2), and skips a field whose name has a space and control
 * characters in the reason phrase. That is safe because the head is encoded anew. In a request it would
 * allow smuggling.
 */
export class HeadParser implements HeaderFields {
  /** The buffer and the head's position in it, as of the last call of `parse`. */
  bytes: Uint8Array = noBytes
  base = 0
  /** The start line without its CRLF, relative to `base`. */
  startFrom = 0
  startTo = 0
  fieldCount = 0
  isCanonical = true
  /** The size of the complete head in bytes, including the empty line. */
  length = 0
  /** A line with Content-Length or Transfer-Encoding was malformed, and has been repaired. */
  hasRepairedFraming = false
  /** The reason phrase has a control character, so it must not be forwarded. */
  hasInvalidReason = false
  #codes = new Uint8Array(usualMaxFields)
  #offsets = new Int32Array(usualMaxFields * offsetsPerField)
  readonly #isTolerant: boolean
  #maxBytes = 0
  #scanned = 0
  #lineFrom = 0
  #emptyLinesLeft = 0
  #isInFields = false
  /** The value of `fieldCount` when a field was last skipped, or -1. */
  #skippedAt = -1
  /** A bit for each code that a field has. */
  #codeBits = 0

  constructor(strictness: Strictness = 'strict') {
    this.#isTolerant = strictness === 'tolerant'
  }

  begin(maxBytes: number): void {
    this.#maxBytes = maxBytes
    this.#scanned = 0
    this.#lineFrom = 0
    this.#emptyLinesLeft = maxLeadingEmptyLines
    this.#isInFields = false
    this.startFrom = 0
    this.startTo = 0
    this.fieldCount = 0
    this.isCanonical = true
    this.length = 0
    this.hasRepairedFraming = false
    this.hasInvalidReason = false
    this.#skippedAt = -1
    this.#codeBits = 0
  }

  /** Starts a trailer section, which has no start line. */
  beginTrailers(maxBytes: number): void {
    this.begin(maxBytes)
    this.#isInFields = true
  }

  /** Continues parsing. `from` is always the head's first byte, also on later calls. */
  parse(bytes: Uint8Array, from: number, to: number): HeadProgress {
    this.bytes = bytes
    this.base = from
    const end = Math.min(to, from + this.#maxBytes)
    const words = wordsOf(bytes)
    for (;;) {
      const at = skipWhile(isTextByte, bytes, skipPrintable(words, from + this.#scanned, end), end)
      this.#scanned = at - from
      const isBareLf = at < end && bytes[at] !== cr
      if (isBareLf) {
        if (bytes[at] !== lf && this.#skipReasonByte()) continue
        if (bytes[at] !== lf || !this.#isTolerant) return 'invalid'
        this.isCanonical = false
      } else if (at + 1 >= end) return end - from < this.#maxBytes ? 'incomplete' : 'too-large'
      else if (bytes[at + 1] !== lf) {
        // Text after a bare CR could be meant as a field.
        if (bytes[at + 1] === cr && this.#skipReasonByte()) continue
        return 'invalid'
      }

      const progress = this.#parseLine(this.#lineFrom, this.#scanned)
      this.#scanned += isBareLf ? 1 : 2
      this.#lineFrom = this.#scanned
      if (progress === 'complete') this.length = this.#scanned
      if (progress !== 'incomplete') return progress
    }
  }

  /** Whether any field has this code. It saves a pass over the fields of most heads. */
  has(code: number): boolean {
    return (this.#codeBits & (1 << code)) !== 0
  }

  code(index: number): number {
    return this.#codes[index] ?? 0
  }

  nameFrom(index: number): number {
    return this.base + (this.#offsets[index * offsetsPerField] ?? 0)
  }

  nameTo(index: number): number {
    return this.base + (this.#offsets[index * offsetsPerField + 1] ?? 0)
  }

  valueFrom(index: number): number {
    return this.base + (this.#offsets[index * offsetsPerField + 2] ?? 0)
  }

  valueTo(index: number): number {
    return this.base + (this.#offsets[index * offsetsPerField + 3] ?? 0)
  }

  equalsIgnoreCase(from: number, to: number, lowerCase: Uint8Array): boolean {
    if (to - from !== lowerCase.length) return false
    for (let at = 0; at < lowerCase.length; at++) {
      const byte = this.bytes[from + at] ?? 0
      const lower = byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte
      if (lower !== lowerCase[at]) return false
    }
    return true
  }

  /** Compares the value of a field with lower-case ASCII, ignoring case. */
  valueEquals(index: number, lowerCase: Uint8Array): boolean {
    return this.equalsIgnoreCase(this.valueFrom(index), this.valueTo(index), lowerCase)
  }

  /** Skips the control character at which the scan has stopped, if it is in a reason phrase. */
  #skipReasonByte(): boolean {
    if (!this.#isTolerant || this.#isInFields) return false
    if (this.#scanned - this.#lineFrom < minReasonOffset) return false
    this.#scanned += 1
    this.hasInvalidReason = true
    return true
  }

  #parseLine(from: number, to: number): HeadProgress {
    if (!this.#isInFields) return this.#parseStartLine(from, to)
    if (from === to) return 'complete'
    return this.#parseFieldLine(from, to)
  }

  #parseStartLine(from: number, to: number): HeadProgress {
    if (from === to) return this.#emptyLinesLeft-- > 0 ? 'incomplete' : 'invalid'
    this.startFrom = from
    this.startTo = to
    this.#isInFields = true
    return 'incomplete'
  }

  #parseFieldLine(from: number, to: number): HeadProgress {
    const { bytes, base } = this
    const nameTo = skipWhile(isTokenByte, bytes, base + from, base + to)
    let colonAt = nameTo
    if (nameTo === base + from || bytes[nameTo] !== colon) {
      if (!this.#isTolerant) return 'invalid'
      this.isCanonical = false
      if (nameTo === base + from) return isBlank(bytes[nameTo]) ? this.#unfold(from, to) : 'invalid'
      while (isBlank(bytes[colonAt])) colonAt++
      if (bytes[colonAt] !== colon) return this.#skipField(colonAt)
      this.#noteRepair(fieldCode(bytes, base + from, nameTo))
    }

    if (this.fieldCount >= usualMaxFields && !this.#reserveField()) return 'too-large'
    let valueFrom = colonAt + 1
    let valueTo = base + to
    while (valueFrom < valueTo && isBlank(bytes[valueFrom])) valueFrom++
    while (valueTo > valueFrom && isBlank(bytes[valueTo - 1])) valueTo--
    this.isCanonical &&=
      valueFrom === nameTo + 2 && bytes[nameTo + 1] === space && valueTo === base + to

    const index = this.fieldCount++
    const code = fieldCode(bytes, base + from, nameTo)
    this.#codes[index] = code
    if (code < 32) this.#codeBits |= 1 << code
    const at = index * offsetsPerField
    this.#offsets[at] = from
    this.#offsets[at + 1] = nameTo - base
    this.#offsets[at + 2] = valueFrom - base
    this.#offsets[at + 3] = valueTo - base
    return 'incomplete'
  }

  /** Skips a field whose name has a space. `from` is a position within that name. */
  #skipField(from: number): HeadProgress {
    const { bytes } = this
    let at = from
    while (bytes[at] === space || isTokenByte[bytes[at] ?? 0] === 1) at++
    this.#skippedAt = this.fieldCount
    return bytes[at] === colon ? 'incomplete' : 'invalid'
  }

  /** Moves a continuation line to the end of the last value, with one space between them. */
  #unfold(lineFrom: number, lineTo: number): HeadProgress {
    const { bytes, base } = this
    if (this.#skippedAt === this.fieldCount) return 'incomplete'
    if (this.fieldCount === 0) return 'invalid'
    const index = this.fieldCount - 1
    let from = base + lineFrom
    let to = base + lineTo
    while (from < to && isBlank(bytes[from])) from++
    while (to > from && isBlank(bytes[to - 1])) to--
    let end = this.valueTo(index)
    if (to > from && end > this.valueFrom(index)) bytes[end++] = space
    bytes.copyWithin(end, from, to)
    this.#offsets[index * offsetsPerField + 3] = end + to - from - base
    this.#noteRepair(this.code(index))
    return 'incomplete'
  }

  #noteRepair(code: number): void {
    this.hasRepairedFraming ||= code === field.contentLength || code === field.transferEncoding
  }

  /** Returns whether the head may have another field beyond the usual number. */
  #reserveField(): boolean {
    const maxFields = this.#maxBytes >> 10
    if (this.fieldCount >= maxFields) return false
    if (this.fieldCount < this.#codes.length) return true
    const codes = new Uint8Array(maxFields)
    const offsets = new Int32Array(maxFields * offsetsPerField)
    codes.set(this.#codes)
    offsets.set(this.#offsets)
    this.#codes = codes
    this.#offsets = offsets
    return true
  }
}

const noBytes = new Uint8Array(0)
