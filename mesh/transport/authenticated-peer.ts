import type { TLSSocket } from 'node:tls'
import type { NodeRole } from '../base/ids.ts'
import type { NodeIdentity } from '../identity/node-identity.ts'
import { authenticatePeer, trustOf } from '../identity/tls-options.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'

/**
 * The verified peer of an open TLS connection. A connection can outlive a CA rotation, so its owner
 * calls `revalidate` periodically.
 */
export class AuthenticatedPeer {
  readonly peer: PeerIdentity
  /** The role in the certificate that this node presented. */
  readonly localRole: NodeRole
  readonly #socket: TLSSocket
  /** The trusted roots at the last successful verification. */
  #verifiedRoots: readonly string[]

  constructor(socket: TLSSocket, peer: PeerIdentity, { caCertificatesPem, role }: NodeIdentity) {
    this.#socket = socket
    this.peer = peer
    this.localRole = role
    this.#verifiedRoots = caCertificatesPem
  }

  /**
   * Verifies the peer again if the trusted roots have changed. Returns why it fails now, or null.
   */
  revalidate(identity: NodeIdentity, nowMs: number): string | null {
    const { caCertificatesPem } = identity
    if (this.#verifiedRoots === caCertificatesPem) return null
    const result = authenticatePeer(this.#socket, trustOf(identity, nowMs))
    if ('refused' in result) return result.refused
    this.#verifiedRoots = caCertificatesPem
    return null
  }
}
