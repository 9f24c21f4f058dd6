// The cluster's certificate authority (CA): creates a root, cross-signs its successor, and issues
// node certificates (X.509 v3, RFC 5280).
import {
  createHash,
  createPrivateKey,
  createPublicKey,
  randomBytes,
  X509Certificate,
  type KeyObject,
} from 'node:crypto'
import { isIP } from 'node:net'
import ipaddr from 'ipaddr.js'
import { assert } from '../base/assert.ts'
import { isId, type NodeId, type NodeRole } from '../base/ids.ts'
import { readCertificateParts } from './certificate-parts.ts'
import * as der from './der.ts'
import { generateKeys, newKeyTypes, type GeneratedKeyType } from './key-types.ts'
import { signatureAlgorithmOf, signDer } from './sign-der.ts'
import { certificatePem } from './pem.ts'

const dayMs = 24 * 3600 * 1000
const rootDays = 20 * 365
const leafDays = 90
/** How far `notBefore` is backdated, so that a node with a slow clock accepts a new certificate. */
const backdatedMs = 3600 * 1000

/**
 * Returns when one of our certificates was issued, by the issuer's wall clock. An external CA
 * backdates by a period of its own, so its certificates state the time in a name.
 */
export function issuedAtMs(certificate: X509Certificate): number {
  const stated = /(?:^|, )DNS:(\d{1,12})\.issued\.meshd\.invalid(?:,|$)/.exec(
    certificate.subjectAltName ?? '',
  )
  return stated === null
    ? certificate.validFromDate.getTime() + backdatedMs
    : Number(stated[1]) * 1000
}

/** Returns when the first of these certificates expires, or Infinity if there is none. */
export const earliestExpiryMs = (pems: readonly (string | undefined)[]): number =>
  Math.min(...pems.map((pem) => (pem ? new X509Certificate(pem).validToDate.getTime() : Infinity)))

/** The certificate and private key that sign leaf certificates: a root or an intermediate CA. */
export interface SigningCa {
  readonly caCertificatePem: string
  readonly caKeyPem: string
  /** The validity period of a leaf. The default is 90 days. */
  readonly lifetimeMs?: number | undefined
}

/** The node that a leaf certificate names. The caller must have authorised it. */
export interface LeafSubject {
  readonly node: NodeId
  readonly clusterId: string
  readonly role: NodeRole
  readonly peerId: string
  /** SubjectPublicKeyInfo of the node's TLS key, DER. */
  readonly publicKey: Uint8Array
}

/** Creates a root CA: a key and a self-signed certificate, valid for 20 years. */
export function createRootCa(
  clusterId: string,
  nowMs: number,
  commonName = 'meshd cluster authority',
  keyType: GeneratedKeyType = newKeyTypes.clusterCa,
): SigningCa {
  assert(isId(clusterId), 'a cluster id is 25 base-36 characters')
  const { privateKey, publicKey } = generateKeys(keyType)
  const spki = publicKey.export({ type: 'spki', format: 'der' })
  const caCertificatePem = signCertificate({
    signer: privateKey,
    issuer: nameOf(clusterId, commonName),
    subject: nameOf(clusterId, commonName),
    spki,
    notBeforeMs: nowMs - backdatedMs,
    notAfterMs: nowMs + rootDays * dayMs,
    extensions: [...caExtensions, subjectKeyIdentifier(keyIdentifier(spki))],
  })
  return { caCertificatePem, caKeyPem: pkcs8Pem(privateKey) }
}

/**
 * Cross-signs the next CA's subject and key with the current CA. During a rotation, this lets a
 * node that trusts only the current root verify certificates from the next one.
 *
 * @returns The cross certificate as PEM.
 */
export function crossSign(current: SigningCa, nextPem: string, nowMs: number): string {
  const issuer = new X509Certificate(current.caCertificatePem)
  const next = new X509Certificate(nextPem)
  const parts = readCertificateParts(next)
  const expiries = [issuer, next].map(({ validToDate }) => validToDate.getTime())
  return signCertificate({
    signer: createPrivateKey(current.caKeyPem),
    issuer: readCertificateParts(issuer).subject,
    subject: parts.subject,
    spki: next.publicKey.export({ type: 'spki', format: 'der' }),
    notBeforeMs: nowMs - backdatedMs,
    notAfterMs: Math.min(...expiries),
    extensions: [
      ...caExtensions,
      ...(parts.keyIdentifier === null ? [] : [subjectKeyIdentifier(parts.keyIdentifier)]),
      ...issuerKeyIdentifier(issuer),
    ],
  })
}

