import type { Clock } from '../../base/clock.ts'
import type { NodeRole } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Random } from '../../base/random.ts'
import type { MemberAddress, MeshPolicy } from '../../catalog/policy.ts'
import { createCertificateRequest } from '../../identity/certificate-request.ts'
import { isIssuedWith, renewalTimeMs } from '../../identity/node-identity.ts'
import { requestRenewal } from '../../transport/control/renewal-client.ts'
import type { RenewalReply, RenewalRequest } from '../../wire/renewal-message.ts'
import { CertRenewer, type RenewalReason } from './cert-renewer.ts'
import type { MemberRegistry } from '../member-registry.ts'
import type { RoleManager } from '../role-manager.ts'

/** A manager asks its cluster for up to 4 s before it answers. */
const askTimeoutMs = 6000

export interface OpenRenewalsDeps {
  readonly standing: RoleManager
  readonly roster: MemberRegistry
  readonly policy: MeshPolicy
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  /** This node's own answer, when it is a manager. */
  readonly answer: (request: RenewalRequest) => Promise<RenewalReply>
  readonly removed: () => void
}

/** Keeps certificate and role of this node what the cluster says that they are. */
export function openRenewals(deps: OpenRenewalsDeps): CertRenewer {
  const { standing, random } = deps
  const drawTime = (): number => renewalTimeMs(standing.identity.certificatePem, random)
  let renewAtMs = drawTime()
  standing.onIdentity(() => {
    renewAtMs = drawTime()
  })
  const nextManager = managersInTurn(deps)
  return new CertRenewer({
    ...deps,
    log: deps.log.child('renewal'),
    renewAtMs: () => renewAtMs,
    hasOtherRole: () => hasOtherRole(deps),
    hasOtherIssuer: otherIssuerCheck(deps),
    isInTouch: () => standing.isInTouch,
    ask: (reason) => ask(reason, nextManager, deps),
    take: (reply) => standing.take(reply),
  })
}

/** For these a manager needs nobody else; it may be the only one. */
const ownReasons: ReadonlySet<RenewalReason> = new Set([
  'its time has come',
  'another authority issues',
])

function hasOtherRole({ standing, policy }: OpenRenewalsDeps): boolean {
  const catalog = standing.table.catalog()
  // Before there is a catalog, nothing is known of anybody.
  if (policy.members(catalog).length === 0) return false
  const { nodeId, role } = standing.identity
  const wanted: NodeRole | null = policy.roleOf(catalog, nodeId)
  return wanted !== role
}

/** Asked all the time, and verified only when certificate or authority is another. */
function otherIssuerCheck({ standing, policy }: OpenRenewalsDeps): () => boolean {
  let verified = { certificatePem: '', signerPem: '', isIssued: false }
  return () => {
    const signerPem = policy.trustBundle(standing.table.catalog())?.signerPem
    if (signerPem === undefined) return false
    const { identity } = standing
    const { certificatePem } = identity
    const isKnown = verified.certificatePem === certificatePem && verified.signerPem === signerPem
    if (!isKnown) {
      verified = { certificatePem, signerPem, isIssued: isIssuedWith(identity, signerPem) }
    }
    return !verified.isIssued
  }
}

function ask(
  reason: RenewalReason,
  nextManager: () => MemberAddress | undefined,
  deps: OpenRenewalsDeps,
): Promise<RenewalReply | null> {
  const { identity } = deps.standing
  const request: RenewalRequest = {
    version: 1,
    node: identity.nodeId,
    certificateRequest: createCertificateRequest(identity),
  }
  const isOwnBusiness = ownReasons.has(reason) && deps.standing.role === 'manager'
  return isOwnBusiness ? deps.answer(request) : askOther(nextManager(), request, deps)
}

async function askOther(
  manager: MemberAddress | undefined,
  request: RenewalRequest,
  deps: OpenRenewalsDeps,
): Promise<RenewalReply | null> {
  const { standing, clock } = deps
  const { identity } = standing
  if (manager === undefined) return null
  const { node, controlAddress, keyDigest = null } = manager
  try {
    return await requestRenewal({
      manager: { node, keyDigest },
      address: controlAddress,
      identity,
      request,
      timeoutMs: askTimeoutMs,
      clock,
    })
  } catch (error) {
    if (!(error instanceof MeshError)) throw error
    const fault = { ...error.fault, manager: manager.name }
    throw new MeshError(fault, { cause: error })
  }
}

/**
 * The other managers, one after the other, from any of them on. Perhaps only one can answer, and the
 * pauses double: drawn anew each time, it may not be asked for minutes.
 */
function managersInTurn(deps: OpenRenewalsDeps): () => MemberAddress | undefined {
  const { roster, standing, random } = deps
  let turn = random.below(2 ** 16)
  return () => {
    const self = standing.identity.nodeId
    const others = roster.members.filter(({ node, role }) => role === 'manager' && node !== self)
    turn += 1
    return others[turn % others.length]
  }
}
