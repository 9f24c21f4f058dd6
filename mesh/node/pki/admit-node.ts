import type { Clock } from '../../base/clock.ts'
import { parseHostPort } from '../../base/host-port.ts'
import { generateId, nodeId, type NodeRole } from '../../base/ids.ts'
import { isLoopbackIp } from '../../base/ip-address.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Random } from '../../base/random.ts'
import type { ClusterSecrets, JoiningNode, MeshPolicy } from '../../catalog/policy.ts'
import type { ApplyResult, CatalogReader, Change } from '../../catalog/types.ts'
import { issueChain } from '../../identity/certificate-authority.ts'
import { verifyCertificateRequest } from '../../identity/certificate-request.ts'
import { isSameSecret } from '../../identity/join-token.ts'
import { keyDigest } from '../../identity/pem.ts'
import { probePort, type PortAddress } from '../../transport/control/reachability.ts'
import {
  withSeenHost,
  type JoinRefused,
  type JoinReply,
  type JoinRequest,
} from '../../wire/join-message.ts'
import { raftIdOf } from '../consensus/raft-incarnation.ts'

/**
 * Certificates are dated back by an hour: two nodes whose clocks are further apart could not believe
 * what the other has issued. Each may be half of that away from ours.
 */
const clockDifferenceMsMax = 1800 * 1000

export interface AdmitDeps {
  readonly policy: MeshPolicy
  readonly clock: Clock
  readonly random: Random
  readonly log: Log
  readonly catalog: () => CatalogReader
  /** Makes the catalog as new as any acknowledged write: a token rotated elsewhere counts at once. */
  readonly barrier: () => Promise<void>
  /** Of the node that answers, for people. */
  readonly selfName: () => string
  readonly propose: (changes: readonly Change[]) => Promise<ApplyResult>
}

/**
 * Answers a machine that wants in: the secret decides the role, the request proves its keys, the
 * catalog gets the node, and only then the certificate leaves.
 */
export async function admitNode(
  asked: JoinRequest,
  remoteHost: string,
  deps: AdmitDeps,
): Promise<JoinReply> {
  const request = withSeenHost(asked, remoteHost)
  const reply = await admit(request, remoteHost, deps).catch((error: unknown) => {
    if (!(error instanceof MeshError)) throw error
    return { ...refuse(whyNotNow(error, asked, deps)), isForNow: true }
  })
  if (reply.kind === 'refused') {
    deps.log.warn({ remote: remoteHost, reason: reply.reason }, 'join refused')
  }
  return reply
}

/** Who is missing is for those who hold a token, by what this manager last knew of them. */
function whyNotNow({ fault }: MeshError, { secret }: JoinRequest, deps: AdmitDeps): string {
  const { code, unreachable } = fault
  if (code !== 'raft/no-leader') return `${deps.selfName()} could not finish it: ${code}`
  const authority = deps.policy.clusterCa(deps.catalog())
  const isInvited = authority !== null && roleOfSecret(secret, authority) !== null
  const missing = isInvited ? [unreachable].flat().join(', ') : ''
  const what = 'the cluster has no leader now'
  return missing === '' ? what : `${what}; managers that cannot be reached: ${missing}`
}

async function admit(
  request: JoinRequest,
  remoteHost: string,
  deps: AdmitDeps,
): Promise<JoinReply> {
  if (deps.policy.clusterCa(deps.catalog()) === null) return refuse(notHere(deps))
  await deps.barrier()
  const authority = deps.policy.clusterCa(deps.catalog())
  if (authority === null) return refuse(notHere(deps))
  const role = roleOfSecret(request.secret, authority)
  if (role === null) return refuse('the token is not valid (wrong, or rotated since)')
  const wrongClock = clockFault(request, deps)
  if (wrongClock !== null) return { ...refuse(wrongClock), isForClock: true }
  const keys = verifyCertificateRequest(request.certificateRequest)
  if ('refused' in keys) return refuse(keys.refused)
  const loopback = loopbackFault(request, deps)
  if (loopback !== null) return refuse(loopback)
  const closed = await closedDoors(request)
  if (closed.length > 0) {
    return refuse(
      `${deps.selfName()} cannot reach ${closed.join(', ')}; open it, or mend the address`,
    )
  }

  const newcomer = describe(request, { role, ...keys }, deps.random)
  const result = await deps.propose(deps.policy.admit(newcomer, deps.clock.nowMs()))
  if (result.kind === 'refused') return refuse(`the cluster refused it: ${result.refusal.code}`)
  const { node, name } = newcomer
  deps.log.info({ node, name, role, remote: remoteHost }, 'node admitted')
  const { clusterId, trustedPem, gossipKeys } = authority
  const nowMs = deps.clock.nowMs()
  const subject = { node, clusterId, role, ...keys }
  return {
    kind: 'accepted',
    nodeId: node,
    clusterId,
    role,
    certificatePem: issueChain(authority, subject, nowMs),
    caCertificatesPem: trustedPem,
    gossipKeys,
    members: deps.policy.members(deps.catalog()),
    nowMs,
    yourAddress: remoteHost,
  }
}

