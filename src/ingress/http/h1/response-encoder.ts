// Encodes response heads for an HTTP/1.x client. A head is rebuilt from validated parts, without the
// hop-by-hop fields of the upstream connection (RFC 9110 §7.6.1).
import { STATUS_CODES } from 'node:http'
import type { ByteBuffer } from '#platform/io/byte-buffer.ts'
import { ascii } from '../message/char-classes.ts'
import { capitalised } from '../message/field-spelling.ts'
import { field } from '../message/known-headers.ts'
import { renderLocalReply, type DirectResponse } from '../message/local-reply.ts'
import type { ResponseHead } from '../message/message.ts'
import { writer } from './head-writer.ts'

const literals = {
  version: ascii('HTTP/1.1 '),
  contentLength: ascii('Content-Length: '),
  chunked: ascii('Transfer-Encoding: chunked\r\n'),
  keepAlive: ascii('Connection: keep-alive\r\nKeep-Alive: timeout='),
  close: ascii('Connection: close\r\n'),
  upgrade: ascii('Connection: Upgrade\r\nUpgrade: '),
}

/** The standard reason phrase of each status, with the leading space. */
const standardReasons = new Map(
  Object.entries(STATUS_CODES).map(([status, text]) => [Number(status), ascii(` ${text}`)]),
)
const noReason = ascii(' ')

/** How the client of one request gets its response. */
export interface ResponseStyle {
  /** Whether a chunked body keeps its framing. False for an HTTP/1.0 client. */
  readonly keepsChunks: boolean
  /**
   * Whether field names are capitalised. True at the edge (`field-spelling.ts`). A published port
   * leaves names as the task wrote them.
   */
  readonly capitalisesNames: boolean
}

/**
 * Encodes the head of a final response. The result is valid until the next head is encoded.
 *
 * @param keepAliveTimeoutMs - The idle timeout to announce. Null announces that the connection closes.
 */
export function encodeResponse(
  head: ResponseHead,
  style: ResponseStyle,
  keepAliveTimeoutMs: number | null,
): ByteBuffer {
  writeStatusAndFields(head, style)
  const { framing } = head
  if (typeof framing === 'number') writer.put(literals.contentLength).number(framing).endLine()
  if (framing === 'chunked' && style.keepsChunks) writer.put(literals.chunked)
  if (head.upgrade !== '') writer.put(literals.upgrade).put(ascii(head.upgrade)).endLine()
  else writeConnection(keepAliveTimeoutMs)
  return writer.end()
}

/** Encodes a 1xx response other than 101. The result is valid until the next head is encoded. */
export function encodeInterim(head: ResponseHead, style: ResponseStyle): ByteBuffer {
  writeStatusAndFields(head, style)
  return writer.end()
}

/** Encodes a complete local reply into a new buffer. See `encodeResponse` for the timeout. */
export function encodeLocalReply(
  reply: DirectResponse,
  request: { readonly requestId: string; readonly isHead: boolean },
  keepAliveTimeoutMs: number | null,
): Uint8Array {
  const { fields, body } = renderLocalReply(reply, request.requestId)
  const statusLine = `HTTP/1.1 ${reply.status} ${STATUS_CODES[reply.status] ?? ''}\r\n`
  const lines = fields.map(([name, value]) => `${capitalised(name)}: ${value}\r\n`)
  writer.begin()
  writeConnection(keepAliveTimeoutMs)
  const end = writer.endLine().bytes.subarray(0, writer.length)
  return Buffer.concat([ascii(statusLine + lines.join('')), end, ascii(request.isHead ? '' : body)])
}

function writeConnection(keepAliveTimeoutMs: number | null): void {
  if (keepAliveTimeoutMs === null) {
    writer.put(literals.close)
    return
  }
  const seconds = Math.max(1, Math.floor(keepAliveTimeoutMs / 1000))
  writer.put(literals.keepAlive).number(seconds).endLine()
}

function writeStatusAndFields(head: ResponseHead, style: ResponseStyle): void {
  const { fields, reasonFrom, reasonTo } = head
  writer.begin().put(literals.version).number(head.status)
  if (reasonTo > reasonFrom + 1) writer.copy(fields.bytes, reasonFrom, reasonTo)
  else writer.put(standardReasons.get(head.status) ?? noReason)
  writer.endLine()
  let from = 0
  for (let index = 0; index <= fields.fieldCount; index++) {
    if (index < fields.fieldCount && isForwardedResponseField(head, index)) continue
    if (style.capitalisesNames) writer.capitalisedFields(fields, from, index)
    else writer.fields(fields, from, index)
    from = index + 1
  }
}

/** Whether a field of a task's response goes on to the client. */
export function isForwardedResponseField(head: ResponseHead, index: number): boolean {
  switch (head.fields.code(index)) {
    case field.connection:
    case field.transferEncoding:
    case field.upgrade:
    case field.keepAlive:
    case field.proxyConnection:
    case field.proxyAuthenticate:
    case field.proxyAuthenticationInfo:
    case field.te:
      return false
    case field.trailer:
      return head.framing === 'chunked'
    case field.contentLength:
      // After HEAD and with 304, it gives the length that a GET would have had (RFC 9110 §8.6).
      if (head.framing !== 'none' || head.status < 200 || head.status === 204) return false
      return !head.isHopByHop(index)
    default:
      return !head.isHopByHop(index)
  }
}
