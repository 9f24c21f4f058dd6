import { ascii, foldedNameByte } from './char-classes.ts'

/**
 * Codes for the header fields that the proxy interprets. All others are forwarded unchanged. The
 * field names are derived from the keys: `xRealIp` stands for `x-real-ip`.
 */
export const field = {
  other: 0,
  host: 1,
  connection: 2,
  contentLength: 3,
  transferEncoding: 4,
  upgrade: 5,
  expect: 6,
  te: 7,
  trailer: 8,
  keepAlive: 9,
  proxyConnection: 10,
  proxyAuthenticate: 11,
  proxyAuthorization: 12,
  proxyAuthenticationInfo: 13,
  http2Settings: 14,
  /**
   * The `Proxy` field, which is never forwarded: a CGI program would see it as `HTTP_PROXY`
   * ("httpoxy", CVE-2016-5385).
   */
  proxy: 15,
  forwarded: 16,
  xForwardedFor: 17,
  xForwardedProto: 18,
  xForwardedHost: 19,
  xForwardedPort: 20,
  xForwardedServer: 21,
  xForwardedPrefix: 22,
  xRealIp: 23,
  xRequestId: 24,
  via: 25,
  maxForwards: 26,
  xOriginalForwardedFor: 27,
  /** Any other `X-Forwarded-…`. */
  xForwardedOther: 28,
  /** The name of the calling service. Only the ingress sets it. */
  meshCaller: 29,
} as const

/** Set in a code if the name has other punctuation for `-`. Some servers treat such a name as the real one. */
const confusableFlag = 0x80
const hyphen = 0x2d
/**
 * The fields that carry a client's certificate. They are listed so that not even a trusted proxy
 * passes on an imitation of them.
 */
const certificateNames = ['x-forwarded-tls-client-cert', 'x-forwarded-tls-client-cert-info']

const knownHeaders = Object.entries(field)
  .filter(([, code]) => code !== field.other && code !== field.xForwardedOther)
  .map(([key, code]): { code: number; name: Uint8Array } => ({
    code,
    name: ascii(key.replaceAll(/[A-Z]/g, '-$&').toLowerCase()),
  }))
  .concat(certificateNames.map((name) => ({ code: field.xForwardedOther, name: ascii(name) })))
const maxNameLength = Math.max(...knownHeaders.map(({ name }) => name.length))
const knownByLength = Array.from({ length: maxNameLength + 1 }, (_, length) =>
  knownHeaders.filter(({ name }) => name.length === length),
)
const forwardedPrefix = ascii('x-forwarded-')

/** Returns the code of the field name between `from` and `to`, possibly with `confusableFlag`. */
export function fieldCode(bytes: Uint8Array, from: number, to: number): number {
  for (const { code, name } of knownByLength[to - from] ?? []) {
    const match = matchFolded(bytes, from, name)
    if (match !== null) return code | match
  }
  const isForwarded = to - from > forwardedPrefix.length
  const match = isForwarded ? matchFolded(bytes, from, forwardedPrefix) : null
  return match === null ? field.other : field.xForwardedOther | match
}

/** Returns 0 or `confusableFlag` if the bytes match `name`, and null otherwise. */
function matchFolded(bytes: Uint8Array, from: number, name: Uint8Array): number | null {
  let flag = 0
  // Compare from the end, because names of equal length often share a prefix.
  for (let at = name.length - 1; at >= 0; at--) {
    const byte = bytes[from + at] ?? 0
    if (foldedNameByte[byte] !== name[at]) return null
    if (name[at] === hyphen && byte !== hyphen) flag = confusableFlag
  }
  return flag
}
