import { ascii, comma, isBlank, isTokenByte } from '../message/char-classes.ts'
import { field } from '../message/known-headers.ts'
import type { Framing } from '../message/message.ts'
import type { HeadParser } from './head-parser.ts'

/**
 * What a head declares about its body. `undeclared`: it has neither field. `unknown-coding`: the
 * value is valid, but has a coding besides `chunked`.
 */
export type DeclaredFraming = Framing | 'undeclared' | 'unknown-coding' | 'invalid'

const chunkedToken = ascii('chunked')
/** The most digits that a Content-Length may have. A longer number may not be exact as a double. */
const maxLengthDigits = 15

/**
 * Determines a request's framing from Content-Length and Transfer-Encoding (RFC 9112 §6). Anything that
 * could be read in two ways is rejected and never repaired, because it would allow request
 * smuggling.
 *
 * @param minorVersion - The x of HTTP/1.x.
 */
export function parseFraming(head: HeadParser, minorVersion: number): DeclaredFraming {
  if (!head.has(field.contentLength) && !head.has(field.transferEncoding)) return 'undeclared'
  let lengthAt = -1
  let codingAt = -1
  for (let index = 0; index < head.fieldCount; index++) {
    const code = head.code(index)
    if (code === field.contentLength) {
      if (lengthAt >= 0) return 'invalid'
      lengthAt = index
    }
    if (code === field.transferEncoding) {
      if (codingAt >= 0) return 'invalid'
      codingAt = index
    }
  }
  if (codingAt >= 0) {
    return lengthAt >= 0 || minorVersion === 0 ? 'invalid' : parseTransferEncoding(head, codingAt)
  }
  return lengthAt >= 0 ? parseContentLength(head, lengthAt) : 'undeclared'
}

/**
 * Determines the framing of a task's response. It accepts what Traefik does and what has only one
 * reading: chunks override a length (RFC 9112 §6.3), a length may be repeated, and HTTP/1.0 has no
 * transfer codings. It is reused for each response.
 */
export class ResponseFraming {
  /** The index of the one Content-Length that may be forwarded, or -1. */
  lengthAt = -1
  /** The head broke a rule, so the task may mean another end. Its connection must not be reused. */
  isDoubtful = false

  /**
   * Returns the framing that `head` declares, and sets `lengthAt` and `isDoubtful`.
   *
   * @param minorVersion - The x of HTTP/1.x.
   */
  parse(head: HeadParser, minorVersion: number): DeclaredFraming {
    let length: DeclaredFraming = 'undeclared'
    let coding: DeclaredFraming = 'undeclared'
    let count = 0
    for (let index = 0; index < head.fieldCount; index++) {
      const code = head.code(index)
      if (code === field.contentLength) {
        const value = parseContentLength(head, index, skipZeros(head, index))
        if (length === 'undeclared') this.lengthAt = index
        length = length === 'undeclared' || length === value ? value : 'invalid'
      } else if (code === field.transferEncoding) {
        coding = coding === 'undeclared' ? parseTransferEncoding(head, index) : 'invalid'
      } else continue
      count += 1
    }
    if (typeof length !== 'number') this.lengthAt = -1
    const hasCoding = coding !== 'undeclared'
    this.isDoubtful = count > 1 || head.hasRepairedFraming || (hasCoding && minorVersion === 0)
    return hasCoding && minorVersion > 0 ? coding : length
  }
}

/** Returns the position after the zeros with which some servers pad a length. */
function skipZeros(head: HeadParser, index: number): number {
  let at = head.valueFrom(index)
  while (head.bytes[at] === 0x30 && at + 1 < head.valueTo(index)) at++
  return at
}

function parseContentLength(
  head: HeadParser,
  index: number,
  from = head.valueFrom(index),
): DeclaredFraming {
  const to = head.valueTo(index)
  if (to === from || to - from > maxLengthDigits) return 'invalid'
  let bytes = 0
  for (let at = from; at < to; at++) {
    const digit = (head.bytes[at] ?? 0) - 0x30
    if (digit < 0 || digit > 9) return 'invalid'
    bytes = bytes * 10 + digit
  }
  return bytes
}

/**
 * Parses a Transfer-Encoding field, and accepts only `chunked`. A well-formed list that ends in
 * `chunked` is unsupported but not invalid.
 */
function parseTransferEncoding(head: HeadParser, index: number): DeclaredFraming {
  const from = head.valueFrom(index)
  const to = head.valueTo(index)
  if (head.equalsIgnoreCase(from, to, chunkedToken)) return 'chunked'
  const lastFrom = to - chunkedToken.length
  if (lastFrom <= from || !head.equalsIgnoreCase(lastFrom, to, chunkedToken)) return 'invalid'
  let before = lastFrom - 1
  while (before > from && isBlank(head.bytes[before])) before--
  if (head.bytes[before] !== comma) return 'invalid'
  for (let at = from; at < before; at++) {
    const byte = head.bytes[at] ?? 0
    if (isTokenByte[byte] !== 1 && byte !== comma && !isBlank(byte)) return 'invalid'
  }
  return 'unknown-coding'
}
