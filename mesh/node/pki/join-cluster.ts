import { familyOf } from '../../base/address-family.ts'
import { formatHostPort, parseHostPort } from '../../base/host-port.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import { createCertificateRequest } from '../../identity/certificate-request.ts'
import { newKeyTypes } from '../../identity/key-types.ts'
import { generateNodeKeys } from '../../identity/keys.ts'
import { requestJoin } from '../../transport/control/join-client.ts'
import { probeTcpConnect } from '../../transport/control/reachability.ts'
import { sourceAddressFor } from '../../transport/local-address.ts'
import { maxManagersProbed } from '../../wire/join-message.ts'
import { maxConsensusWaitMs } from '../consensus/consensus-wait.ts'
import type { JoinParams, MeshNodeDeps, NodeRegistration } from '../mesh-node-options.ts'
import type { NodeState } from '../node-state.ts'

/** The registration as it is sent in a join request. */
export interface JoinRegistration extends NodeRegistration {
  /** The nonce that this node's ports reply with during the join. */
  readonly nonce: string
}

/**
 * The joining node's side of a join: generates keys, sends a CSR, and returns the state to save.
 *
 * @throws MeshError `join/…`, as `requestJoin` does, and `join/no-path` if neither this node nor a
 *   manager can dial the other.
 */
export async function joinCluster(
  target: JoinParams,
  registration: JoinRegistration,
  deps: Pick<MeshNodeDeps, 'clock' | 'log' | 'detours'>,
): Promise<NodeState> {
  // The type depends on the cluster's roots, which only the handshake shows.
  const keysByType = {
    [newKeyTypes.node]: await generateNodeKeys(newKeyTypes.node),
    [newKeyTypes.nodeUnderOtherRoot]: await generateNodeKeys(newKeyTypes.nodeUnderOtherRoot),
  }
  const joined = await requestJoin({
    ...target,
    // A slow manager admits the node even if it has stopped waiting.
    replyTimeoutMs: target.timeoutMs + 2 * maxConsensusWaitMs,
    clock: deps.clock,
    createSmallSegmentSocket: deps.detours?.createSmallSegmentSocket,
    checkManagers,
    request: (keyType) => ({
      certificateRequest: createCertificateRequest(keysByType[keyType]),
      ...registration,
      ...(target.adoptsDataPathPort === true && { adoptsDataPathPort: true }),
    }),
  })

  if (joined.clockWarning !== undefined) {
    deps.log.warn(joined.clockWarning, "this machine's clock differs from the manager's")
  }
  if (joined.accepted.warning !== undefined) deps.log.warn({}, joined.accepted.warning)

  const { nodeId, clusterId, role, certificatePem, caCertificatesPem } = joined.accepted
  const { gossipKeys, members } = joined.accepted
  for (const { node, role } of members) {
    if (joined.hasSmallSegments && role === 'manager') deps.detours?.reportHandshakeTimeout(node)
  }
  await warnOfUnreachableManagers(members, deps.log)
  return {
    identity: {
      ...keysByType[joined.keyType],
      nodeId,
      clusterId,
      role,
      certificatePem,
      caCertificatesPem,
    },
    knownPeers: { gossipKeys, members },
  }
}

/** A TCP port of a manager. `reason` says why this node cannot dial it, and is null if it can. */
interface ManagerProbe {
  readonly name: string
  readonly address: string
  readonly reason: string | null
}

/** Dials the managers, and returns the results for their gossip ports and for their data paths. */
function probeManagers(members: readonly MemberAddress[]): Promise<ManagerProbe[][]> {
  const managers = members.filter(({ role }) => role === 'manager').slice(0, maxManagersProbed)
  const probeAll = (port: 'gossipAddress' | 'dataPathAddress'): Promise<ManagerProbe[]> =>
    Promise.all(managers.map((manager) => probeManager(manager, manager[port])))
  return Promise.all([probeAll('gossipAddress'), probeAll('dataPathAddress')])
}

/** Dials the advertised address if this machine has a route to it, or else the secondary one. */
async function probeManager(manager: MemberAddress, advertised: string): Promise<ManagerProbe> {
  const { name, secondaryHost } = manager
  const { host = '', port = 0 } = parseHostPort(advertised) ?? {}
  const hasRoute = (await sourceAddressFor(host)) !== null
  if (!hasRoute && secondaryHost === undefined) {
    const reason = `it has only ${familyOf(host)}, and this machine has no ${familyOf(host)} route to it`
    return { name, address: advertised, reason }
  }
  const address = formatHostPort({ host: (!hasRoute && secondaryHost) || host, port })
  return { name, address, reason: await probeTcpConnect(address) }
}

/**
 * Throws `join/no-path` unless this node can dial the gossip port and the data path of some
 * manager. A node that cannot be dialled gets its catalog and all traffic on connections that it
 * opens.
 */
async function checkManagers(managers: readonly MemberAddress[], finding: string): Promise<void> {
  const closed = (await probeManagers(managers))
    .filter((probes) => probes.every(({ reason }) => reason !== null))
    .flat()
    .map(({ name, address, reason }) => `${name} at ${address}/tcp (${reason})`)
  if (closed.length === 0) return
  const reason = `this node cannot dial ${closed.join(', ')}, and ${finding}`
  throw new MeshError({ code: 'join/no-path', reason })
}

/**
 * Logs a warning for each port of a manager that this node cannot dial. The manager has checked the
 * opposite direction.
 */
async function warnOfUnreachableManagers(
  members: readonly MemberAddress[],
  log: Log,
): Promise<void> {
  for (const { address, reason } of (await probeManagers(members)).flat()) {
    if (reason !== null) {
      log.warn({ address, protocol: 'tcp', reason }, 'cannot reach a manager from here')
    }
  }
}
