import { createHash, randomInt, timingSafeEqual, X509Certificate } from 'node:crypto'
import { assert } from '../base/assert.ts'

const digestLength = 50
const secretLength = 25

/**
 * The parts of a join token, in Swarm's format `SWMTKN-1-<CA digest>-<secret>`. The digest
 * authenticates the cluster to a joining node, and the secret authorises the join.
 */
export interface JoinToken {
  /** The digest of the root CA's certificate, in 50 base-36 characters. It pins the root CA. */
  readonly caDigest: string
  /** The secret that authorises a join, in 25 base-36 characters. Each role has its own secret. */
  readonly secret: string
}

/** Formats a token as `SWMTKN-1-<CA digest>-<secret>`. The inverse of `parseJoinToken`. */
export function formatJoinToken(token: JoinToken): string {
  return `SWMTKN-1-${token.caDigest}-${token.secret}`
}

/** Parses a token. For a truncated or mistyped one, it returns which part is wrong. */
export function parseJoinToken(text: string): JoinToken | { readonly refused: string } {
  const parts = text.trim().split('-')
  const [prefix, version, digest, secret] = parts
  if (prefix !== 'SWMTKN') return { refused: 'a join token starts with SWMTKN-1-' }
  if (version !== '1') return { refused: `token version ${version ?? ''} is not known, only 1` }
  if (parts.length !== 4 || digest === undefined || secret === undefined) {
    return { refused: 'a join token has four parts, separated by "-"' }
  }
  if (!isBase36(digest, digestLength)) {
    return { refused: `the third part must have ${digestLength} characters 0-9, a-z` }
  }
  if (!isBase36(secret, secretLength)) {
    return { refused: `the fourth part must have ${secretLength} characters 0-9, a-z` }
  }
  return { caDigest: digest, secret }
}

/** Returns the SHA-256 of a CA certificate's DER in base 36, as a token carries it. */
export function caDigest(caCertificatePem: string): string {
  const { raw } = new X509Certificate(caCertificatePem)
  const hex = createHash('sha256').update(raw).digest('hex')
  const digest = BigInt(`0x${hex}`).toString(36).padStart(digestLength, '0')
  assert(digest.length === digestLength, '256 bits fit 50 base-36 characters')
  return digest
}

/** Generates the secret part of a token, with about 129 bits of entropy. */
export function generateJoinSecret(): string {
  let secret = ''
  for (let at = 0; at < secretLength; at++) secret += randomInt(36).toString(36)
  return secret
}

/**
 * Whether two secrets are equal, compared in constant time. Hashing first also hides the lengths.
 */
export function isSameSecret(one: string, other: string): boolean {
  return timingSafeEqual(sha256(one), sha256(other))
}

const sha256 = (text: string): Buffer => createHash('sha256').update(text).digest()

const isBase36 = (text: string, length: number): boolean =>
  text.length === length && /^[0-9a-z]+$/.test(text)
