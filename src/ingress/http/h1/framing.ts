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
/** A longer number may not be exact as a double. */
const maxLengthDigits = 15

/**
 * Determines the framing from Content-Length and Transfer-Encoding (RFC 9112 §6). Anything that
 * could be read in two ways is rejected and never repaired, because it would allow request
 * smuggling.
 *
 * @param minorVersion - The x of HTTP/1.x.
 */
export function parseFraming(head: HeadParser, minorVersion: number): DeclaredFraming {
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
  if (codingAt >= 0)
    return lengthAt >= 0 || minorVersion === 0 ? 'invalid' : parseTransferEncoding(head, codingAt)
  return lengthAt >= 0 ? parseContentLength(head, lengthAt) : 'undeclared'
}

function parseContentLength(head: HeadParser, index: number): DeclaredFraming {
  const from = head.valueFrom(index)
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
 * Accepts only `chunked`. A well-formed list that ends in `chunked` is unsupported but not invalid.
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
