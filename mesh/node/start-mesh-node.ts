import { parseHostPort } from '../base/host-port.ts'
import { generateId } from '../base/ids.ts'
import type { MemberMeta } from '../membership/types.ts'
import { Libp2pTransport } from '../transport/libp2p/libp2p-transport.ts'
import { isLocalAddress, isWildcard } from '../transport/local-address.ts'
import { EncryptedUdp } from '../transport/udp/encrypted-udp.ts'
import { recordsTopic } from '../wire/discovery-message.ts'
import { bootstrapLog } from './consensus/bootstrap-log.ts'
import { forceNewCluster } from './consensus/force-new-cluster.ts'
import { clearRaftFiles, openRaftLog, raftIdOf } from './consensus/raft-incarnation.ts'
import { DiscoveryDriver } from './gossip/discovery-driver.ts'
import { MembershipDriver } from './gossip/membership-driver.ts'
import { recordTrust } from './gossip/record-signer.ts'
import { LocalMeshNode } from './local-mesh-node.ts'
import { MemberRegistry } from './member-registry.ts'
import type { MeshNodeDeps, MeshNodeOptions } from './mesh-node-options.ts'
import { saveNodeState } from './node-state.ts'
import { DuplicateIdentityDetector } from './pki/duplicate-identity.ts'
import { enterCluster, type StartResult } from './pki/start-mode.ts'
import { RoleManager } from './role-manager.ts'
import { RoleTransport } from './role-transport.ts'

/**
 * A member of a cluster, running: resumes, joins or founds, then starts one driver per pure machine.
 * Rejects with `join/…`, `storage/…` and `transport/cannot-listen`.
 */
export async function startMeshNode(
  options: MeshNodeOptions,
  deps: MeshNodeDeps,
): Promise<StartedNode> {
  const opened = new AsyncDisposableStack()
  try {
    return await start(options, deps, opened)
  } catch (error) {
    // What stayed open would answer for this node, and keep its process alive.
    await opened.disposeAsync()
    throw error
  }
}

interface StartedNode {
  readonly node: LocalMeshNode
  readonly how: StartResult['how']
}

/** Reading order is start order; `opened` ends it in reverse, now or when the node stops. */
async function start(
  options: MeshNodeOptions,
  deps: MeshNodeDeps,
  opened: AsyncDisposableStack,
): Promise<StartedNode> {
  const entrance = await enterCluster(options, deps)
  const { state, how } = entrance
  const { identity, acquaintance } = state
  const self = identity.nodeId
  const roster = new MemberRegistry(deps.policy, acquaintance.members)
  const listen = { host: options.listenHost, port: options.gossipPort }
  const transport = await Libp2pTransport.create(
    {
      identity,
      listen,
      topics: [recordsTopic],
      isMember: (peer) => roster.isMember(peer),
      mayLead: (node, issuedAtMs) => roster.mayLead(node, issuedAtMs),
    },
    { ...deps, log: deps.log.child('transport') },
  )
  opened.defer(() => transport.stop())
  const keys = acquaintance.gossipKeys.map((key) => Buffer.from(key, 'base64'))
  const datagrams = await EncryptedUdp.open({ listen, keys }, { log: deps.log.child('swim') })
  opened.defer(() => datagrams.close())
  const meta = metaOf(options)
  const membership = new MembershipDriver({ datagrams, transport, ...deps }, { self, meta })
  opened.defer(() => membership.stop())
  const twins = new DuplicateIdentityDetector({
    ...deps,
    self,
    address: () => membership.meta.gossipAddress,
    knownAddress: () => roster.members.find(({ node }) => node === self)?.gossipAddress,
    whoAnswers: async (at) =>
      (await isOwnSocket(at, options)) ? null : transport.probeIdentity(at),
  })
  await twins.refuse(membership)
  membership.onTwin((at) => twins.found(at))
  opened.defer(twins.watch())
  const { logBytesMax } = options
  const around = {
    transport: new RoleTransport(transport),
    roster,
    ...(logBytesMax !== undefined && { logBytesMax }),
  }
  await prepareLog(entrance, deps)
  if (options.forceNewCluster === true && how === 'resumed') await forceNewCluster(identity, deps)
  const standing = await RoleManager.open({ ...deps, ...around, self }, identity)
  opened.defer(() => standing.stop())
  standing.onIdentity((renewed) => transport.useIdentity(renewed))
  const discovery = new DiscoveryDriver(
    {
      transport,
      ...deps,
      isMember: (node) => roster.has(node),
      trust: recordTrust(identity, roster),
    },
    { self, epoch: deps.clock.nowMs() },
  )
  opened.defer(() => discovery.stop())
  const parts = { acquaintance, roster, transport, datagrams, membership, discovery, standing }
  const node = new LocalMeshNode({ ...parts, opened }, deps)
  await transport.start()
  return { node, how }
}

const metaOf = ({ facts }: MeshNodeOptions): MemberMeta => ({
  name: facts.name,
  gossipAddress: facts.gossipAddress,
  controlAddress: facts.controlAddress,
  dataPathAddress: facts.dataPathAddress,
})

/** A node that moves between two addresses of its machine still answers at the former one itself. */
async function isOwnSocket(address: string, options: MeshNodeOptions): Promise<boolean> {
  const target = parseHostPort(address)
  if (target?.port !== options.gossipPort) return false
  if (!isWildcard(options.listenHost)) return target.host === options.listenHost
  return isLocalAddress(target.host)
}

/** A founder has its log before it has its identity: crashed in between, it founds anew. */
async function prepareLog(entrance: StartResult, deps: MeshNodeDeps): Promise<void> {
  const { state, how, founding } = entrance
  if (how !== 'founded') return
  await clearRaftFiles(deps.disk)
  const life = { raftId: raftIdOf(state.identity.nodeId), hasLog: false }
  const storage = await openRaftLog(life, { disk: deps.disk, log: deps.log.child('raft') })
  const transaction = {
    request: generateId(deps.random),
    atMs: deps.clock.nowMs(),
    changes: founding,
  }
  await bootstrapLog(storage, state.identity.nodeId, transaction)
  await storage.close()
  await saveNodeState(deps.disk, state)
}