/**
 * Issues a node's leaf certificate as PEM. It expires with the CA at the latest.
 *
 * @param sinceMs - The issue time that the certificate states. Pass an earlier one if the node's
 *   role was last confirmed then, because peers compare it with demotions and removals.
 */
export function issueCertificate(
  ca: SigningCa,
  subject: LeafSubject,
  nowMs: number,
  sinceMs: number = nowMs,
): string {
  const { node, clusterId, role, peerId } = subject
  assert(isId(node) && isId(clusterId), 'node and cluster ids are 25 base-36 characters')

  const issuer = new X509Certificate(ca.caCertificatePem)
  const names = [`spiffe://${clusterId}/node/${node}`, `meshd:peer:${peerId}`, `meshd:role:${role}`]
  const uriTag = 6
  const lifetimeMs = ca.lifetimeMs ?? leafDays * dayMs

  return signCertificate({
    signer: createPrivateKey(ca.caKeyPem),
    issuer: readCertificateParts(issuer).subject,
    subject: leafName(subject),
    spki: subject.publicKey,
    notBeforeMs: sinceMs - backdatedMs,
    notAfterMs: Math.min(nowMs + lifetimeMs, issuer.validToDate.getTime()),
    extensions: [
      ...leafExtensions,
      der.nonCriticalExtension(
        der.oids.extendedKeyUsage,
        der.sequence(der.oid(der.oids.serverAuth), der.oid(der.oids.clientAuth)),
      ),
      subjectKeyIdentifier(keyIdentifier(subject.publicKey)),
      ...issuerKeyIdentifier(issuer),
      der.nonCriticalExtension(
        der.oids.subjectAltName,
        der.sequence(...names.map((name) => der.taggedBytes(uriTag, Buffer.from(name)))),
      ),
    ],
  })
}

/** An ordinary TLS client or server, which is not a node. */
export interface TlsSubject {
  readonly clusterId: string
  readonly commonName: string
  /** SubjectPublicKeyInfo, DER. */
  readonly publicKey: Uint8Array
  /** The DNS names and IP addresses of a server. Null for a client. */
  readonly hosts: readonly string[] | null
  readonly notAfterMs: number
}

/** Issues a certificate as PEM that is valid for a client or for a server, never for both. */
export function issueTlsCertificate(ca: SigningCa, subject: TlsSubject, nowMs: number): string {
  const { hosts, publicKey } = subject
  const issuer = new X509Certificate(ca.caCertificatePem)
  const usage = hosts === null ? der.oids.clientAuth : der.oids.serverAuth
  const altNames =
    hosts &&
    der.nonCriticalExtension(der.oids.subjectAltName, der.sequence(...hosts.map(generalName)))

  return signCertificate({
    signer: createPrivateKey(ca.caKeyPem),
    issuer: readCertificateParts(issuer).subject,
    subject: nameOf(subject.clusterId, subject.commonName),
    spki: publicKey,
    notBeforeMs: nowMs - backdatedMs,
    notAfterMs: Math.min(subject.notAfterMs, issuer.validToDate.getTime()),
    extensions: [
      ...leafExtensions,
      der.nonCriticalExtension(der.oids.extendedKeyUsage, der.sequence(der.oid(usage))),
      subjectKeyIdentifier(keyIdentifier(publicKey)),
      ...issuerKeyIdentifier(issuer),
      ...(altNames === null ? [] : [altNames]),
    ],
  })
}

/**
 * Encodes a host as a subject alternative name: an `iPAddress` or a `dNSName` (RFC 5280 §4.2.1.6).
 */
const generalName = (host: string): der.Der =>
  isIP(host) === 0
    ? der.taggedBytes(2, Buffer.from(host))
    : der.taggedBytes(7, Uint8Array.from(ipaddr.parse(host).toByteArray()))

/** A CA as the catalog stores it. */
export interface IssuingCa {
  readonly lifetimeMs?: number | undefined
  readonly signerPem: string
  readonly caKeyPem: string
  /** Intermediate and cross certificates that lead from the signer to the trusted roots. */
  readonly chainPem: readonly string[]
}

/** Like `issueCertificate`, but appends the CA's chain to the leaf. */
export function issueChain(
  { signerPem, caKeyPem, chainPem, lifetimeMs }: IssuingCa,
  subject: LeafSubject,
  nowMs: number,
  sinceMs?: number,
): string {
  const signer = { caCertificatePem: signerPem, caKeyPem, lifetimeMs }
  return [issueCertificate(signer, subject, nowMs, sinceMs), ...chainPem].join('')
}

