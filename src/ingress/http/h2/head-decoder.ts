// Turns decoded HTTP/2 fields into HTTP/1.1 heads, which the HTTP/1.1 parsers then validate. Only
// the rules that HTTP/2 adds are checked here (RFC 9113 §8.2, §8.3). Each result is valid until the
// next call.
import { copyBytes, type ByteBuffer } from '#platform/io/byte-buffer.ts'
import type { Strictness } from '../h1/head-parser.ts'
import { fieldKind, maxListBytes, type DecodedFields } from '../hpack/decoded-fields.ts'
import { ascii, foldedByte, slash } from '../message/char-classes.ts'
import { capitaliseName } from '../message/field-spelling.ts'
import { field, fieldCode } from '../message/known-headers.ts'

const literals = {
  space: ascii(' '),
  requestVersion: ascii(' HTTP/1.1\r\n'),
  responseVersion: ascii('HTTP/1.1 '),
  host: ascii('host: '),
  cookie: ascii('cookie: '),
  cookieSeparator: ascii('; '),
  chunked: ascii('transfer-encoding: chunked\r\n'),
  endOfLine: ascii('\r\n'),
}
const trailersToken = ascii('trailers')
const absent = -1
const forbiddenInTrailers = [fieldKind.contentLength, fieldKind.host, fieldKind.connectionSpecific]

const head = { bytes: new Uint8Array(maxListBytes + 256), length: 0 }
/** The last trailer section. Most gRPC calls end with the same one, and so share it. */
let lastTrailers = new Uint8Array(0)
/** By kind: the index of the last such field in the list that was scanned last, or `absent`. */
const indexByKind = new Int32Array(fieldKind.invalid)
const indexOf = (kind: number): number => indexByKind[kind] ?? absent
const has = (kind: number): boolean => indexOf(kind) !== absent

/**
 * Returns the HTTP/1.1 head of a request, or null if the request is malformed. A body of unknown
 * length is declared as chunked, and cookies are joined (§8.2.3).
 */
export function decodeRequestHead(fields: DecodedFields, endsStream: boolean): ByteBuffer | null {
  const pseudoCount = scan(fields)
  const hasAuthority = has(fieldKind.authority)
  if (pseudoCount !== (hasAuthority ? 4 : 3) || has(fieldKind.status)) return null
  if (has(fieldKind.connectionSpecific)) return null
  // Any other path would be read as an absolute target, which overrides the authority.
  const pathStart = fields.bytes[fields.valueFrom(indexOf(fieldKind.path))]
  if (pathStart !== slash && pathStart !== 0x2a) return null
  if (valueLength(fields, fieldKind.scheme) === 0) return null
  if (hasAuthority && has(fieldKind.host) && !isHostTheAuthority(fields)) return null

  head.length = 0
  putValue(fields, indexOf(fieldKind.method))
  put(literals.space)
  putValue(fields, indexOf(fieldKind.path))
  put(literals.requestVersion)
  if (hasAuthority && !has(fieldKind.host)) {
    put(literals.host)
    putValue(fields, indexOf(fieldKind.authority))
    put(literals.endOfLine)
  }

  putFields(fields, pseudoCount)
  if (!has(fieldKind.contentLength) && !endsStream) put(literals.chunked)
  put(literals.endOfLine)
  return head
}

/** Returns the HTTP/1.1 head of a response, or null if the response is malformed. */
export function decodeResponseHead(fields: DecodedFields, endsStream: boolean): ByteBuffer | null {
  if (scan(fields) !== 1 || !has(fieldKind.status)) return null
  if (valueLength(fields, fieldKind.status) !== 3) return null
  head.length = 0
  put(literals.responseVersion)
  putValue(fields, 0)
  put(literals.endOfLine)
  if (!has(fieldKind.connectionSpecific)) putFields(fields, 1)
  else {
    for (let index = 1; index < fields.count; index++) {
      if (fields.kind(index) !== fieldKind.connectionSpecific) putLines(fields, index, index + 1)
    }
  }
  if (!has(fieldKind.contentLength) && !endsStream) put(literals.chunked)
  put(literals.endOfLine)
  return head
}

