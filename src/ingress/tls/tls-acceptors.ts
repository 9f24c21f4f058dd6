import { hash } from 'node:crypto'
import QuickLRU from 'quick-lru'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { KeyPairPem } from '#model/edge/credentials.ts'
import type { CredentialStore } from './credential-store.ts'
import { noRequirement, type TlsRequirement } from './tls-requirements.ts'
import type { TlsAcceptor, TlsProvider } from './tls-codec.ts'

export interface TlsAcceptorsDeps {
  readonly provider: TlsProvider
  readonly credentials: CredentialStore
  /** The certificate for `name` cannot be used. Its clients get the default certificate. */
  onInvalidCertificate(name: string, reason: string): void
}

interface CachedAcceptor {
  pair: KeyPairPem
  readonly ticketKeys: readonly Buffer[]
  /** Null if the certificate is invalid. */
  readonly acceptor: TlsAcceptor | null
}

/**
 * How many recently used TLS contexts are kept. The cache holds up to twice as many. Each takes
 * about 26 kB, and 0.4 ms to create.
 */
const recentAcceptors = 1024
/**
 * The cache key of the default certificate. It cannot collide, because no server name contains a
 * space.
 */
const defaultName = 'default certificate'

/** The TLS contexts of one worker. Each is created at the first use of its certificate. */
export class TlsAcceptors {
  readonly #deps: TlsAcceptorsDeps
  readonly #cache: QuickLRU<string, CachedAcceptor>

  constructor(deps: TlsAcceptorsDeps, maxSize = recentAcceptors) {
    this.#deps = deps
    this.#cache = new QuickLRU({ maxSize, onEviction: (_, { acceptor }) => acceptor?.free() })
  }

  /** Returns the acceptor for a server name. It must be used at once. Null without credentials. */
  forName(serverName: string, requirement = noRequirement): TlsAcceptor | null {
    const { credentials } = this.#deps
    const match = credentials.certificateFor(serverName)
    const acceptor = match && this.#cached(match.name, match.pair, requirement)
    const fallback = credentials.defaultCertificate
    return acceptor ?? (fallback && this.#cached(defaultName, fallback, requirement))
  }

  /** Returns the acceptor for a pending TLS-ALPN-01 challenge. It must be used at once. */
  forChallenge(serverName: string): TlsAcceptor | null {
    const pair = this.#deps.credentials.alpnChallengeFor(serverName)
    return pair === undefined ? null : this.#cached(`challenge ${serverName}`, pair, noRequirement)
  }

  /** Frees all contexts, and with them the private keys. Open connections continue. */
  clear(): void {
    for (const { acceptor } of this.#cache.values()) acceptor?.free()
    this.#cache.clear()
  }

  #cached(name: string, pair: KeyPairPem, requirement: TlsRequirement): TlsAcceptor | null {
    const { ticketKeys } = this.#deps.credentials
    const key = requirement.id === '' ? name : `${name} ${requirement.id}`
    const known = this.#cache.get(key)
    if (known?.ticketKeys === ticketKeys && isSamePair(known.pair, pair)) {
      known.pair = pair
      return known.acceptor
    }
    known?.acceptor?.free()
    const acceptor = this.#create(name, key, pair, requirement)
    this.#cache.set(key, { pair, ticketKeys, acceptor })
    return acceptor
  }

  #create(
    name: string,
    key: string,
    pair: KeyPairPem,
    requirement: TlsRequirement,
  ): TlsAcceptor | null {
    // A session is bound to the name and not to the certificate, so that it survives a renewal.
    const sessionIdContext = hash('sha256', key).slice(0, 32)
    // A resumed session would skip the check of a certificate, and every node of the edge can write tickets.
    const ticketKeys = requirement.clientAuth ? [] : this.#deps.credentials.ticketKeys
    try {
      return this.#deps.provider.createAcceptor({
        ...pair,
        ...requirement,
        sessionIdContext,
        ticketKeys,
      })
    } catch (error) {
      this.#deps.onInvalidCertificate(name, errorMessage(error))
      return null
    }
  }
}

const isSamePair = (a: KeyPairPem, b: KeyPairPem): boolean =>
  a === b || (a.chainPem === b.chainPem && a.keyPem === b.keyPem)
