import { hash, randomBytes } from 'node:crypto'

/** Most browser sessions at a time. A further sign-in ends the oldest session. */
const maxSessions = 32

const generateSecret = (): string => randomBytes(24).toString('base64url')

/**
 * Returns the SHA-256 of a secret. Secrets are compared by their digests, so the time of a
 * comparison reveals nothing.
 */
const digestOf = (secret: string): string => hash('sha256', secret)

/**
 * The one-time token and the sessions for which earlier tokens were exchanged.
 *
 * A session is a bearer token and not a cookie, because a browser sends a cookie to every port of
 * its host (RFC 6265 §8.5), and so to every other local service.
 */
export class DashboardSessions {
  readonly #digests = new Set<string>()
  #token = generateSecret()

  /** The token for the next sign-in. */
  get token(): string {
    return this.#token
  }

  /** Exchanges the token for a session, and replaces the token. Returns null for any other value. */
  signIn(token: string): string | null {
    if (digestOf(token) !== digestOf(this.#token)) return null
    this.#token = generateSecret()
    const session = generateSecret()
    const [oldest = ''] = this.#digests
    if (this.#digests.size === maxSessions) this.#digests.delete(oldest)
    this.#digests.add(digestOf(session))
    return session
  }

  has(session: string): boolean {
    return this.#digests.has(digestOf(session))
  }
}
