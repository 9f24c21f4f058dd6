import { createHash, X509Certificate } from 'node:crypto'
import { orNull } from '../base/mesh-error.ts'

// Encodings of certificates and public keys: PEM (RFC 7468) and key digests. The ingress process
// loads this file, so it must not import libp2p, as `keys.ts` does.

const certificateBlock = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g

/** Returns each certificate in `text` as its own PEM string, in order. */
export const splitCertificates = (text: string): string[] =>
  (text.match(certificateBlock) ?? []).map((each) => `${each}\n`)

/** Parses all certificates in `text`. Returns null if one is malformed. */
export const readChain = (text: string): readonly X509Certificate[] | null =>
  orNull(() => splitCertificates(text).map((each) => new X509Certificate(each)))

/**
 * Returns the validity period of the first certificate in `pem`.
 *
 * @throws Error if it is malformed.
 */
export function validityOf(pem: string): { notBeforeMs: number; notAfterMs: number } {
  const { validFromDate, validToDate } = new X509Certificate(pem)
  return { notBeforeMs: validFromDate.getTime(), notAfterMs: validToDate.getTime() }
}

/** Wraps a DER certificate as PEM. */
export function certificatePem(bytes: Uint8Array): string {
  const lines =
    Buffer.from(bytes)
      .toString('base64')
      .match(/.{1,64}/g) ?? []
  return `-----BEGIN CERTIFICATE-----\n${lines.join('\n')}\n-----END CERTIFICATE-----\n`
}

/**
 * Returns the hexadecimal SHA-256 of a SubjectPublicKeyInfo (DER). It identifies a key across
 * renewals.
 */
export const keyDigest = (publicKey: Uint8Array): string =>
  createHash('sha256').update(publicKey).digest('hex')
