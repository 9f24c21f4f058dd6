import { X509Certificate } from 'node:crypto'
import type { NodeId } from '../../base/ids.ts'
import { describeFault, isFault, MeshError } from '../../base/mesh-error.ts'
import type { CatalogReader } from '../../catalog/types.ts'
import { issuedAtMs } from '../../identity/certificate-authority.ts'
import { verifyCertificateRequest } from '../../identity/certificate-request.ts'
import { signNodeCertificate, type CaClientIdentity } from '../../identity/external-ca.ts'
import { keyDigest } from '../../identity/pem.ts'
import type { RaftId } from '../../raft/types.ts'
import type { RenewalReply, RenewalRequest } from '../../wire/renewal-message.ts'
import { raftIdOf } from '../consensus/raft-incarnation.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

export interface RenewalHandlerDeps extends Pick<MeshNodeDeps, 'policy' | 'clock' | 'log'> {
  readonly self: NodeId
  /** This manager's certificate and key, for an external CA that asks for a client certificate. */
  readonly identity?: CaClientIdentity
  readonly catalog: () => CatalogReader
  /** A linearizable read of the catalog. */
  readonly barrier: () => Promise<void>
  /** Returns the Raft ids under which the node is a voter or learner. */
  readonly memberIdsOf: (node: NodeId) => readonly RaftId[]
}

/**
 * Handles a manager's request for its own certificate.
 *
 * If all managers' certificates have expired or are not yet valid, they cannot connect to elect a leader. Each then
 * extends its own certificate from its local catalog. The new one keeps the old issue time, so
 * peers that know of a later demotion or removal still reject it.
 */
export async function handleLocalRenewal(
  request: RenewalRequest,
  certificatePem: string,
  deps: RenewalHandlerDeps,
): Promise<RenewalReply> {
  const reply = await handleRenewal(request, deps)
  const certificate = new X509Certificate(certificatePem)
  const nowMs = deps.clock.nowMs()
  const isInvalid =
    certificate.validToDate.getTime() < nowMs || nowMs < certificate.validFromDate.getTime()
  return reply.kind === 'wait' && isInvalid
    ? issueFromCatalog(request, deps, Math.min(issuedAtMs(certificate), nowMs))
    : reply
}

/**
 * The manager's side of a renewal. It issues a certificate for the node's current role in the
 * catalog, but only if the CSR proves both keys that the node joined with. The peer key alone
 * must not be enough, because it is the weaker of the two.
 */
export async function handleRenewal(
  request: RenewalRequest,
  deps: RenewalHandlerDeps,
): Promise<RenewalReply> {
  try {
    await deps.barrier()
  } catch (error) {
    if (!(error instanceof MeshError)) throw error
    return { kind: 'wait', reason: 'the cluster has no leader now' }
  }
  return issueFromCatalog(request, deps)
}

async function issueFromCatalog(
  request: RenewalRequest,
  deps: RenewalHandlerDeps,
  sinceMs?: number,
): Promise<RenewalReply> {
  const { policy, self } = deps
  const catalog = deps.catalog()
  const ca = policy.clusterCa(catalog)
  if (ca === null || policy.roleOf(catalog, self) !== 'manager') {
    return refuse('this node is not a manager')
  }

  const keys = verifyCertificateRequest(request.certificateRequest)
  if ('refused' in keys) return refuse(keys.refused)
  const { node } = request
  const member = policy.members(catalog).find((each) => each.node === node)
  if (member === undefined) return { kind: 'removed' }
  const hasJoinedKeys =
    member.peerId === keys.peerId && member.keyDigest === keyDigest(keys.publicKey)
  if (!hasJoinedKeys) return refuse('the keys do not belong to that node')

  const { role, raftId = raftIdOf(node) } = member
  // Raft needs the votes of a demoted id until it has removed that id. The node would delete its
  // log, both as a worker and with the id of a later promotion.
  if (deps.memberIdsOf(node).some((id) => role === 'worker' || id !== raftId)) {
    return { kind: 'wait', reason: 'this node is still a Raft member' }
  }

  const { clusterId, trustedPem } = ca
  const subject = { node, clusterId, role, ...keys }
  try {
    const certificatePem = await signNodeCertificate(ca, subject, deps, sinceMs)
    deps.log.info({ node, name: member.name, role }, 'certificate issued')
    return { kind: 'issued', role, raftId, certificatePem, caCertificatesPem: trustedPem }
  } catch (error) {
    if (!isFault(error, 'ca/unavailable')) throw error
    return refuse(describeFault(error))
  }
}

const refuse = (reason: string): RenewalReply => ({ kind: 'refused', reason })
