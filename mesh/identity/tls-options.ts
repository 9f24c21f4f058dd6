// `node:tls` settings for mutual TLS 1.3 between cluster members.
import { constants, type X509Certificate } from 'node:crypto'
import {
  createSecureContext,
  type ConnectionOptions,
  type SecureContext,
  type SecureContextOptions,
  type TlsOptions,
  type TLSSocket,
} from 'node:tls'
import { memberSignatureAlgorithms } from './key-types.ts'
import type { NodeIdentity } from './node-identity.ts'
import { verifyPeer, type PeerIdentity, type PeerRefused, type PeerTrust } from './verify-peer.ts'

/**
 * The algorithms between members. All are named, because otherwise OpenSSL's defaults and the
 * machine's `openssl.cnf` decide.
 */
export const memberAlgorithms = {
  /** The cipher suites of RFC 8446 §9.1, fastest first. OpenSSL's default prefers AES-256. */
  ciphers: 'TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256',
  /** The only key exchange. Both ends are meshd, so they need no classical one to fall back on. */
  ecdhCurve: 'X25519MLKEM768',
  sigalgs: memberSignatureAlgorithms,
} as const

/**
 * Returns the TLS options that client and server share. Both must call `authenticatePeer` before
 * they use the connection.
 */
const memberOptions = (identity: NodeIdentity): SecureContextOptions => ({
  cert: certificateChain(identity),
  key: identity.tlsKeyPem,
  ca: [...identity.caCertificatesPem],
  minVersion: 'TLSv1.3',
  ...memberAlgorithms,
  secureOptions: constants.SSL_OP_NO_TICKET,
})

const contexts = new WeakMap<NodeIdentity, SecureContext>()

/**
 * Returns the identity's `SecureContext`. It is cached, because parsing keys and certificates costs
 * more than the rest of a handshake.
 */
export function memberContext(identity: NodeIdentity): SecureContext {
  const context = contexts.get(identity) ?? createSecureContext(memberOptions(identity))
  contexts.set(identity, context)
  return context
}

/**
 * Returns the leaf, its chain and the roots. A joining node needs the root to check its token's
 * digest.
 */
const certificateChain = (identity: NodeIdentity): string =>
  [identity.certificatePem, ...identity.caCertificatesPem].join('')

/** What differs between the cluster's TLS ports. */
export interface MemberTlsOptions {
  readonly alpn: readonly string[]
}

/**
 * Options for `tls.createServer` or a server-side `TLSSocket` that accepts only members. Session
 * tickets are off, because a resumed session would skip certificate verification.
 */
export function serverTlsOptions(identity: NodeIdentity, options: MemberTlsOptions): TlsOptions {
  return {
    ...memberOptions(identity),
    ALPNProtocols: [...options.alpn],
    requestCert: true,
    rejectUnauthorized: true,
    handshakeTimeout: 5000,
  }
}

/** Options for `tls.connect` to a member. `authenticatePeer` replaces the host name check. */
export function clientTlsOptions(
  identity: NodeIdentity,
  options: MemberTlsOptions,
): ConnectionOptions {
  return {
    secureContext: memberContext(identity),
    ALPNProtocols: [...options.alpn],
    rejectUnauthorized: true,
    checkServerIdentity: () => undefined,
  }
}

/** Returns OpenSSL's reason for a failed handshake, without its source file and line. */
export const handshakeErrorReason = (error: Error): string =>
  'reason' in error && typeof error.reason === 'string' ? error.reason : error.message

/** Returns what `verifyPeer` checks a certificate against, for this identity at `nowMs`. */
export function trustOf(identity: Omit<PeerTrust, 'nowMs'>, nowMs: number): PeerTrust {
  return { caCertificatesPem: identity.caCertificatesPem, clusterId: identity.clusterId, nowMs }
}

/**
 * Runs `verifyPeer` on the socket's peer. Call it after `secure`, `secureConnect` or
 * `secureConnection`.
 */
export function authenticatePeer(socket: TLSSocket, trust: PeerTrust): PeerIdentity | PeerRefused {
  const [certificate, ...chain] = peerCertificates(socket)
  return verifyPeer(certificate?.raw, trust, chain)
}

/**
 * Most certificates that are read from a peer's chain. It is more than any node sends, and bounds
 * the work that a peer can cause.
 */
const maxPeerCertificates = 16

/** Returns the unverified certificates that the peer sent, leaf first. */
export function peerCertificates(socket: TLSSocket): readonly X509Certificate[] {
  const chain: X509Certificate[] = []
  let next = socket.getPeerX509Certificate()
  while (next !== undefined && chain.length < maxPeerCertificates) {
    chain.push(next)
    next = next.issuerCertificate
  }
  return chain
}
