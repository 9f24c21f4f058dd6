// Encodes response heads for an HTTP/1.x client. A head is rebuilt from validated parts, without the
// hop-by-hop fields of the upstream connection (RFC 9110 §7.6.1).
import { STATUS_CODES } from 'node:http'
import type { ByteBuffer } from '#platform/io/byte-buffer.ts'
import { ascii, space } from '../message/char-classes.ts'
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

/**
 * Encodes the head of a final response. The result is valid until the next head is encoded.
 *
 * @param supportsChunked - False for an HTTP/1.0 client.
 * @param keepAliveTimeoutMs - The idle timeout to announce. Null announces that the connection closes.
 */
export function encodeResponse(
  head: ResponseHead,
  supportsChunked: boolean,
  keepAliveTimeoutMs: number | null,
): ByteBuffer {
  writeStatusAndFields(head)
  const { framing } = head
  if (typeof framing === 'number') writer.put(literals.contentLength).number(framing).endLine()
  if (framing === 'chunked' && supportsChunked) writer.put(literals.chunked)
  if (head.upgrade !== '') writer.put(literals.upgrade).put(ascii(head.upgrade)).endLine()
  else writeConnection(keepAliveTimeoutMs)
  return writer.end()
}

/** Encodes a 1xx response other than 101. The result is valid until the next head is encoded. */
export function encodeInterim(head: ResponseHead): ByteBuffer {
  writeStatusAndFields(head)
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
  const lines = fields.map(([name, value]) => `${name}: ${value}\r\n`)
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

function writeStatusAndFields(head: ResponseHead): void {
  const { fields, reasonFrom, reasonTo } = head
  writer.begin().put(literals.version).number(head.status)
  if (reasonTo > reasonFrom) writer.copy(fields.bytes, reasonFrom, reasonTo)
  else writer.byte(space)
  writer.endLine()
  let from = 0
  for (let index = 0; index < fields.fieldCount; index++) {
    if (isForwardedResponseField(head, index)) continue
    writer.fields(fields, from, index)
    from = index + 1
  }
  writer.fields(fields, from, fields.fieldCount)
}

/** Whether a field of a task's response goes on to the client. */
export function isForwardedResponseField(head: ResponseHead, index: number): boolean {
  switch (head.fields.code(index)) {
    case field.connection:
    case field.transferEncoding:
    case field.upgrade:
    case field.trailer:
    case field.keepAlive:
    case field.proxyConnection:
    case field.proxyAuthenticate:
    case field.proxyAuthenticationInfo:
    case field.te:
      return false
    case field.contentLength:
      // After HEAD and with 304, it gives the length that a GET would have had (RFC 9110 §8.6).
      return head.framing === 'none' && head.status >= 200 && head.status !== 204
    default:
      return !head.isHopByHop(index)
  }
}
