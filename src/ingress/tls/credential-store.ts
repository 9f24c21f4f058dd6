import type { EdgeCertificate, EdgeCredentials, KeyPairPem } from '../../edge/credentials.ts'

/** A worker's copy of the edge's credentials, indexed by server name and by challenge token. */
export class CredentialStore {
  #credentials: EdgeCredentials | null = null
  #certificates: ReadonlyMap<string, EdgeCertificate> = new Map()
  #alpnChallenges: ReadonlyMap<string, EdgeCertificate> = new Map()
  #httpChallenges: ReadonlyMap<string, string> = new Map()

  replace(credentials: EdgeCredentials | null): void {
    this.#credentials = credentials
    this.#certificates = indexByName(credentials?.certificates ?? [])
    this.#alpnChallenges = indexByName(credentials?.alpnChallenges ?? [])
    this.#httpChallenges = new Map(
      credentials?.httpChallenges.map(({ token, keyAuthorization }) => [token, keyAuthorization]),
    )
  }

  /** Null until the daemon has sent credentials. */
  get defaultCertificate(): KeyPairPem | null {
    return this.#credentials?.defaultCertificate ?? null
  }

  /** In base64. The first one encrypts. */
  get ticketKeys(): readonly string[] {
    return this.#credentials?.ticketKeys ?? []
  }

  /** Returns the certificate for a lower-case name. A wildcard covers one label (RFC 9525 §6.3). */
  certificateFor(name: string): KeyPairPem | undefined {
    const dot = name.indexOf('.')
    const exact = this.#certificates.get(name)
    return exact ?? (dot > 0 ? this.#certificates.get(`*${name.slice(dot)}`) : undefined)
  }

  /** Returns the certificate that answers a pending TLS-ALPN-01 challenge (RFC 8737). */
  alpnChallengeFor(name: string): KeyPairPem | undefined {
    return this.#alpnChallenges.get(name)
  }

  /** Returns the body that answers a pending HTTP-01 challenge (RFC 8555 §8.3). */
  keyAuthorizationOf(token: string): string | undefined {
    return this.#httpChallenges.get(token)
  }
}

function indexByName(certificates: readonly EdgeCertificate[]): Map<string, EdgeCertificate> {
  const index = new Map<string, EdgeCertificate>()
  for (const certificate of certificates) {
    for (const name of certificate.names) index.getOrInsert(name, certificate)
  }
  return index
}
