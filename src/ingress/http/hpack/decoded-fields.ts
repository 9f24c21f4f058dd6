import { ascii, isTextByte, isTokenByte, skipWhile } from '../message/char-classes.ts'

/** What a decoded field means to HTTP/2. The pseudo-headers come first, so they can index an array. */
export const fieldKind = {
  method: 0,
  scheme: 1,
  path: 2,
  authority: 3,
  status: 4,
  regular: 5,
  cookie: 6,
  host: 7,
  contentLength: 8,
  te: 9,
  /**
   * A field such as `Connection`, which is not allowed (RFC 9113 §8.2.2). It makes a request
   * malformed; a response only loses it.
   */
  connectionSpecific: 10,
  /**
   * A field with a forbidden byte in its name or value, which makes its message malformed (RFC 9113
   * §8.2.1).
   */
  invalid: 11,
} as const

/** The bytes of a field line besides its name and value: `: ` and CRLF. */
export const lineOverheadBytes = 4
/** The largest limit on the decoded size that `DecodedFields` supports. */
export const maxListBytes = 1024 * 1024
/** The largest block that can be decoded into `DecodedFields`. */
export const maxBlockBytes = 1024 * 1024
/**
 * The most fields in one block. It is more than HTTP/1.1 allows, because each cookie may be a field
 * of its own.
 */
const maxFields = 2048

/**
 * The decoded fields of one block, as consecutive `name: value\r\n` lines in `bytes`. It is reused
 * for each block.
 */
export class DecodedFields {
  /**
   * The decoded lines, with room for one more field beyond the limit. Huffman coding expands by
   * less than two.
   */
  readonly bytes = new Uint8Array(maxListBytes + 2 * maxBlockBytes)
  count = 0
  /** The end of the last line, where the decoder writes the next one. */
  length = 0
  /** A limit was exceeded, so fields are missing. */
  isTooLarge = false
  readonly #kinds = new Uint8Array(maxFields)
  readonly #nameLengths = new Int32Array(maxFields)
  readonly #starts = new Int32Array(maxFields + 1)
  #maxBytes = 0

  begin(maxBytes: number): void {
    this.#maxBytes = Math.min(maxBytes, maxListBytes)
    this.count = 0
    this.length = 0
    this.isTooLarge = false
  }

  /** Adds the line that was written at `length`, unless it exceeds a limit. */
  add(kind: number, nameLength: number, lineLength: number): void {
    this.isTooLarge ||= this.count === maxFields || this.length + lineLength > this.#maxBytes
    if (this.isTooLarge) return
    this.#kinds[this.count] = kind
    this.#nameLengths[this.count] = nameLength
    this.length += lineLength
    this.count += 1
    this.#starts[this.count] = this.length
  }

  kind(index: number): number {
    return this.#kinds[index] ?? 0
  }

  /**
   * Returns the position at which a field's line begins. With `count` as the index, it returns the
   * end of the last line.
   */
  lineFrom(index: number): number {
    return this.#starts[index] ?? 0
  }

  valueFrom(index: number): number {
    return this.lineFrom(index) + (this.#nameLengths[index] ?? 0) + 2
  }

  valueTo(index: number): number {
    return this.lineFrom(index + 1) - 2
  }
}

const specialNames = Object.entries({
  ':method': fieldKind.method,
  ':scheme': fieldKind.scheme,
  ':path': fieldKind.path,
  ':authority': fieldKind.authority,
  ':status': fieldKind.status,
  cookie: fieldKind.cookie,
  host: fieldKind.host,
  'content-length': fieldKind.contentLength,
  te: fieldKind.te,
  connection: fieldKind.connectionSpecific,
  'keep-alive': fieldKind.connectionSpecific,
  'proxy-connection': fieldKind.connectionSpecific,
  'transfer-encoding': fieldKind.connectionSpecific,
  upgrade: fieldKind.connectionSpecific,
}).map(([name, kind]) => ({ name: ascii(name), kind }))

const isNameByte = isTokenByte.map((isToken, byte) => (byte >= 0x41 && byte <= 0x5a ? 0 : isToken))

/**
 * Returns the kind of the field line `bytes[from, to)`. A field that is not `invalid` has no line
 * break in it and no colon within its name, so HTTP/1.1 reads its line as the same single field.
 */
export function classifyField(bytes: Uint8Array, from: number, nameTo: number, to: number): number {
  if (skipWhile(isTextByte, bytes, nameTo + 2, to - 2) !== to - 2) return fieldKind.invalid
  for (const { name, kind } of specialNames) {
    if (name.length === nameTo - from && startsWith(bytes, from, name)) return kind
  }
  const isValid = nameTo > from && skipWhile(isNameByte, bytes, from, nameTo) === nameTo
  return isValid ? fieldKind.regular : fieldKind.invalid
}

function startsWith(bytes: Uint8Array, from: number, prefix: Uint8Array): boolean {
  for (let at = 0; at < prefix.length; at++) if (bytes[from + at] !== prefix[at]) return false
  return true
}
