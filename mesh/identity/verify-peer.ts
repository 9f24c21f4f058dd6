import { X509Certificate } from 'node:crypto'
import { isId, nodeId, type NodeId, type NodeRole } from '../base/ids.ts'
import { orNull } from '../base/mesh-error.ts'
import { maxCertificateBytes, maxChainLength } from '../wire/certificate-limits.ts'
import { issuedAtMs } from './certificate-authority.ts'
import { keyDigest } from './pem.ts'

/** What a verified certificate states about a peer. It authenticates; the catalog authorises. */
export interface PeerIdentity {
  readonly nodeId: NodeId
  readonly clusterId: string
  readonly role: NodeRole
  /** The libp2p peer id, which embeds the node's Ed25519 public key. */
  readonly peerId: string
  /** The certificate's serial number, in lower-case hexadecimal. */
  readonly serial: string
  /** SHA-256 of the SubjectPublicKeyInfo, hexadecimal. */
  readonly keyDigest: string
  /** When the certificate was issued, by the issuer's clock, with a resolution of one second. */
  readonly issuedAtMs: number
  readonly notAfterMs: number
}

/** What a peer's certificate is verified against. */
export interface PeerTrust {
  /** The trusted roots. There are several during a CA rotation. */
  readonly caCertificatesPem: readonly string[]
  readonly clusterId: string
  readonly nowMs: number
}

/** Why a peer's certificate was rejected. */
export interface PeerRefused {
  readonly refused: string
}

const peerIdPattern = /^[A-Za-z0-9]{40,70}$/

/**
 * Verifies a peer's certificate and returns the identity that it names.
 *
 * Both ends of every connection call this instead of relying on `node:tls`. A bare server-side
 * `TLSSocket` accepts certificates of a foreign CA, and a resumed session skips
 * `checkServerIdentity`.
 *
 * @param chain - The intermediate and cross certificates that the peer sent. They are not
 *   trusted.
 */
export function verifyPeer(
  rawDer: Uint8Array | undefined,
  trust: PeerTrust,
  chain: readonly X509Certificate[] = [],
): PeerIdentity | PeerRefused {
  if (rawDer === undefined || rawDer.length === 0) return { refused: 'no certificate' }
  if (rawDer.length > maxCertificateBytes) return { refused: 'the certificate is too large' }
  const certificate = orNull(() => new X509Certificate(rawDer))
  if (certificate === null) return { refused: 'the certificate cannot be read' }
  if (!isTrusted(certificate, trust, chain)) {
    return { refused: 'not issued by the CA of this cluster' }
  }
  if (certificate.ca) return { refused: 'a CA certificate cannot identify a node' }
  const dates = checkDates(certificate, trust.nowMs)
  return dates ?? readIdentity(certificate, trust.clusterId)
}

/**
 * Whether a path leads from the certificate to a trusted root. Each certificate of the chain is
 * used at most once, so the search ends. Path length constraints are ignored, because a
 * cross-signed successor is not a subordinate CA.
 */
function isTrusted(
  certificate: X509Certificate,
  { caCertificatesPem, nowMs }: PeerTrust,
  chain: readonly X509Certificate[],
): boolean {
  const roots = caCertificatesPem.map((pem) => new X509Certificate(pem))
  let unused = chain.slice(0, maxChainLength).filter((each) => isUsableCa(each, nowMs))
  let reached = [certificate]
  while (reached.length > 0) {
    const frontier = reached
    if (roots.some((root) => frontier.some((each) => isIssuedBy(each, root)))) {
      return true
    }
    reached = unused.filter((issuer) => frontier.some((each) => isIssuedBy(each, issuer)))
    unused = unused.filter((each) => !reached.includes(each))
  }
  return false
}

function isUsableCa(certificate: X509Certificate, nowMs: number): boolean {
  const isSmall = certificate.raw.length <= maxCertificateBytes
  return isSmall && certificate.ca && checkDates(certificate, nowMs) === null
}

/**
 * Whether `ca` issued the certificate. Checks names, key identifiers and the signature, but not the
 * validity period.
 */
export function isIssuedBy(certificate: X509Certificate, ca: X509Certificate): boolean {
  return certificate.checkIssued(ca) && certificate.verify(ca.publicKey)
}

function checkDates(certificate: X509Certificate, nowMs: number): PeerRefused | null {
  if (nowMs < certificate.validFromDate.getTime()) {
    return { refused: `the certificate is not valid before ${certificate.validFrom}` }
  }
  if (nowMs > certificate.validToDate.getTime()) {
    return { refused: `the certificate expired on ${certificate.validTo}` }
  }
  return null
}

function readIdentity(certificate: X509Certificate, clusterId: string): PeerIdentity | PeerRefused {
  const names = readNames(certificate.subjectAltName ?? '')
  if (names === null) return { refused: 'the certificate does not name exactly one node' }
  if (names.cluster !== clusterId) return { refused: 'the certificate belongs to another cluster' }
  return {
    nodeId: nodeId(names.node),
    clusterId,
    role: names.role,
    peerId: names.peer,
    serial: certificate.serialNumber.toLowerCase(),
    keyDigest: keyDigest(certificate.publicKey.export({ type: 'spki', format: 'der' })),
    issuedAtMs: issuedAtMs(certificate),
    notAfterMs: certificate.validToDate.getTime(),
  }
}

/** Returns the cluster id in the certificate without verifying it, or null if there is none. */
export const claimedClusterId = (certificate: X509Certificate): string | null =>
  readNames(certificate.subjectAltName ?? '')?.cluster ?? null

interface AltNames {
  readonly cluster: string
  readonly node: string
  readonly peer: string
  readonly role: NodeRole
}

/**
 * Parses a node's identity from a certificate's alternative names. Returns null unless they have
 * exactly one node, one peer id and one role.
 */
function readNames(subjectAltName: string): AltNames | null {
  // Node quotes a name that contains a separator. None of our names does.
  if (subjectAltName.includes('"')) return null
  const entries = subjectAltName.split(', ').map(asUriName)
  const [, cluster, node] = onlyMatch(entries, /^URI:spiffe:\/\/([^/]*)\/node\/([^/]*)$/) ?? []
  const [, peer] = onlyMatch(entries, /^URI:meshd:peer:(.*)$/) ?? []
  const [, role] = onlyMatch(entries, /^URI:meshd:role:(.*)$/) ?? []
  const spiffeNames = entries.filter((entry) => entry.startsWith('URI:spiffe:'))
  if (spiffeNames.length !== 1 || cluster === undefined || node === undefined) return null
  if (!isId(cluster) || !isId(node)) return null
  if (peer === undefined || !peerIdPattern.test(peer)) return null
  if (role !== 'manager' && role !== 'worker') return null
  return { cluster, node, peer, role }
}

/**
 * Translates a DNS name of `external-ca.ts` into the URI name that it stands for, and leaves other
 * names unchanged. cfssl 1.2 can put only DNS names into a certificate.
 */
const asUriName = (entry: string): string =>
  entry
    .replace(/^DNS:(\w+)\.(\w+)\.node\.meshd\.invalid$/, 'URI:spiffe://$2/node/$1')
    .replace(/^DNS:(\w+)\.(peer|role)\.meshd\.invalid$/, 'URI:meshd:$2:$1')

function onlyMatch(entries: readonly string[], pattern: RegExp): RegExpExecArray | null {
  const matches = entries.map((entry) => pattern.exec(entry)).filter((match) => match !== null)
  return matches.length === 1 ? (matches[0] ?? null) : null
}
