import type { Connection, MessageStream, MultiaddrConnection } from '@libp2p/interface'
import { ConcurrencyLimiter, handshakeLimits } from '../../base/admission-limits.ts'
import type { Clock } from '../../base/clock.ts'
import { plainHost } from '../../base/host-port.ts'
import type { RejectionLog } from '../rejection-log.ts'

/**
 * Time that an inbound connection has to authenticate. It runs on the transport's clock, so a node
 * that is slow gives its peers more time.
 */
const upgradeTimeoutMs = 40_000

/**
 * Limits the inbound libp2p connections that have not yet authenticated as members, and logs
 * rejections.
 */
export class InboundGuard {
  readonly #rejections: RejectionLog
  readonly #clock: Clock
  readonly #unauthenticated = new ConcurrencyLimiter(handshakeLimits)
  /**
   * For each connection, the function that frees its slot among the unauthenticated connections.
   * Keyed by `timeline`, the only object that libp2p shares between a raw and an upgraded
   * connection.
   */
  readonly #releases = new WeakMap<object, () => void>()

  constructor(rejections: RejectionLog, clock: Clock) {
    this.#clock = clock
    this.#rejections = rejections
  }

  /** Counts a new connection. Returns false if a limit is reached. */
  tryAccept(connection: MultiaddrConnection, hasStartedHandshake: () => boolean): boolean {
    const leave = this.#unauthenticated.enter(remoteHost(connection), () => {
      connection.abort(new Error('evicted by a newer unauthenticated connection'))
      return true
    })
    if (leave === null) {
      this.refuse(connection, 'too many unauthenticated connections')
      return false
    }

    const cancelTimeout = this.#clock.after(upgradeTimeoutMs, () =>
      connection.abort(new Error('timed out')),
    )
    const release = (): void => {
      cancelTimeout()
      leave()
    }
    this.#releases.set(connection.timeline, release)
    connection.addEventListener('close', ({ error }) => {
      release()
      // `ClusterTls` reports failures after the handshake has started.
      if (error !== undefined && !hasStartedHandshake()) {
        this.refuse(connection, `no handshake: ${error.message}`)
      }
    })
    return true
  }

  /** Releases the connection's slot. */
  markAuthenticated({ timeline }: { readonly timeline: object }): void {
    this.#releases.get(timeline)?.()
  }

  refuse(connection: MessageStream, reason: string): void {
    const { direction } = connection
    this.#rejections.warn({ remoteAddress: remoteHost(connection), direction, reason })
  }
}

/**
 * Returns the IP address of a connection's peer, or an empty string. A raw connection has a
 * `remoteAddr`, although the `MessageStream` type does not declare it.
 */
export function remoteHost(connection: MessageStream | Connection): string {
  if (!('remoteAddr' in connection)) return ''
  const [, , host] = String(connection.remoteAddr).split('/')
  return plainHost(host)
}
