import type { TLSSocket } from 'node:tls'
import type { NodeRole } from '../base/ids.ts'
import type { NodeIdentity } from '../identity/node-identity.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'
import { authenticatePeer, trustOf } from '../identity/tls-options.ts'

/** Whoever proved at the other end of an open connection to be a node, for as long as that is believed. */
export class AuthenticatedPeer {
  readonly peer: PeerIdentity
  /** As what we showed ourselves there. */
  readonly ownRole: NodeRole
  readonly #socket: TLSSocket
  /** The authorities that were trusted when it was last verified. */
  #believedBy: readonly string[]

  constructor(socket: TLSSocket, peer: PeerIdentity, { caCertificatesPem, role }: NodeIdentity) {
    this.#socket = socket
    this.peer = peer
    this.ownRole = role
    this.#believedBy = caCertificatesPem
  }

  /** Why none of our authorities speaks for it any more; null while one does. Costs only when they change. */
  disbelief(identity: NodeIdentity, nowMs: number): string | null {
    const { caCertificatesPem } = identity
    if (this.#believedBy === caCertificatesPem) return null
    const found = authenticatePeer(this.#socket, trustOf(identity, nowMs))
    if ('refused' in found) return found.refused
    this.#believedBy = caCertificatesPem
    return null
  }
}