function clockFault({ nowMs }: JoinRequest, { clock, selfName }: AdmitDeps): string | null {
  const aheadMs = nowMs === undefined ? 0 : nowMs - clock.nowMs()
  if (Math.abs(aheadMs) <= clockDifferenceMsMax) return null
  const minutes = Math.round(Math.abs(aheadMs) / 60_000)
  return `its clock is ${minutes} minutes ${aheadMs > 0 ? 'ahead of' : 'behind'} that of ${selfName()}`
}

/** A node on another machine could never reach a cluster whose managers all advertise loopback. */
function loopbackFault(request: JoinRequest, { policy, catalog }: AdmitDeps): string | null {
  const managers = policy.members(catalog()).filter(({ role }) => role === 'manager')
  const [first] = managers
  if (first === undefined || isLocalOnly(request) || !managers.every(isLocalOnly)) return null
  return `${first.name} advertises the loopback address ${first.gossipAddress}; restart it with an --advertise-addr that other machines can reach`
}

const isLocalOnly = ({ gossipAddress }: { readonly gossipAddress: string }): boolean =>
  isLoopbackIp(parseHostPort(gossipAddress)?.host ?? '')

function roleOfSecret(secret: string, authority: ClusterSecrets): NodeRole | null {
  if (isSameSecret(secret, authority.joinSecrets.manager)) return 'manager'
  if (isSameSecret(secret, authority.joinSecrets.worker)) return 'worker'
  return null
}

function describe(
  request: JoinRequest,
  proven: { readonly role: NodeRole; readonly peerId: string; readonly publicKey: Uint8Array },
  random: Random,
): JoiningNode {
  const node = nodeId(generateId(random))
  return {
    node,
    role: proven.role,
    name: request.name,
    peerId: proven.peerId,
    keyDigest: keyDigest(proven.publicKey),
    raftId: raftIdOf(node),
    gossipAddress: request.gossipAddress,
    controlAddress: request.controlAddress,
    dataPathAddress: request.dataPathAddress,
    availability: request.availability,
    description: request.description,
  }
}

/** A manager whose address is wrong, or behind a closed port, would only cost the cluster its quorum. */
async function closedDoors(request: JoinRequest): Promise<string[]> {
  const { word, controlAddress, gossipAddress, dataPathAddress } = request
  const doors: readonly PortAddress[] = [
    { protocol: 'tcp', address: controlAddress },
    { protocol: 'tcp', address: gossipAddress },
    { protocol: 'udp', address: gossipAddress },
    { protocol: 'tcp', address: dataPathAddress },
  ]
  const reasons = await Promise.all(doors.map((door) => probePort(door, word)))
  return doors.flatMap(({ protocol, address }, at) => {
    const reason = reasons[at] ?? null
    return reason === null ? [] : [`${address}/${protocol} (${reason})`]
  })
}

function notHere({ policy, catalog }: AdmitDeps): string {
  const managers = policy.members(catalog()).filter(({ role }) => role === 'manager')
  const known = managers.map(({ controlAddress }) => controlAddress).join(', ')
  return `this node is a worker; join through a manager: ${known}`
}

const refuse = (reason: string): JoinRefused => ({ kind: 'refused', reason })
