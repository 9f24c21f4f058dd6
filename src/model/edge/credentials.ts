/**
 * What the edge needs for TLS and for ACME challenges. It holds private keys, so it reaches the
 * ingress as a message of its own, and is never part of the route table, which is saved in clear.
 */
export interface EdgeCredentials {
  /**
   * The certificates to choose from by server name. An exact name wins over a wildcard. Among
   * equals, the first is used.
   */
  readonly certificates: readonly EdgeCertificate[]
  /**
   * The certificate for any other name, and for clients that send none. It is self-signed, unless
   * the operator has added a default.
   */
  readonly defaultCertificate: KeyPairPem
  /** Session ticket keys of 80 bytes in base64, the same on all nodes. The first one encrypts. */
  readonly ticketKeys: readonly string[]
  /** Pending HTTP-01 challenges (RFC 8555 §8.3). */
  readonly httpChallenges: readonly { readonly token: string; readonly keyAuthorization: string }[]
  /** The certificates for pending TLS-ALPN-01 challenges (RFC 8737). */
  readonly alpnChallenges: readonly EdgeCertificate[]
}

/** A certificate chain, leaf first, with the leaf's private key. */
export interface KeyPairPem {
  readonly chainPem: string
  readonly keyPem: string
}

/** A key pair and the names that it serves, in lower case. A name may start with `*.`. */
export interface EdgeCertificate extends KeyPairPem {
  readonly names: readonly string[]
}
