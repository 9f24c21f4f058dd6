import type { EdgeCertificate, EdgeCredentials, KeyPairPem } from '#model/edge/credentials.ts'

/** A worker's copy of the edge's credentials, indexed by server name and by challenge token. */
export class CredentialStore {
  #credentials: EdgeCredentials | null = null
  #certificates: ReadonlyMap<string, EdgeCertificate> = new Map()
  #alpnChallenges: ReadonlyMap<string, EdgeCertificate> = new Map()
  #httpChallenges: ReadonlyMap<string, string> = new Map()
  #ticketKeys: readonly Buffer[] = []
  readonly #waiters = new Set<() => void>()

  replace(credentials: EdgeCredentials | null): void {
    const keys = credentials?.ticketKeys ?? []
    if (keys.join() !== this.#credentials?.ticketKeys.join()) this.#ticketKeys = decodeKeys(keys)
    this.#credentials = credentials
    this.#certificates = indexByName(credentials?.certificates ?? [])
    this.#alpnChallenges = indexByName(credentials?.alpnChallenges ?? [])
    this.#httpChallenges = new Map(
      credentials?.httpChallenges.map(({ token, keyAuthorization }) => [token, keyAuthorization]),
    )
    if (credentials === null) return
    const waiters = [...this.#waiters]
    this.#waiters.clear()
    for (const waiter of waiters) waiter()
  }

  /** Calls `waiter` once, when credentials arrive. Returns a cancel function. */
  onceReplaced(waiter: () => void): () => void {
    this.#waiters.add(waiter)
    return () => void this.#waiters.delete(waiter)
  }

  /**
   * The certificate for names that have no certificate of their own. Null until the daemon has sent
   * credentials.
   */
  get defaultCertificate(): KeyPairPem | null {
    return this.#credentials?.defaultCertificate ?? null
  }

  /**
   * The keys for TLS session tickets, of which the first encrypts. The array is replaced only when
   * the keys change.
   */
  get ticketKeys(): readonly Buffer[] {
    return this.#ticketKeys
  }

  /**
   * Returns the certificate for a lower-case server name, and the name under which it matched. A
   * wildcard covers one label (RFC 9525 §6.3).
   */
  certificateFor(serverName: string): { name: string; pair: KeyPairPem } | undefined {
    const name = this.#certificates.has(serverName) ? serverName : wildcardOf(serverName)
    const pair = this.#certificates.get(name)
    return pair && { name, pair }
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

/** Returns the wildcard that covers a name: `*.b.test` for `a.b.test`. Empty if there is none. */
export function wildcardOf(name: string): string {
  const dot = name.indexOf('.')
  return dot > 0 ? `*${name.slice(dot)}` : ''
}

/**
 * The size of a session ticket key. Nodes of all versions must agree on it.
 */
const ticketKeyBytes = 48

const decodeKeys = (keys: readonly string[]): Buffer[] =>
  keys
    .map((key) => Buffer.from(key, 'base64').subarray(0, ticketKeyBytes))
    .filter((key) => key.length === ticketKeyBytes)
