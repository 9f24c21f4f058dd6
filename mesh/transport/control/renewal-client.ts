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
import { controlFrame, dialControl, readControlMessage, renewAlpn } from './control-protocol.ts'

export interface RenewalOptions {
  /** Whom to ask: only this node's word counts. The digest is that of the key that it joined with. */
  readonly manager: { readonly node: NodeId; readonly keyDigest: string | null }
  /** `host:port` of its control port. */
  readonly address: string
  readonly identity: NodeIdentity
  readonly request: RenewalRequest
  /** For the whole exchange; the manager asks its cluster before it answers. */
  readonly timeoutMs: number
  readonly clock: Clock
}

/**
 * Asks one manager for a certificate. Whoever was away for long may find that neither end's
 * authority is known to the other, or that the manager's certificate is out of date; then the
 * manager proves itself by its key, and says which authorities count now. Rejects with `control/unreachable`, `control/bad-message` or
 * `renewal/not-trusted`.
 */
export async function requestRenewal(options: RenewalOptions): Promise<RenewalReply> {
  const { address, identity, clock, timeoutMs } = options
  const target = parseHostPort(address)
  if (target === null) throw new MeshError({ code: 'transport/bad-address', address })
  const socket = await dialControl({ ...target, alpn: renewAlpn, timeoutMs, clock })
  try {
    const proof = proofOf(socket, options)
    socket.write(controlFrame(options.request))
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

/** By what the manager has proved to be the one that we ask. */
function proofOf(socket: TLSSocket, options: RenewalOptions): 'certificate' | 'key' {
  const { manager, identity, clock } = options
  const server = authenticatePeer(socket, trustOf(identity, clock.nowMs()))
  if (!('refused' in server)) {
    if (server.nodeId !== manager.node) throw notTrusted('another node answered')
    return 'certificate'
  }
  const key = socket.getPeerX509Certificate()?.publicKey.export({ type: 'spki', format: 'der' })
  if (key === undefined || keyDigest(key) !== manager.keyDigest) throw notTrusted(server.refused)
  return 'key'
}

/** It must be a certificate for us, by an authority that we trust: we could not use another one. */
function checkIssued(reply: RenewalIssued, { identity, clock }: RenewalOptions): void {
  const chain = readChain(reply.certificatePem)
  if (chain === null) throw notTrusted('the certificate cannot be read')
  if (!reply.caCertificatesPem.every((pem) => readChain(pem)?.length === 1)) {
    throw notTrusted('an authority cannot be read')
  }
  const [leaf, ...above] = chain
  const self = verifyPeer(leaf?.raw, trustOf(identity, clock.nowMs()), above)
  if ('refused' in self) throw notTrusted(self.refused)
  if (self.nodeId !== identity.nodeId || self.peerId !== identity.peerId) {
    throw notTrusted('the certificate names somebody else')
  }
  if (self.role !== reply.role) throw notTrusted('the certificate names another role')
}

const notTrusted = (reason: string): MeshError =>
  new MeshError({ code: 'renewal/not-trusted', reason })
