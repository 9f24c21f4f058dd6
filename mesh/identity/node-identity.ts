import * as z from 'zod'
import { X509Certificate } from 'node:crypto'
import { isId, nodeId, type NodeId, type NodeRole } from '../base/ids.ts'
import type { JsonObject } from '../base/json.ts'
import { orNull } from '../base/mesh-error.ts'
import type { Random } from '../base/random.ts'
import { readCertificateParts } from './certificate-parts.ts'
import { toBytes } from './der.ts'
import { caDigest } from './join-token.ts'
import { readChain } from './pem.ts'
import { isIssuedBy } from './verify-peer.ts'
import type { NodeKeys } from './keys.ts'

const maxFormerDigests = 8

/**
 * A node's keys, certificate and trusted roots: everything it needs for mutual TLS. The field names
 * are those of `identity.json`.
 */
export interface NodeIdentity extends NodeKeys {
  readonly nodeId: NodeId
  readonly clusterId: string
  readonly role: NodeRole
  /** The leaf, followed by any intermediate and cross certificates. */
  readonly certificatePem: string
  /** The trusted roots. There are several during a CA rotation. */
  readonly caCertificatesPem: readonly string[]
  /** Digests of formerly trusted roots, newest first. An old join token may still name one. */
  readonly formerDigests?: readonly string[]
}

/** Returns the content of `identity.json`. It holds private keys, so write it with mode 0600. */
export function encodeIdentity(identity: NodeIdentity): JsonObject {
  return {
    version: 1,
    ...identity,
    libp2pPrivateKey: Buffer.from(identity.libp2pPrivateKey).toString('base64'),
  }
}

const id = z.string().refine(isId, 'must be an id of 25 base-36 characters')
const pem = z.string().startsWith('-----BEGIN ')

/** Parses the output of `encodeIdentity`. Unknown keys and damaged certificates are errors. */
export const identityFile: z.ZodType<NodeIdentity> = z
  .strictObject({
    version: z.literal(1),
    nodeId: id.transform((text) => nodeId(text)),
    clusterId: id,
    role: z.enum(['manager', 'worker']),
    peerId: z.string(),
    certificatePem: pem.refine(isCertificate, 'must be a certificate'),
    tlsKeyPem: pem,
    caCertificatesPem: z.array(pem.refine(isCertificate, 'must be a certificate')).min(1),
    formerDigests: z.array(z.string()).max(maxFormerDigests).optional(),
    libp2pPrivateKey: z.base64().transform((text) => Uint8Array.from(Buffer.from(text, 'base64'))),
  })
  .transform(({ version: _version, formerDigests, ...identity }) =>
    formerDigests === undefined ? identity : { ...identity, formerDigests },
  )

/** Replaces the trusted roots, and records the digests of the dropped ones in `formerDigests`. */
export function withTrustedRoots(
  identity: NodeIdentity,
  caCertificatesPem: readonly string[],
): NodeIdentity {
  const dropped = identity.caCertificatesPem.filter((pem) => !caCertificatesPem.includes(pem))
  if (dropped.length === 0) return { ...identity, caCertificatesPem }
  const digests = [...dropped.map(caDigest), ...(identity.formerDigests ?? [])]
  return { ...identity, caCertificatesPem, formerDigests: digests.slice(0, maxFormerDigests) }
}

function isCertificate(text: string): boolean {
  return orNull(() => new X509Certificate(text)) !== null
}

/** Whether the CA `signerPem` issued the node's leaf. */
export const isIssuedWith = ({ certificatePem }: NodeIdentity, signerPem: string): boolean =>
  isIssuedBy(new X509Certificate(certificatePem), new X509Certificate(signerPem))

/**
 * Picks the wall-clock time of the next renewal, at random between 50 % and 80 % of the
 * certificate's lifetime.
 */
export function renewalTimeMs(certificatePem: string, random: Random): number {
  const certificate = new X509Certificate(certificatePem)
  const fromMs = certificate.validFromDate.getTime()
  const lifetimeMs = certificate.validToDate.getTime() - fromMs
  return fromMs + (lifetimeMs * (500 + random.below(301))) / 1000
}

/** A CA's subject and public key as DER. Its root and cross certificates share both. */
export interface Issuer {
  readonly subject: Uint8Array
  readonly publicKey: Uint8Array
}

/** Returns the subject and key of a CA certificate. */
export const issuerOf = (caPem: string): Issuer => describeIssuer(new X509Certificate(caPem))

/** Returns the issuer of the node's leaf, or null if it is in neither the chain nor the roots. */
export function issuerOfNode({ certificatePem, caCertificatesPem }: NodeIdentity): Issuer | null {
  const [leaf, ...chain] = readChain([certificatePem, ...caCertificatesPem].join('')) ?? []
  const issuer = chain.find((each) => leaf !== undefined && isIssuedBy(leaf, each))
  return issuer === undefined ? null : describeIssuer(issuer)
}

const describeIssuer = (ca: X509Certificate): Issuer => ({
  subject: toBytes(readCertificateParts(ca).subject),
  publicKey: ca.publicKey.export({ type: 'spki', format: 'der' }),
})
