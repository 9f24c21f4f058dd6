import type { TLSSocket } from 'node:tls'
import { ConcurrencyLimiter } from '../../base/admission-limits.ts'
import { assert } from '../../base/assert.ts'
import type { DriverDeps } from '../../base/log.ts'
import { Poller } from '../../base/poller.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import { AuthenticatedPeer } from '../authenticated-peer.ts'

const checkMs = 1000
/**
 * How long an API connection stays open after its CA is no longer trusted, so that a request in
 * flight can finish. The client then reconnects with its new certificate.
 */
const graceMs = 20_000

/**
 * Limits on API connections by role: for all members of the role together, and for each member. A
 * worker has 16 streams and a pool of 32 for requests. A manager has 64 streams, the same pool, and
 * 256 connections for logs and sessions.
 */
export const memberLimits = {
  worker: { total: 1024, perAddress: 64 },
  manager: { total: 1024, perAddress: 384 },
} as const

export interface MemberConnectionsDeps extends DriverDeps {
  readonly identity: () => NodeIdentity
  readonly isMember: (peer: PeerIdentity) => boolean
}

interface Tracked {
  readonly authenticated: AuthenticatedPeer
  untrustedSinceMs: number | null
}

/**
 * Tracks members' open API connections on the control port, and gives each member a share of them. It closes
 * a connection when its node is removed, its certificate expires, or its CA is no longer trusted.
 */
export class MemberConnections {
  readonly #deps: MemberConnectionsDeps
  readonly #tracked = new Map<TLSSocket, Tracked>()
  /**
   * The connection limiter of each role, which counts by node id. The roles count apart, so that no
   * worker displaces a manager.
   */
  readonly #limiters = {
    worker: new ConcurrencyLimiter(memberLimits.worker),
    manager: new ConcurrencyLimiter(memberLimits.manager),
  }
  #checks: Poller | null = null

  constructor(deps: MemberConnectionsDeps) {
    this.#deps = deps
  }

  start(): void {
    assert(this.#checks === null, 'start is called only once')
    this.#checks = new Poller(this.#deps.clock, { periodMs: checkMs, check: () => this.#check() })
  }

  /**
   * Starts tracking a member's connection. Returns false if the member is at its limit. When the
   * role's total is reached, the member with the most connections loses its oldest.
   */
  add(socket: TLSSocket, peer: PeerIdentity): boolean {
    const release = this.#limiters[peer.role].enter(peer.nodeId, () => socket.destroy().destroyed)
    if (release === null) return false
    const authenticated = new AuthenticatedPeer(socket, peer, this.#deps.identity())
    this.#tracked.set(socket, { authenticated, untrustedSinceMs: null })
    socket.once('close', release).once('close', () => this.#tracked.delete(socket))
    this.#checks?.wake()
    return true
  }

  stop(): void {
    this.#checks?.stop()
  }

  #check(): boolean {
    for (const [socket, tracked] of this.#tracked) {
      const reason = this.#closeReason(tracked)
      if (reason === null) continue
      const { nodeId: node } = tracked.authenticated.peer
      this.#deps.log.info({ node, reason }, 'closed the API connection of a member')
      socket.destroy()
    }
    return this.#tracked.size > 0
  }

  #closeReason(tracked: Tracked): string | null {
    const { clock, isMember, identity } = this.#deps
    const { peer } = tracked.authenticated
    if (!isMember(peer)) return 'no longer a member'
    if (peer.notAfterMs < clock.nowMs()) return 'its certificate has expired'
    const reason = tracked.authenticated.revalidate(identity(), clock.nowMs())
    if (reason === null) return null
    tracked.untrustedSinceMs ??= clock.monotonicMs()
    return clock.monotonicMs() - tracked.untrustedSinceMs < graceMs ? null : reason
  }
}
