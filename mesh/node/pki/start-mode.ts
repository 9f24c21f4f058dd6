import { randomBytes } from 'node:crypto'
import { parseHostPort } from '../../base/host-port.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { Change } from '../../catalog/types.ts'
import { caDigest, parseJoinToken } from '../../identity/join-token.ts'
import { startReachabilityResponder } from '../../transport/control/reachability.ts'
import { clearRaftFiles, raftIdOf, saveRaftIncarnation } from '../consensus/raft-incarnation.ts'
import type { JoinParams, MeshNodeDeps, MeshNodeOptions } from '../mesh-node-options.ts'
import { loadNodeState, saveNodeState, type NodeState } from '../node-state.ts'
import { bootstrapCluster } from './bootstrap-cluster.ts'
import { joinCluster } from './join-cluster.ts'

/** The node's state, and how it was obtained. */
export interface StartResult {
  readonly state: NodeState
  readonly mode: 'resumed' | 'joined' | 'bootstrapped'
  /** The first transaction of a new cluster. Empty unless `mode` is `bootstrapped`. */
  readonly initialChanges: readonly Change[]
}

/**
 * Selects the start mode: resumes from saved state, else joins if there is a token, else bootstraps
 * a cluster.
 *
 * @throws MeshError `join/…`, `storage/corrupt`, `recovery/no-state` or
 *   `transport/cannot-listen`.
 */
export async function resumeJoinOrBootstrap(
  options: MeshNodeOptions,
  deps: MeshNodeDeps,
): Promise<StartResult> {
  const saved = await loadNodeState(deps.disk)
  if (saved !== null) {
    if (options.join !== null) checkSameCluster(saved, options.join)
    return { state: saved, mode: 'resumed', initialChanges: [] }
  }
  if (options.forceNewCluster === true) throw new MeshError({ code: 'recovery/no-state' })

  // Binding the ports now detects conflicts before the node bootstraps or joins.
  const nonce = randomBytes(16).toString('hex')
  await using scope = new AsyncDisposableStack()
  scope.use(await startReachabilityResponder({ ...portsOf(options), nonce }))

  if (options.join !== null) {
    const state = await joinCluster(options.join, { ...options.registration, nonce }, deps)
    await initRaftFiles(state, deps)
    await saveNodeState(deps.disk, state)
    return { state, mode: 'joined', initialChanges: [] }
  }

  // The caller saves this state after it has written the log.
  const { state, changes } = await bootstrapCluster(options, deps)
  return { state, mode: 'bootstrapped', initialChanges: changes }
}

/**
 * Deletes old Raft files after a join, and saves a manager's first Raft id. It runs before the
 * identity is saved, because a manager with an identity but no Raft id counts as damaged.
 */
async function initRaftFiles({ identity }: NodeState, { disk }: MeshNodeDeps): Promise<void> {
  // There is no identity yet, so any existing log was never part of a cluster.
  await clearRaftFiles(disk)
  if (identity.role !== 'manager') return
  await saveRaftIncarnation(disk, { raftId: raftIdOf(identity.nodeId), hasLog: false })
}

function portsOf(options: MeshNodeOptions) {
  const { controlAddress, gossipAddress, dataPathAddress } = options.registration
  const { listenHost: host, dataPathHost = host, controlPort = portOf(controlAddress) } = options
  const udpPort = portOf(gossipAddress)
  const dataPath = { host: dataPathHost, port: portOf(dataPathAddress) }
  return { host, tcpPorts: [controlPort, udpPort], udpPort, dataPath }
}

const portOf = (address: string): number => parseHostPort(address)?.port ?? 0

/**
 * Throws unless the join token names the cluster that this node already belongs to. `--join` may
 * stay in a service unit's command line, as long as its token is for the same cluster.
 */
function checkSameCluster(state: NodeState, join: JoinParams): void {
  const token = parseJoinToken(join.token)
  if ('refused' in token) {
    throw new MeshError({ code: 'join/token-malformed', reason: token.refused })
  }
  const { caCertificatesPem, formerDigests = [] } = state.identity
  const digests = [...caCertificatesPem.map(caDigest), ...formerDigests]
  if (!digests.includes(token.caDigest)) {
    throw new MeshError({ code: 'join/member-elsewhere', node: state.identity.nodeId })
  }
}
