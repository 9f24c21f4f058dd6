// The spelling of field names at the edge. It is that of Go's `textproto.CanonicalMIMEHeaderKey`,
// on which applications behind Traefik have come to rely, although names are case-insensitive.
import { ascii } from './char-classes.ts'

const hyphen = 0x2d
const inLowerCase = 256
/** Each byte in upper case, and from `inLowerCase` on in lower case. */
const cased = Uint8Array.from({ length: 512 }, (_, at) => {
  const byte = at & 0xff
  const isLetter = (byte | 0x20) >= 0x61 && (byte | 0x20) <= 0x7a
  if (!isLetter) return byte
  return at < inLowerCase ? byte & ~0x20 : byte | 0x20
})
const webSocketPrefix = ascii('Sec-Websocket-')

/**
 * Rewrites the name in `bytes[from, to)` so that each word has one capital, as in `X-Api-Key`. The
 * fields of a WebSocket handshake get the spelling of RFC 6455, which some peers compare exactly.
 */
export function capitaliseName(bytes: Uint8Array, from: number, to: number): void {
  let offset = 0
  for (let at = from; at < to; at++) {
    const byte = bytes[at] ?? 0
    bytes[at] = cased[offset + byte] ?? 0
    offset = byte === hyphen ? 0 : inLowerCase
  }
  if (to - from <= webSocketPrefix.length) return
  for (let at = 0; at < webSocketPrefix.length; at++) {
    if (bytes[from + at] !== webSocketPrefix[at]) return
  }
  bytes[from + 'Sec-Web'.length] = 0x53
}

/** Returns a name as `capitaliseName` writes it. */
export function capitalised(name: string): string {
  const bytes = Buffer.from(name, 'latin1')
  capitaliseName(bytes, 0, bytes.length)
  return bytes.toString('latin1')
}
