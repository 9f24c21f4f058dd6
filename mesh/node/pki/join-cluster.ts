import type { Log } from '../../base/log.ts'
import type { MemberAddress } from '../../catalog/policy.ts'
import { createCertificateRequest } from '../../identity/certificate-request.ts'
import { generateNodeKeys } from '../../identity/keys.ts'
import { requestJoin } from '../../transport/control/join-client.ts'
import { probeTcpConnect } from '../../transport/control/reachability.ts'
import { maxConsensusWaitMs } from '../consensus/consensus-wait.ts'
import type { JoinParams, MeshNodeDeps, NodeRegistration } from '../mesh-node-options.ts'
import type { NodeState } from '../node-state.ts'

/** Probing more managers would only slow down a join behind a firewall. */
const maxManagersProbed = 3

/** The registration as it is sent in a join request. */
export interface JoinRegistration extends NodeRegistration {
  /** The nonce that this node's ports reply with during the join. */
  readonly nonce: string
}

/**
 * The joining node's side of a join: generates keys, sends a CSR, and returns the state to save.
 *
 * @throws MeshError `join/…`, as `requestJoin` does.
 */
export async function joinCluster(
  target: JoinParams,
  registration: JoinRegistration,
  deps: Pick<MeshNodeDeps, 'clock' | 'log'>,
): Promise<NodeState> {
  const keys = await generateNodeKeys()
  const joined = await requestJoin({
    ...target,
    // A slow manager admits the node even if it has stopped waiting.
    replyTimeoutMs: target.timeoutMs + 2 * maxConsensusWaitMs,
    clock: deps.clock,
    request: {
      certificateRequest: createCertificateRequest(keys),
      ...registration,
      ...(target.adoptsDataPathPort === true && { adoptsDataPathPort: true }),
    },
  })
  if (joined.clockWarning !== undefined) {
    deps.log.warn(joined.clockWarning, "this machine's clock differs from the manager's")
  }
  if (joined.accepted.warning !== undefined) deps.log.warn({}, joined.accepted.warning)
  const { nodeId, clusterId, role, certificatePem, caCertificatesPem } = joined.accepted
  const { gossipKeys, members } = joined.accepted
  await warnOfUnreachableManagers(members, deps.log)
  return {
    identity: { ...keys, nodeId, clusterId, role, certificatePem, caCertificatesPem },
    knownPeers: { gossipKeys, members },
  }
}

/** Checks the direction from this node to the managers. The manager has checked the other one. */
async function warnOfUnreachableManagers(
  members: readonly MemberAddress[],
  log: Log,
): Promise<void> {
  const managers = members.filter(({ role }) => role === 'manager').slice(0, maxManagersProbed)
  const addresses = managers.flatMap((each) => [each.gossipAddress, each.dataPathAddress])
  const reasons = await Promise.all(addresses.map((address) => probeTcpConnect(address)))
  for (const [at, address] of addresses.entries()) {
    const reason = reasons[at] ?? null
    if (reason !== null)
      log.warn({ address, protocol: 'tcp', reason }, 'cannot reach a manager from here')
  }
}
