// Finds out for whom a request to a private entry point was made. A tunnel on the node connects from a
// private address, and only its header fields show that it brings the internet's requests.
import { ascii, latin1 } from '../http/message/char-classes.ts'
import { forwardedAddressOf, type DownstreamPeer } from '../http/message/forwarding.ts'
import { field } from '../http/message/known-headers.ts'
import { indexOfField, type HeaderFields } from '../http/message/message.ts'

const forwardingCodes: ReadonlySet<number> = new Set([
  field.forwarded,
  field.via,
  field.xForwardedFor,
  field.xForwardedHost,
  field.xForwardedOther,
  field.xForwardedPort,
  field.xForwardedPrefix,
  field.xForwardedProto,
  field.xForwardedServer,
  field.xOriginalForwardedFor,
  field.xRealIp,
])
const vendorNames = ['cf-connecting-ip', 'true-client-ip'].map(ascii)

/** Whether a request has a header field that only a proxy adds. */
export function isForwarded(fields: HeaderFields): boolean {
  for (let index = 0; index < fields.fieldCount; index++) {
    if (forwardingCodes.has(fields.code(index))) return true
  }
  return vendorNames.some((name) => indexOfField(fields, name) >= 0)
}

/**
 * Returns the first hop of X-Forwarded-For, which need not be an address. Null without that field, and
 * unless every later hop is a trusted proxy: any other may be a tunnel, whatever its own address.
 */
export function firstHopOf(fields: HeaderFields, peer: DownstreamPeer): string | null {
  if (!peer.isTrusted) return null
  const hops: string[] = []
  for (let index = 0; index < fields.fieldCount; index++) {
    if (fields.code(index) !== field.xForwardedFor) continue
    const value = latin1(fields.bytes, fields.valueFrom(index), fields.valueTo(index))
    hops.push(...value.split(',').map(forwardedAddressOf))
  }

  const [first = null, ...proxies] = hops
  return proxies.every((hop) => peer.trustedProxies.has(hop)) ? first : null
}
