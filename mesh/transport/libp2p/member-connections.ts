import type { TLSSocket } from 'node:tls'
import { assert } from '../../base/assert.ts'
import type { Clock } from '../../base/clock.ts'
import type { Log } from '../../base/log.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import type { PeerIdentity } from '../../identity/verify-peer.ts'
import { AuthenticatedPeer } from '../authenticated-peer.ts'

const checkMs = 1000
/** A call that is under way may end, and its caller comes again with its new certificate. */
const patienceMs = 20_000

export interface MemberConnectionsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly identity: () => NodeIdentity
  readonly isMember: (peer: PeerIdentity) => boolean
}

interface Admitted {
  readonly proved: AuthenticatedPeer
  refusedAtMs: number | null
}

/** Open connections of members, each of which ends when it would not be let in any more. */
export class MemberConnections {
  readonly #deps: MemberConnectionsDeps
  readonly #admitted = new Map<TLSSocket, Admitted>()
  #stopChecks: (() => void) | null = null

  constructor(deps: MemberConnectionsDeps) {
    this.#deps = deps
  }

  start(): void {
    assert(this.#stopChecks === null, 'started once')
    this.#stopChecks = this.#deps.clock.every(checkMs, () => this.#check())
  }

  add(socket: TLSSocket, peer: PeerIdentity): void {
    const proved = new AuthenticatedPeer(socket, peer, this.#deps.identity())
    this.#admitted.set(socket, { proved, refusedAtMs: null })
    socket.once('close', () => this.#admitted.delete(socket))
  }

  stop(): void {
    this.#stopChecks?.()
  }

  #check(): void {
    for (const [socket, admitted] of this.#admitted) {
      const reason = this.#refusal(admitted)
      if (reason === null) continue
      const { nodeId: node } = admitted.proved.peer
      this.#deps.log.info({ node, reason }, 'connection of a member closed')
      socket.destroy()
    }
  }

  #refusal(admitted: Admitted): string | null {
    const { clock, isMember, identity } = this.#deps
    const { peer } = admitted.proved
    if (!isMember(peer)) return 'no longer a member'
    if (peer.notAfterMs < clock.nowMs()) return 'its certificate has expired'
    const disbelief = admitted.proved.disbelief(identity(), clock.nowMs())
    if (disbelief === null) return null
    admitted.refusedAtMs ??= clock.monotonicMs()
    return clock.monotonicMs() - admitted.refusedAtMs < patienceMs ? null : disbelief
  }
}
