// The first bytes of a connection to a relay's data path port (`src/ingress/detour`):
//
// marker (1 byte) | token (16)

/**
 * The first byte of a detour connection. The first byte of a TLS handshake is 22, so the two cannot
 * be confused.
 */
export const detourMarker = 0xd7
/** The size of a token. Outside a frame or a preface, tokens are in hexadecimal. */
export const detourTokenBytes = 16

/** What a relay has read first from a connection. */
export interface DetourPreface {
  readonly token: string
  /** A copy of the bytes that followed. */
  readonly rest: Uint8Array
}

/** Returns the preface for a token. It must be sent in one write. */
export function encodePreface(token: string): Buffer {
  return Buffer.concat([Buffer.of(detourMarker), Buffer.from(token, 'hex')])
}

/**
 * Decodes the first read of a connection that starts with `detourMarker`.
 *
 * @returns Null if the read does not hold the whole token.
 */
export function decodePreface(bytes: Uint8Array): DetourPreface | null {
  const restAt = 1 + detourTokenBytes
  if (bytes.length < restAt) return null
  const token = Buffer.from(bytes.subarray(1, restAt)).toString('hex')
  return { token, rest: Uint8Array.from(bytes.subarray(restAt)) }
}
