import { parseHostPort } from '../../base/host-port.ts'
import { generateId, nodeId, type NodeRole } from '../../base/ids.ts'
import { isLoopbackIp } from '../../base/ip-address.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { ClusterCa, ClusterSecrets, JoiningNode } from '../../catalog/policy.ts'
import type { ApplyResult, CatalogReader, Change } from '../../catalog/types.ts'
import { verifyCertificateRequest, type VerifiedKeys } from '../../identity/certificate-request.ts'
import { signNodeCertificate, type CaClientIdentity } from '../../identity/external-ca.ts'
import { isSameSecret } from '../../identity/join-token.ts'
import { newKeyTypes, nodeKeyTypeUnder } from '../../identity/key-types.ts'
import { keyDigest } from '../../identity/pem.ts'
import { toMemberMeta } from '../../membership/types.ts'
import { probePort, type PortAddress } from '../../transport/control/reachability.ts'
import {
  maxManagersProbed,
  withSeenHost,
  type JoinRefused,
  type JoinReply,
  type JoinRequest,
} from '../../wire/join-message.ts'
import { raftIdOf } from '../consensus/raft-incarnation.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

/**
 * Largest difference between the clocks of a joining node and this manager. Certificates are
 * backdated by an hour, so nodes whose clocks differ by more would reject each other's new
 * certificates. Each node may differ from this manager by half of that.
 */
const maxClockSkewMs = 1800 * 1000

const outboundOnlyNotice =
  'the node has joined as outbound only: it is reached through connections that it opens, and cannot be promoted'
const udpNotice = 'the node has joined, and is probed over TCP instead'

export interface AdmitDeps extends Pick<MeshNodeDeps, 'policy' | 'clock' | 'random' | 'log'> {
  readonly catalog: () => CatalogReader
  /** A linearizable read, so that a token rotation on another manager takes effect at once. */
  readonly barrier: () => Promise<void>
  /** This manager's name, for messages. */
  readonly selfName: () => string
  /** This manager's certificate and key, for an external CA that asks for a client certificate. */
  readonly identity?: CaClientIdentity
  readonly propose: (changes: readonly Change[]) => Promise<ApplyResult>
}

/**
 * The manager's side of a join. It checks the token's secret, which selects the role, then the
 * clock, the CSR and the node's ports. It hands out the certificate only after the node is in the
 * catalog.
 */
export async function admitNode(
  received: JoinRequest,
  remoteHost: string,
  deps: AdmitDeps,
): Promise<JoinReply> {
  const request = withSeenHost(received, remoteHost)
  const reply = await admit(request, remoteHost, deps).catch((error: unknown) => {
    if (!(error instanceof MeshError)) throw error
    return { ...refuse(explainTemporaryFailure(error, received, deps)), isTemporary: true }
  })
  if (reply.kind === 'refused' && reply.dataPathPort === undefined && !reply.managers) {
    deps.log.warn({ remote: remoteHost, reason: reply.reason }, 'join refused')
  }
  return reply
}

/**
 * Words a fault that interrupted a join for the joining node. It names the unreachable managers
 * only if the client has a valid token, by the local catalog.
 */
function explainTemporaryFailure(
  { fault }: MeshError,
  { secret }: JoinRequest,
  deps: AdmitDeps,
): string {
  const { code, unreachable } = fault
  if (code === 'ca/unavailable') return String(fault.reason)
  if (code !== 'raft/no-leader') {
    return `the manager ${deps.selfName()} could not complete the join: ${code}`
  }
  const ca = deps.policy.clusterCa(deps.catalog())
  const hasValidToken = ca !== null && roleOfSecret(secret, ca) !== null
  const missing = hasValidToken ? [unreachable].flat().join(', ') : ''
  const reason = 'the cluster has no leader now'
  return missing === '' ? reason : `${reason}; managers that cannot be reached: ${missing}`
}

