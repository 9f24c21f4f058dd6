// Connects `CertRenewer` to this node: its identity, the catalog, and the managers to contact.
import { X509Certificate } from 'node:crypto'
import { MeshError } from '../../base/mesh-error.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import { createCertificateRequest } from '../../identity/certificate-request.ts'
import { isIssuedWith, renewalTimeMs } from '../../identity/node-identity.ts'
import { requestRenewal } from '../../transport/control/renewal-client.ts'
import type { RenewalReply, RenewalRequest } from '../../wire/renewal-message.ts'
import { raftIdsOf } from '../consensus/raft-incarnation.ts'
import type { MemberRegistry } from '../member-registry.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'
import type { RoleManager } from '../role-manager.ts'
import { CertRenewer, type RenewalReason } from './cert-renewer.ts'

/**
 * Longest wait for a manager's reply to a renewal request. A manager without a leader replies after
 * 4 s. A manager that takes longer is overloaded, and the next is asked.
 */
const requestTimeoutMs = 6000

export interface RenewalClientDeps extends Pick<
  MeshNodeDeps,
  'policy' | 'clock' | 'random' | 'log' | 'detours'
> {
  readonly roles: RoleManager
  readonly registry: MemberRegistry
  /** Handles the request on this node, if it is a manager. */
  readonly renewLocally: (request: RenewalRequest) => Promise<RenewalReply>
  readonly onRemoved: () => void
}

/** Starts renewals, which keep this node's certificate and role in line with the catalog. */
export function startCertRenewer(deps: RenewalClientDeps): CertRenewer {
  const { roles, random, clock } = deps
  const pickTime = (): number => renewalTimeMs(roles.identity.certificatePem, random)
  let renewAtMs = pickTime()
  let validFrom = validFromOf(roles.identity)
  roles.onIdentity(() => {
    renewAtMs = pickTime()
    validFrom = validFromOf(roles.identity)
  })

  const nextManager = managerRoundRobin(deps)
  return new CertRenewer({
    ...deps,
    log: deps.log.child('renewal'),
    renewAtMs: () => renewAtMs,
    // Before the CA's own time it is the local clock that is wrong, as after a boot without an RTC.
    isNotYetValid: () => validFrom.caMs <= clock.nowMs() && clock.nowMs() < validFrom.ownMs,
    hasOtherRole: () => hasOtherRole(deps),
    hasOtherIssuer: createIssuerCheck(deps),
    isConnected: () => roles.isConnected,
    request: (reason) => sendRequest(reason, nextManager, deps),
    // A manager's certificate also shows since when it has its role.
    isRedundant: ({ role, caCertificatesPem }) =>
      [role, roles.identity.role, roles.startedRole].every((each) => each === 'worker') &&
      caCertificatesPem.join('') === roles.identity.caCertificatesPem.join(''),
    onIssued: (reply) => roles.applyRenewal(reply),
  })
}

const startOf = (pem: string): number => new X509Certificate(pem).validFromDate.getTime()

function validFromOf(identity: RoleManager['identity']): { ownMs: number; caMs: number } {
  const caMs = Math.min(...identity.caCertificatesPem.map(startOf))
  return { ownMs: startOf(identity.certificatePem), caMs }
}

/**
 * The renewal reasons for which a manager issues its own certificate, because it may be the only
 * manager.
 */
const localReasons: ReadonlySet<RenewalReason> = new Set(['due', 'not-yet-valid', 'issuer-changed'])

function hasOtherRole({ roles, policy }: RenewalClientDeps): boolean {
  const members = policy.members(roles.source.catalog())
  // An empty catalog says nothing about the role.
  if (members.length === 0) return false
  const { nodeId, role } = roles.identity
  const member = members.find(({ node }) => node === nodeId)
  if (member?.role !== role || roles.startedRole !== role) return true
  if (role === 'worker' || member.raftId === roles.startedRaftId) return false

  // After a demotion and a promotion, only the Raft id differs. An old catalog has an earlier id.
  const ids = raftIdsOf(nodeId)
  return ids.indexOf(member.raftId ?? 0) > ids.indexOf(roles.startedRaftId)
}

/**
 * Returns a check of whether the catalog's signing CA differs from the issuer of this node's
 * certificate. The check runs often, so it verifies the signature only when the certificate or the
 * CA changes.
 */
function createIssuerCheck({ roles, policy }: RenewalClientDeps): () => boolean {
  let verified = { certificatePem: '', signerPem: '', isIssued: false }
  return () => {
    const signerPem = policy.trustBundle(roles.source.catalog())?.signerPem
    if (signerPem === undefined) return false
    const { identity } = roles
    const { certificatePem } = identity
    const isKnown = verified.certificatePem === certificatePem && verified.signerPem === signerPem
    if (!isKnown) {
      verified = { certificatePem, signerPem, isIssued: isIssuedWith(identity, signerPem) }
    }
    return !verified.isIssued
  }
}

async function sendRequest(
  reason: RenewalReason,
  nextManager: () => MemberAddress | undefined,
  { roles, registry, clock, renewLocally, detours }: RenewalClientDeps,
): Promise<RenewalReply | null> {
  const { identity } = roles
  const certificateRequest = createCertificateRequest(identity)
  const request: RenewalRequest = { version: 1, node: identity.nodeId, certificateRequest }
  if (localReasons.has(reason) && roles.role === 'manager') return renewLocally(request)

  const manager = nextManager()
  if (manager === undefined) return null
  const { node, keyDigest = null } = manager
  const controlAddress = registry.addressFrom(identity.nodeId, node, manager.controlAddress)
  const target = { node, port: 'control' } as const

  try {
    return await requestRenewal({
      detour: await detours?.request(target),
      createSocket: detours?.socketFactoryFor(node),
      manager: { node, keyDigest },
      address: controlAddress,
      identity,
      request,
      timeoutMs: requestTimeoutMs,
      clock,
    })
  } catch (error) {
    if (!(error instanceof MeshError)) throw error
    if (error.fault['isStalled'] === true) detours?.reportHandshakeTimeout(node)
    if (error.fault.code === 'control/unreachable') detours?.reportFailure(target, controlAddress)
    const fault = { ...error.fault, manager: manager.name }
    throw new MeshError(fault, { cause: error })
  }
}

/**
 * Cycles through the other managers from a random start. Perhaps only one can reply, and with
 * exponential back-off a random choice could miss it for minutes.
 */
function managerRoundRobin(deps: RenewalClientDeps): () => MemberAddress | undefined {
  const { registry, roles, random } = deps
  let index = random.below(2 ** 16)
  return () => {
    const self = roles.identity.nodeId
    const others = registry.members.filter(({ node, role }) => role === 'manager' && node !== self)
    index += 1
    return others[index % others.length]
  }
}