/**
 * Returns an HTTP/1.1 trailer section, which stays valid and must not be changed, or null if the
 * trailers are malformed. As with HTTP/1.1, fields that the proxy interprets are dropped, and those
 * that determine framing or routing are invalid in a request.
 */
export function decodeTrailers(fields: DecodedFields, strictness: Strictness): Uint8Array | null {
  if (fields.isTooLarge || scan(fields) !== 0) return null
  if (strictness === 'strict' && forbiddenInTrailers.some(has)) return null
  head.length = 0
  for (let index = 0; index < fields.count; index++) {
    const code = fieldCode(fields.bytes, fields.lineFrom(index), fields.valueFrom(index) - 2)
    if (code !== field.other) continue
    const from = head.length
    putLines(fields, index, index + 1)
    capitaliseName(head.bytes, from, from + fields.valueFrom(index) - 2 - fields.lineFrom(index))
  }
  put(literals.endOfLine)
  if (!headEquals(lastTrailers)) lastTrailers = head.bytes.slice(0, head.length)
  return lastTrailers
}

function headEquals(bytes: Uint8Array): boolean {
  if (bytes.length !== head.length) return false
  for (let at = 0; at < bytes.length; at++) if (bytes[at] !== head.bytes[at]) return false
  return true
}

/** Fills `indexByKind`. Returns the number of pseudo-headers, or -1 if the list is malformed. */
function scan(fields: DecodedFields): number {
  for (let kind = 0; kind < indexByKind.length; kind++) indexByKind[kind] = absent
  let pseudoCount = 0
  for (let index = 0; index < fields.count; index++) {
    const kind = fields.kind(index)
    if (kind === fieldKind.invalid) return -1
    if (kind < fieldKind.regular && (index !== pseudoCount++ || has(kind))) return -1
    if (kind === fieldKind.te && !valueEquals(fields, index, trailersToken)) return -1
    indexByKind[kind] = index
  }
  return pseudoCount
}

const valueLength = (fields: DecodedFields, kind: number): number =>
  fields.valueTo(indexOf(kind)) - fields.valueFrom(indexOf(kind))

function isHostTheAuthority(fields: DecodedFields): boolean {
  const index = indexOf(fieldKind.authority)
  const authority = fields.bytes.subarray(fields.valueFrom(index), fields.valueTo(index))
  return valueEquals(fields, indexOf(fieldKind.host), authority)
}

/** Whether the value of the field at `index` equals `expected`, ignoring case. */
function valueEquals(fields: DecodedFields, index: number, expected: Uint8Array): boolean {
  const from = fields.valueFrom(index)
  if (fields.valueTo(index) - from !== expected.length) return false
  for (let at = 0; at < expected.length; at++) {
    if (foldedByte[fields.bytes[from + at] ?? 0] !== foldedByte[expected[at] ?? 0]) return false
  }
  return true
}

function putFields(fields: DecodedFields, first: number): void {
  if (!has(fieldKind.cookie)) return putLines(fields, first, fields.count)
  let from = first
  for (let index = first; index < fields.count; index++) {
    if (fields.kind(index) !== fieldKind.cookie) continue
    putLines(fields, from, index)
    from = index + 1
  }
  putLines(fields, from, fields.count)
  let prefix = literals.cookie
  for (let index = first; index < fields.count; index++) {
    if (fields.kind(index) !== fieldKind.cookie) continue
    put(prefix)
    putValue(fields, index)
    prefix = literals.cookieSeparator
  }
  put(literals.endOfLine)
}

function putLines(fields: DecodedFields, from: number, to: number): void {
  putRange(fields.bytes, fields.lineFrom(from), fields.lineFrom(to))
}

function putValue(fields: DecodedFields, index: number): void {
  putRange(fields.bytes, fields.valueFrom(index), fields.valueTo(index))
}

function put(bytes: Uint8Array): void {
  putRange(bytes, 0, bytes.length)
}

function putRange(bytes: Uint8Array, from: number, to: number): void {
  copyBytes(bytes, from, to, head.bytes, head.length)
  head.length += to - from
}
