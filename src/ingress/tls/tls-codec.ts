import { constants, X509Certificate } from 'node:crypto'
import { orNull } from '#mesh/base/mesh-error.ts'
import { getCACertificates } from 'node:tls'
import type { NegotiatedTls } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { TlsPolicy, TlsServerOptions } from '#platform/kernel/tls/edge-contexts.ts'

/**
 * The algorithms of the edge: forward secrecy and AEAD only. They are always set, because the
 * machine's `openssl.cnf` would apply otherwise.
 */
export const edgeTlsPolicy: TlsPolicy = {
  tls13Ciphers: 'TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256',
  tls12Ciphers: 'ECDHE+AES128+AESGCM:ECDHE+AES256+AESGCM:ECDHE+CHACHA20',
  groups: 'X25519MLKEM768:X25519:P-256:P-384:P-521',
  // OpenSSL's default list, without DSA and SHA-224.
  signatureAlgorithms: [
    'mldsa65:mldsa87:mldsa44',
    'ecdsa_secp256r1_sha256:ecdsa_secp384r1_sha384:ecdsa_secp521r1_sha512',
    'ed25519:ed448',
    'ecdsa_brainpoolP256r1tls13_sha256:ecdsa_brainpoolP384r1tls13_sha384:ecdsa_brainpoolP512r1tls13_sha512',
    'rsa_pss_pss_sha256:rsa_pss_pss_sha384:rsa_pss_pss_sha512',
    'rsa_pss_rsae_sha256:rsa_pss_rsae_sha384:rsa_pss_rsae_sha512',
    'rsa_pkcs1_sha256:rsa_pkcs1_sha384:rsa_pkcs1_sha512',
  ].join(':'),
  options:
    constants.SSL_OP_CIPHER_SERVER_PREFERENCE |
    constants.SSL_OP_PRIORITIZE_CHACHA |
    constants.SSL_OP_NO_RENEGOTIATION |
    constants.SSL_OP_NO_COMPRESSION,
}

/** The cryptography of one TLS connection, without I/O. A method takes ownership of its slab, and emits all its output before it returns. */
export interface TlsCodec {
  /** After a failed handshake: the peer's certificate in DER, if it did not pass the verification. */
  readonly refusedCertificate: Uint8Array | undefined
  /** The protocol that ALPN selected. */
  readonly protocol: string | null
  /**
   * Returns the negotiated version and cipher, and the client's certificates. Call this on a
   * server's codec, at the end of the handshake.
   */
  describe(): NegotiatedTls
  /** Makes a client send its ClientHello. */
  start(): void
  decrypt(slab: Slab, offset: number, length: number): void
  encrypt(slab: Slab, offset: number, length: number): void
  /** Sends a close_notify alert as the last record. */
  closeNotify(): void
  /** Frees the connection's TLS state. No event follows. */
  free(): void
}

/** Receives the output of a `TlsCodec`. It owns the slabs. */
export interface TlsCodecEvents {
  onCiphertext(slab: Slab, offset: number, length: number): void
  /** Receives decrypted data. The receiver must only queue the slice, until `onProgress`. */
  onPlaintext(slab: Slab, offset: number, length: number): void
  /** The state has changed, and the codec may be called again. */
  onProgress(state: TlsCodecState): void
}

/** What a codec has seen so far. */
export interface TlsCodecState {
  readonly isEstablished: boolean
  readonly hasCloseNotify: boolean
  /** Why the connection is broken, or null. */
  readonly error: string | null
}

/** Creates the codec of one connection. */
export type TlsCodecFactory = (events: TlsCodecEvents) => TlsCodec

/** Accepts connections with one certificate. */
export interface TlsAcceptor {
  /**
   * Creates the server's codec for one connection.
   *
   * @param serverName - The client's SNI, or empty. A session resumes only under the same name.
   * @param protocol - What ALPN selects. The client must have offered it.
   */
  accept(serverName: string, protocol: string | null, events: TlsCodecEvents): TlsCodec
  /** Frees the TLS context. Open connections are not affected. */
  free(): void
}

/** Opens connections with one set of trusted certificates. */
export interface TlsInitiator {
  /**
   * Creates the client's codec for a new connection.
   *
   * @param serverName - Sent as SNI unless it is an address. The certificate must match it.
   */
  connect(serverName: string, protocols: readonly string[], events: TlsCodecEvents): TlsCodec
  /** Frees the TLS context. Open connections are not affected. */
  free(): void
}

/** Creates the TLS contexts of the edge. */
export interface TlsProvider {
  /**
   * Creates the server context for one certificate.
   *
   * @throws Error if the certificate or the key is invalid, or if they do not match.
   */
  createAcceptor(options: TlsServerOptions): TlsAcceptor
  /**
   * Creates a client context.
   *
   * @param caPem - The trusted certificates. If null, the server is not verified.
   */
  createInitiator(caPem: string | null): TlsInitiator
}

let defaultCaPem: string | undefined

/** Returns the public root certificates that Node trusts. */
export const publicCaPem = (): string => (defaultCaPem ??= getCACertificates().join('\n'))

/** Returns the subject of a certificate in DER as in RFC 4514, which has the attributes in reverse order. */
export function subjectOf(certificate: Uint8Array | undefined): string {
  const subject = certificate && orNull(() => new X509Certificate(certificate).subject)
  return (subject ?? '').split('\n').toReversed().join(',')
}