/** What a self-signed certificate states. */
export interface SelfSignedContent {
  readonly commonName: string
  readonly names: readonly string[]
  /** Further X.509 extensions, in addition to the names and the extended key usage. */
  readonly extensions?: readonly der.Der[]
}

/** Creates a self-signed server certificate for DNS names. */
export function createSelfSigned(
  keyPem: string,
  { commonName, names, extensions = [] }: SelfSignedContent,
  nowMs: number,
  lifetimeMs: number,
): string {
  const subject = der.sequence(attribute(der.oids.commonName, commonName))
  return signCertificate({
    signer: createPrivateKey(keyPem),
    issuer: subject,
    subject,
    spki: createPublicKey(keyPem).export({ type: 'spki', format: 'der' }),
    notBeforeMs: nowMs - backdatedMs,
    notAfterMs: nowMs + lifetimeMs,
    extensions: [
      der.nonCriticalExtension(
        der.oids.extendedKeyUsage,
        der.sequence(der.oid(der.oids.serverAuth)),
      ),
      der.dnsNamesExtension(names),
      ...extensions,
    ],
  })
}

interface CertificateTemplate {
  readonly signer: KeyObject
  readonly issuer: der.Der
  readonly subject: der.Der
  readonly spki: Uint8Array
  readonly notBeforeMs: number
  readonly notAfterMs: number
  readonly extensions: readonly der.Der[]
}

function signCertificate(template: CertificateTemplate): string {
  const version3 = 2
  const body = der.sequence(
    der.tagged(0, smallInteger(version3)),
    der.integer(generateSerial()),
    signatureAlgorithmOf(template.signer),
    template.issuer,
    der.sequence(der.time(template.notBeforeMs), der.time(template.notAfterMs)),
    template.subject,
    der.fromBytes(template.spki),
    der.tagged(3, der.sequence(...template.extensions)),
  )

  return certificatePem(signDer(template.signer, body))
}

/**
 * The extensions of a CA certificate: `CA:TRUE, pathlen:0`, with the key usages `keyCertSign` and
 * `cRLSign`.
 */
const caExtensions: readonly der.Der[] = [
  der.criticalExtension(
    der.oids.basicConstraints,
    der.sequence(der.boolean(true), smallInteger(0)),
  ),
  der.criticalExtension(der.oids.keyUsage, der.bits(Uint8Array.of(0b0000_0110), 1)),
]

/** The extensions of every leaf certificate: `CA:FALSE`, with the key usage `digitalSignature`. */
const leafExtensions: readonly der.Der[] = [
  der.criticalExtension(der.oids.basicConstraints, der.sequence()),
  der.criticalExtension(der.oids.keyUsage, der.bits(Uint8Array.of(0b1000_0000), 7)),
]

const subjectKeyIdentifier = (identifier: Uint8Array): der.Der =>
  der.nonCriticalExtension(der.oids.subjectKeyIdentifier, der.octets(identifier))

/**
 * Returns the authority key identifier extension, or nothing if the issuer has no identifier. The
 * identifier is copied from the issuer's certificate, because an external CA may derive it
 * differently.
 */
function issuerKeyIdentifier(issuer: X509Certificate): der.Der[] {
  const { keyIdentifier: identifier } = readCertificateParts(issuer)
  if (identifier === null) return []
  const value = der.sequence(der.taggedBytes(0, identifier))
  return [der.nonCriticalExtension(der.oids.authorityKeyIdentifier, value)]
}

/**
 * Generates a random serial number. It is positive and has no leading zero byte, so DER always
 * encodes it in 16 bytes.
 */
function generateSerial(): Uint8Array {
  const serial = Uint8Array.from(randomBytes(16))
  serial[0] = ((serial[0] ?? 0) & 0x3f) | 0x40
  return serial
}

function smallInteger(value: number): der.Der {
  return der.integer(Uint8Array.of(value))
}

const keyIdentifier = (spki: Uint8Array): Uint8Array =>
  createHash('sha256').update(spki).digest().subarray(0, 20)

const attribute = (id: string, text: string): der.Der =>
  der.set(der.sequence(der.oid(id), der.utf8(text)))

const nameOf = (clusterId: string, commonName: string): der.Der =>
  der.sequence(
    attribute(der.oids.organization, clusterId),
    attribute(der.oids.commonName, commonName),
  )

const leafName = (subject: LeafSubject): der.Der =>
  der.sequence(
    attribute(der.oids.organization, subject.clusterId),
    attribute(der.oids.organizationalUnit, subject.role),
    attribute(der.oids.commonName, subject.node),
  )

const pkcs8Pem = (key: KeyObject): string => key.export({ type: 'pkcs8', format: 'pem' })
