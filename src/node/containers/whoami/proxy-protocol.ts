// Parses the PROXY protocol header, versions 1 and 2 (HAProxy's proxy-protocol.txt), for whoami.
// This file is copied into the built-in image, so it cannot share the ingress's parser.

import { isIPv4, isIPv6 } from 'node:net'

/** What the first bytes of a connection turn out to be. */
export type WhoamiProxyHeader =
  /** There is no header: the bytes are application data. */
  | { readonly kind: 'absent' }
  /** More bytes are needed to decide. */
  | { readonly kind: 'incomplete' }
  /** `source` is the client's `address:port`, or null for `LOCAL` and `UNKNOWN` connections. */
  | { readonly kind: 'present'; readonly length: number; readonly source: string | null }
  | { readonly kind: 'malformed'; readonly reason: string }

/** The longest accepted header. It leaves room for version 2's TLVs, which are skipped. */
export const maxProxyHeaderBytes = 1024

const v1Signature = Buffer.from('PROXY ')
const v2Signature = Buffer.from('\r\n\r\n\0\r\nQUIT\n', 'latin1')
const maxV1Bytes = 107
const v2FixedBytes = 16

/** Parses the header at the start of `bytes`. It never reads past the header. */
export function parseProxyHeader(bytes: Buffer): WhoamiProxyHeader {
  if (mayStartWith(bytes, v2Signature)) return parseV2(bytes)
  if (mayStartWith(bytes, v1Signature)) return parseV1(bytes)
  return { kind: 'absent' }
}

/** Formats `address:port`, with IPv6 in brackets and IPv4-mapped addresses as plain IPv4. */
export function formatEndpoint(address: string, port: number): string {
  const plain = address.replace(/^::ffff:(?=\d+\.)/i, '')
  return plain.includes(':') ? `[${plain}]:${port}` : `${plain}:${port}`
}

function mayStartWith(bytes: Buffer, prefix: Buffer): boolean {
  const length = Math.min(bytes.length, prefix.length)
  return bytes.subarray(0, length).equals(prefix.subarray(0, length))
}

const malformed = (reason: string): WhoamiProxyHeader => ({ kind: 'malformed', reason })

function parseV1(bytes: Buffer): WhoamiProxyHeader {
  const end = bytes.subarray(0, maxV1Bytes).indexOf('\r\n')
  if (end < 0) {
    return bytes.length < maxV1Bytes ? { kind: 'incomplete' } : malformed('missing CRLF')
  }
  const length = end + 2
  const fields = bytes.toString('latin1', 0, end).split(' ')
  if (fields[1] === 'UNKNOWN') return { kind: 'present', length, source: null }
  const [, family, address = '', target = '', sourcePort = '', targetPort = ''] = fields
  const isAddress = family === 'TCP4' ? isIPv4 : family === 'TCP6' ? isIpv6WithoutZone : null
  if (isAddress === null || fields.length !== 6) return malformed('unknown family')
  if (!isAddress(address) || !isAddress(target)) return malformed('not an address')
  if (!isPort(sourcePort) || !isPort(targetPort)) return malformed('not a port')
  return { kind: 'present', length, source: formatEndpoint(address, Number(sourcePort)) }
}

function parseV2(bytes: Buffer): WhoamiProxyHeader {
  if (bytes.length < v2FixedBytes) return { kind: 'incomplete' }
  const versionAndCommand = bytes[12]
  const family = bytes[13]
  const payloadBytes = bytes.readUInt16BE(14)
  const length = v2FixedBytes + payloadBytes
  if (versionAndCommand !== 0x20 && versionAndCommand !== 0x21) return malformed('unknown version')
  if (length > maxProxyHeaderBytes) return malformed('too long')
  if (bytes.length < length) return { kind: 'incomplete' }
  const isLocal = versionAndCommand === 0x20
  if (isLocal || family === 0x00) return { kind: 'present', length, source: null }
  const payload = bytes.subarray(v2FixedBytes, length)
  if (family === 0x11) return fromIpv4(payload, length)
  if (family === 0x21) return fromIpv6(payload, length)
  return malformed('unknown family')
}

function fromIpv4(payload: Buffer, length: number): WhoamiProxyHeader {
  if (payload.length < 12) return malformed('truncated addresses')
  const address = [...payload.subarray(0, 4)].join('.')
  return { kind: 'present', length, source: formatEndpoint(address, payload.readUInt16BE(8)) }
}

function fromIpv6(payload: Buffer, length: number): WhoamiProxyHeader {
  if (payload.length < 36) return malformed('truncated addresses')
  const groups = Array.from({ length: 8 }, (_, at) => payload.readUInt16BE(at * 2).toString(16))
  // The URL parser compresses an IPv6 address to its shortest form.
  const address = new URL(`http://[${groups.join(':')}]`).hostname.slice(1, -1)
  const plain = isMappedIpv4(payload) ? [...payload.subarray(12, 16)].join('.') : address
  return { kind: 'present', length, source: formatEndpoint(plain, payload.readUInt16BE(32)) }
}

function isMappedIpv4(payload: Buffer): boolean {
  return payload.subarray(0, 12).equals(Buffer.from('00000000000000000000ffff', 'hex'))
}

const isIpv6WithoutZone = (text: string): boolean => isIPv6(text) && !text.includes('%')

const isPort = (text: string): boolean => /^(0|[1-9]\d{0,4})$/.test(text) && Number(text) < 65536