async function admit(
  request: JoinRequest,
  remoteHost: string,
  deps: AdmitDeps,
): Promise<JoinReply> {
  if (deps.policy.clusterCa(deps.catalog()) === null) return refuse(explainNotManager(deps))
  await deps.barrier()
  const ca = deps.policy.clusterCa(deps.catalog())
  if (ca === null) return refuse(explainNotManager(deps))

  // Check the token first, and then the rest of the request.
  const role = roleOfSecret(request.secret, ca)
  if (role === null) {
    return { ...refuse('the token is not valid (wrong, or rotated since)'), isWrongToken: true }
  }
  const skew = checkClockSkew(request, deps)
  if (skew !== null) return { ...refuse(skew), isClockSkew: true }
  const keys = verifyCertificateRequest(request.certificateRequest)
  if ('refused' in keys) return refuse(keys.refused)
  const keyRefusal = checkKeys(keys, ca, deps)
  if (keyRefusal !== null) return keyRefusal
  const refusal = deps.policy.explainRefusal?.(deps.catalog(), role, request.description)
  if (refusal) return refuse(refusal)

  const loopback = checkLoopback(request, deps)
  if (loopback !== null) return refuse(loopback)
  const dataPathPort = request.adoptsDataPathPort && deps.policy.dataPathPort?.(deps.catalog())
  if (dataPathPort && dataPathPort !== parseHostPort(request.dataPathAddress)?.port) {
    return { ...refuse(`the cluster's data path port is ${dataPathPort}`), dataPathPort }
  }

  // Dial the node's ports. A worker may join even if they are closed.
  const unreachable = await findUnreachablePorts(request)
  const isOutboundOnly = unreachable.some(({ protocol }) => protocol === 'tcp')
  const closedPorts = unreachable.map(({ text }) => text).join(', ')
  const finding = `the manager ${deps.selfName()} cannot reach ${closedPorts}`
  if (isOutboundOnly && role === 'manager') {
    const obstacle = 'a manager must accept connections, and only a worker need not'
    return refuse(`${finding}; open the port, or correct the address; ${obstacle}`)
  }
  if (isOutboundOnly && request.probesManagers === true) {
    const managers = deps.policy.members(deps.catalog()).filter((it) => it.role === 'manager')
    return { ...refuse(finding), managers: managers.slice(0, maxManagersProbed) }
  }
  const consequence = isOutboundOnly ? outboundOnlyNotice : udpNotice
  const warning = unreachable.length > 0 ? `${finding}; ${consequence}` : null

  const node = nodeId(generateId(deps.random))
  const joining: JoiningNode = {
    ...toMemberMeta(request),
    node,
    role,
    peerId: keys.peerId,
    keyDigest: keyDigest(keys.publicKey),
    keyType: keys.keyType,
    raftId: raftIdOf(node),
    availability: request.availability,
    description: request.description,
    ...(isOutboundOnly && { isOutboundOnly }),
  }
  const { clusterId, trustedPem, gossipKeys } = ca

  // Signed first, so that a failure of an external CA leaves no node in the catalog.
  const certificatePem = await signNodeCertificate(ca, { node, clusterId, role, ...keys }, deps)
  const changes = deps.policy.admit(joining, deps.clock.nowMs(), deps.catalog())
  const result = await deps.propose(changes)
  if (result.kind === 'refused') {
    return refuse(`the catalog rejected the node: ${result.refusal.code}`)
  }

  deps.log.info({ node, name: request.name, role, remote: remoteHost }, 'node admitted')
  if (warning !== null) deps.log.warn({ node, name: request.name }, warning)
  return {
    kind: 'accepted',
    nodeId: node,
    clusterId,
    role,
    certificatePem,
    caCertificatesPem: trustedPem,
    gossipKeys,
    members: deps.policy.members(deps.catalog()),
    nowMs: deps.clock.nowMs(),
    yourAddress: remoteHost,
    ...(warning !== null && { warning }),
  }
}

function checkKeys(keys: VerifiedKeys, ca: ClusterCa, deps: AdmitDeps): JoinRefused | null {
  // libp2p tells connections apart by peer id, so a second node with a member's could get its messages.
  if (deps.policy.members(deps.catalog()).some(({ peerId }) => peerId === keys.peerId)) {
    return refuse('another node has this peer id')
  }

  // The node has chosen its key by the roots in the handshake, and a rotation may have begun since.
  if (keys.keyType === newKeyTypes.node && nodeKeyTypeUnder(ca.trustedPem) !== keys.keyType) {
    return { ...refuse(`the cluster's CA no longer takes ${keys.keyType} keys`), isTemporary: true }
  }
  return null
}

function checkClockSkew({ nowMs }: JoinRequest, { clock, selfName }: AdmitDeps): string | null {
  const aheadMs = nowMs - clock.nowMs()
  if (Math.abs(aheadMs) <= maxClockSkewMs) return null
  const minutes = Math.round(Math.abs(aheadMs) / 60_000)
  return `its clock is ${minutes} minutes ${aheadMs > 0 ? 'ahead of' : 'behind'} that of ${selfName()}`
}

/**
 * Returns why the node cannot join because the managers advertise loopback addresses, or null. A
 * node on another machine could never reach a cluster whose managers all advertise loopback.
 */
function checkLoopback(request: JoinRequest, { policy, catalog }: AdmitDeps): string | null {
  const managers = policy.members(catalog()).filter(({ role }) => role === 'manager')
  const [first] = managers
  if (first === undefined || isLocalOnly(request) || !managers.every(isLocalOnly)) return null
  return `the node ${first.name} advertises the loopback address ${first.gossipAddress}; restart it with an --advertise-addr that other machines can reach`
}

const isLocalOnly = ({ gossipAddress }: { readonly gossipAddress: string }): boolean =>
  isLoopbackIp(parseHostPort(gossipAddress)?.host ?? '')

function roleOfSecret(secret: string, ca: ClusterSecrets): NodeRole | null {
  if (isSameSecret(secret, ca.joinSecrets.manager)) return 'manager'
  if (isSameSecret(secret, ca.joinSecrets.worker)) return 'worker'
  return null
}

/** Returns the ports that do not reply with the request's nonce, each with a text for the operator. */
async function findUnreachablePorts(
  request: JoinRequest,
): Promise<{ readonly protocol: PortAddress['protocol']; readonly text: string }[]> {
  const { nonce, controlAddress, gossipAddress, dataPathAddress } = request
  const ports: readonly PortAddress[] = [
    { protocol: 'tcp', address: controlAddress },
    { protocol: 'tcp', address: gossipAddress },
    { protocol: 'udp', address: gossipAddress },
    { protocol: 'tcp', address: dataPathAddress },
  ]
  const reasons = await Promise.all(ports.map((port) => probePort(port, nonce)))
  return ports.flatMap(({ protocol, address }, at) => {
    const reason = reasons[at] ?? null
    return reason === null ? [] : [{ protocol, text: `${address}/${protocol} (${reason})` }]
  })
}

function explainNotManager({ policy, catalog }: AdmitDeps): string {
  const managers = policy.members(catalog()).filter(({ role }) => role === 'manager')
  const addresses = managers.map(({ controlAddress }) => controlAddress).join(', ')
  return `this node is a worker; join through a manager: ${addresses}`
}

const refuse = (reason: string): JoinRefused => ({ kind: 'refused', reason })
