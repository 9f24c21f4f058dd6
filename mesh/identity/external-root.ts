import { createPrivateKey, X509Certificate, type KeyObject } from 'node:crypto'
import { orNull } from '../base/mesh-error.ts'
import { maxCertificateBytes } from '../wire/certificate-limits.ts'
import type { SigningCa } from './certificate-authority.ts'
import { readCertificateParts, type CertificateParts } from './certificate-parts.ts'
import { acceptedKeyTypes, hasKeyType } from './key-types.ts'
import { readChain, splitCertificates } from './pem.ts'
import { isIssuedBy } from './verify-peer.ts'

/**
 * A CA that an operator supplied for a rotation. The signer is the root itself or an intermediate
 * under it.
 */
export interface ExternalRoot {
  readonly signer: SigningCa
  readonly rootPem: string
}

/** Why an external CA was rejected, as text for the operator. */
export interface ExternalRootError {
  readonly refused: string
}

const maxTextLength = 64 * 1024
/**
 * Least time for which an external CA must still be valid. A leaf expires with its CA, so a CA with
 * less time left could issue no useful certificate.
 */
const minRemainingMs = 24 * 3600 * 1000
const minRsaBits = 2048
const signatureAlgorithms: Readonly<Record<string, string>> = {
  '1.2.840.10045.4.3.2': 'ECDSA with SHA-256',
  '1.2.840.10045.4.3.3': 'ECDSA with SHA-384',
  '1.2.840.10045.4.3.4': 'ECDSA with SHA-512',
  '1.2.840.113549.1.1.11': 'RSA with SHA-256',
  '1.2.840.113549.1.1.12': 'RSA with SHA-384',
  '1.2.840.113549.1.1.13': 'RSA with SHA-512',
  '2.16.840.1.101.3.4.3.18': 'ML-DSA-65',
}

/**
 * Parses and validates an external CA. The error text never contains key material.
 *
 * @param input - `certificatesPem` holds the signing certificate, followed by the root if that is
 *   another certificate. `keyPem` is the private key of the first, or empty if only an
 *   external CA has it.
 */
export function parseExternalRoot(
  input: { readonly certificatesPem: string; readonly keyPem: string },
  nowMs: number,
): ExternalRoot | ExternalRootError {
  if (input.certificatesPem.length > maxTextLength || input.keyPem.length > maxTextLength) {
    return { refused: 'the certificate or the key is too long' }
  }
  const chain = readSignerAndRoot(input.certificatesPem)
  if ('refused' in chain) return chain
  const key = input.keyPem === '' ? undefined : orNull(() => createPrivateKey(input.keyPem))
  if (key === null) return { refused: 'the key cannot be read; it must be PEM and not encrypted' }

  for (const certificate of chain.certificates) {
    const problem = checkCaCertificate(certificate, nowMs)
    if (problem !== null) return { refused: `${nameOf(certificate)} ${problem}` }
  }
  const { signer, root } = chain
  if (key !== undefined && !signer.checkPrivateKey(key)) {
    return { refused: `the key does not match the first certificate, ${nameOf(signer)}` }
  }
  const chainProblem = checkChain(signer, root)
  if (chainProblem !== null) return { refused: chainProblem }

  const caKeyPem = key?.export({ type: 'pkcs8', format: 'pem' }) ?? ''
  return { signer: { caCertificatePem: signer.toString(), caKeyPem }, rootPem: root.toString() }
}

interface Chain {
  readonly certificates: readonly X509Certificate[]
  readonly signer: X509Certificate
  readonly root: X509Certificate
}

function readSignerAndRoot(text: string): Chain | ExternalRootError {
  const texts = splitCertificates(text)
  if (texts.length > 2) {
    return {
      refused: `${texts.length} certificates are too many; expected the signing certificate and its root`,
    }
  }
  const certificates = readChain(text)
  if (certificates === null) return { refused: 'a certificate cannot be read' }
  const [signer, root = signer] = certificates
  if (signer === undefined || root === undefined) return { refused: 'there is no certificate' }
  return { certificates, signer, root }
}

/** Returns why the certificate cannot act as a CA, as a phrase to follow its name, or null. */
function checkCaCertificate(certificate: X509Certificate, nowMs: number): string | null {
  if (!certificate.subject) return 'has no name'
  if (certificate.raw.length > maxCertificateBytes) {
    return `is larger than ${maxCertificateBytes} bytes`
  }
  if (!certificate.ca || tryReadParts(certificate) === null) {
    return 'is not a certificate authority (basicConstraints CA:TRUE, keyUsage keyCertSign)'
  }
  if (nowMs < certificate.validFromDate.getTime()) {
    return `is not valid before ${certificate.validFrom}`
  }
  if (nowMs + minRemainingMs > certificate.validToDate.getTime()) {
    return `expires or expired on ${certificate.validTo}; it must be valid for at least one more day`
  }
  const { signatureAlgorithmOid, signatureAlgorithm } = certificate
  if (signatureAlgorithms[signatureAlgorithmOid] === undefined) {
    return `is signed with ${signatureAlgorithm}; use one of ${Object.values(signatureAlgorithms).join(', ')}`
  }
  return checkKeyType(certificate.publicKey)
}

function checkKeyType(key: KeyObject): string | null {
  const isLongEnough = (key.asymmetricKeyDetails?.modulusLength ?? minRsaBits) >= minRsaBits
  if (hasKeyType(key, acceptedKeyTypes.clusterCa) && isLongEnough) return null
  return `has an unsupported key; use RSA (at least ${minRsaBits} bits), EC (P-256, P-384, P-521) or ML-DSA-65`
}

/** Returns why `root` is not self-signed or cannot be the issuer of `signer`, or null. */
function checkChain(signer: X509Certificate, root: X509Certificate): string | null {
  if (!isIssuedBy(root, root)) {
    return `${nameOf(root)} is not a root (self-signed); add the root after it`
  }
  if (signer === root) return null
  if (!isIssuedBy(signer, root)) return `${nameOf(signer)} was not issued by ${nameOf(root)}`
  if (tryReadParts(root)?.pathLength === 0) {
    return `${nameOf(root)} allows no intermediate CA (its path length is 0)`
  }
  return null
}

function tryReadParts(certificate: X509Certificate): CertificateParts | null {
  return orNull(() => readCertificateParts(certificate))
}

const nameOf = ({ subject }: X509Certificate): string =>
  (subject || 'a certificate').replaceAll('\n', ', ')
