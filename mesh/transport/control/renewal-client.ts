import type { TLSSocket } from 'node:tls'
import type { Clock } from '../../base/clock.ts'
import { parseHostPort } from '../../base/host-port.ts'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { NodeIdentity } from '../../identity/node-identity.ts'
import { keyDigest, readChain } from '../../identity/pem.ts'
import { authenticatePeer, trustOf } from '../../identity/tls-options.ts'
import { verifyPeer } from '../../identity/verify-peer.ts'
import {
  maxRenewalReplyBytes,
  renewalReply,
  type RenewalIssued,
  type RenewalReply,
  type RenewalRequest,
} from '../../wire/renewal-message.ts'
import type { DetourTicket, SocketFactory } from '../detours.ts'
import {
  dialControl,
  encodeControlMessage,
  readControlMessage,
  renewAlpn,
} from './control-protocol.ts'

/** The manager to contact, and what to send it. */
export interface RenewalOptions {
  /**
   * The only node that is accepted as the server, and the digest of the TLS key that it joined
   * with.
   */
  readonly manager: { readonly node: NodeId; readonly keyDigest: string | null }
  /** `host:port` of the manager's control port. */
  readonly address: string
  /** A ticket for a connection through a relay, which replaces the direct dial of `address`. */
  readonly detour?: DetourTicket | null | undefined
  readonly createSocket?: SocketFactory | undefined
  readonly identity: NodeIdentity
  readonly request: RenewalRequest
  /**
   * Time limit for connecting, and again for the reply. It must allow for the linearizable read
   * that the manager performs before it responds.
   */
  readonly timeoutMs: number
  readonly clock: Clock
}

/**
 * The client side of the renewal protocol: requests a new certificate from one manager.
 *
 * After a long absence, the manager's certificate may be expired or from an unknown CA. The manager
 * is then authenticated by its pinned key, and the roots in its reply are accepted.
 *
 * @throws MeshError `transport/bad-address`, `control/unreachable`, `control/bad-message` or
 *   `renewal/not-trusted`.
 */
export async function requestRenewal(options: RenewalOptions): Promise<RenewalReply> {
  const { address, identity, clock, timeoutMs } = options
  const target = parseHostPort(address)
  if (target === null) throw new MeshError({ code: 'transport/bad-address', address })
  const socket = await dialControl({ ...options, ...target, alpn: [renewAlpn] })
  try {
    const proof = authenticateManager(socket, options)
    socket.write(encodeControlMessage(options.request))
    const schema = renewalReply
    const maxBytes = maxRenewalReplyBytes
    const reply = await readControlMessage(socket, { schema, maxBytes, timeoutMs, clock })
    if (reply.kind === 'issued') {
      const { caCertificatesPem } = proof === 'key' ? reply : identity
      checkIssued(reply, { ...options, identity: { ...identity, caCertificatesPem } })
    }
    return reply
  } finally {
    socket.destroy()
  }
}

/** Verifies that the server is the intended manager, and returns how it was authenticated. */
function authenticateManager(socket: TLSSocket, options: RenewalOptions): 'certificate' | 'key' {
  const { manager, identity, clock } = options
  const server = authenticatePeer(socket, trustOf(identity, clock.nowMs()))
  if (!('refused' in server)) {
    if (server.nodeId !== manager.node) throw notTrusted('another node responded')
    return 'certificate'
  }
  const key = socket.getPeerX509Certificate()?.publicKey.export({ type: 'spki', format: 'der' })
  if (key === undefined || keyDigest(key) !== manager.keyDigest) throw notTrusted(server.refused)
  return 'key'
}

/** Checks that the new certificate names this node and chains to a trusted root. */
function checkIssued(reply: RenewalIssued, { identity, clock }: RenewalOptions): void {
  const chain = readChain(reply.certificatePem)
  if (chain === null) throw notTrusted('the certificate cannot be read')
  if (!reply.caCertificatesPem.every((pem) => readChain(pem)?.length === 1)) {
    throw notTrusted('a CA certificate cannot be read')
  }
  const [leaf, ...intermediates] = chain
  const self = verifyPeer(leaf?.raw, trustOf(identity, clock.nowMs()), intermediates)
  if ('refused' in self) throw notTrusted(self.refused)
  if (self.nodeId !== identity.nodeId || self.peerId !== identity.peerId) {
    throw notTrusted('the certificate names another node')
  }
  if (self.role !== reply.role) throw notTrusted('the certificate names another role')
}

const notTrusted = (reason: string): MeshError =>
  new MeshError({ code: 'renewal/not-trusted', reason })
