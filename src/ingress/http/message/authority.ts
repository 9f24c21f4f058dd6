import { canonicalIp } from '#mesh/base/ip-address.ts'
import { copyBytes } from '#platform/io/byte-buffer.ts'
import { colon, hexValue, isRegNameByte, latin1, skipWhile } from './char-classes.ts'

const openBracket = 0x5b
const closeBracket = 0x5d
const percent = 0x25
const maxAuthorityBytes = 512
const maxPort = 65_535

/** The last valid IPv6 literal, so that repeated requests for it allocate nothing. */
const lastLiteral = new Uint8Array(maxAuthorityBytes)
let lastLiteralLength = -1

/**
 * Whether the bytes are `host [ ":" port ]` (RFC 3986 §3.2.2, RFC 9110 §7.2): a non-empty name or
 * IPv4 address, or an IPv6 address in brackets, and a decimal port that may be empty.
 */
export function isAuthority(bytes: Uint8Array, from: number, to: number): boolean {
  if (from === to || to - from > maxAuthorityBytes) return false
  const isLiteral = bytes[from] === openBracket
  const hostTo = isLiteral ? endOfLiteral(bytes, from, to) : endOfName(bytes, from, to)
  if (hostTo === from) return false
  return hostTo === to || (bytes[hostTo] === colon && isPort(bytes, hostTo + 1, to))
}

function endOfName(bytes: Uint8Array, from: number, to: number): number {
  let at = skipWhile(isRegNameByte, bytes, from, to)
  while (at + 2 < to && bytes[at] === percent && isHex(bytes[at + 1]) && isHex(bytes[at + 2])) {
    at = skipWhile(isRegNameByte, bytes, at + 3, to)
  }
  return at
}

/** The position after the closing bracket, or `from` if there is no valid literal. */
function endOfLiteral(bytes: Uint8Array, from: number, to: number): number {
  let at = from + 1
  while (at < to && bytes[at] !== closeBracket) at++
  return at < to && isIpv6(bytes, from + 1, at) ? at + 1 : from
}

function isIpv6(bytes: Uint8Array, from: number, to: number): boolean {
  let isCached = to - from === lastLiteralLength
  for (let at = from; isCached && at < to; at++) isCached = bytes[at] === lastLiteral[at - from]
  if (isCached) return true
  const text = latin1(bytes, from, to)
  if (!text.includes(':') || canonicalIp(text) === null) return false
  copyBytes(bytes, from, to, lastLiteral, 0)
  lastLiteralLength = to - from
  return true
}

function isPort(bytes: Uint8Array, from: number, to: number): boolean {
  let port = 0
  for (let at = from; at < to; at++) {
    const digit = (bytes[at] ?? 0) - 0x30
    port = port * 10 + digit
    if (digit < 0 || digit > 9 || port > maxPort) return false
  }
  return true
}

const isHex = (byte = 0): boolean => hexValue[byte] !== 255
