import { sleep, type Clock } from '../base/clock.ts'
import { DilatedClock } from '../base/dilated-clock.ts'
import { formatHostPort, parseHostPort } from '../base/host-port.ts'
import { generateId, type NodeId } from '../base/ids.ts'
import type { MemberAddress } from '../catalog/policy.ts'
import { restoringKey } from '../discovery/limits.ts'
import { toMemberMeta } from '../membership/types.ts'
import { Libp2pTransport } from '../transport/libp2p/libp2p-transport.ts'
import { isLocalAddress, isWildcard } from '../transport/local-address.ts'
import { EncryptedUdp } from '../transport/udp/encrypted-udp.ts'
import { recordsTopic } from '../wire/discovery-message.ts'
import { bootstrapLog } from './consensus/bootstrap-log.ts'
import { forceNewCluster } from './consensus/force-new-cluster.ts'
import { clearRaftFiles, openRaftLog, raftIdOf } from './consensus/raft-incarnation.ts'
import { defaultMaxLogBytes } from './consensus/snapshotter.ts'
import { DiscoveryDriver } from './gossip/discovery-driver.ts'
import { MembershipDriver } from './gossip/membership-driver.ts'
import { createRecordSigner } from './gossip/record-signer.ts'
import { LocalMeshNode } from './local-mesh-node.ts'
import { MemberRegistry } from './member-registry.ts'
import type { MeshNodeDeps, MeshNodeOptions } from './mesh-node-options.ts'
import { saveNodeState } from './node-state.ts'
import { DuplicateIdentityDetector } from './pki/duplicate-identity.ts'
import { resumeJoinOrBootstrap, type StartResult } from './pki/start-mode.ts'
import { RoleManager } from './role-manager.ts'
import { RoleTransport } from './role-transport.ts'

/**
 * The composition root of the mesh. Resumes, joins or bootstraps a cluster, and starts all
 * components.
 *
 * @throws MeshError `join/…`, `storage/…`, `recovery/…`, `membership/…` or
 *   `transport/cannot-listen`.
 */
export async function startMeshNode(
  options: MeshNodeOptions,
  deps: MeshNodeDeps,
): Promise<StartedNode> {
  const resources = new AsyncDisposableStack()
  try {
    return await start(options, deps, resources)
  } catch (error) {
    // An open socket would still respond for this node, and keep the process alive.
    await resources.disposeAsync()
    throw error
  }
}

interface StartedNode {
  readonly node: LocalMeshNode
  readonly mode: StartResult['mode']
}

/** Starts the components in the order written. `resources` stops them in reverse. */
async function start(
  options: MeshNodeOptions,
  deps: MeshNodeDeps,
  resources: AsyncDisposableStack,
): Promise<StartedNode> {
  const started = await resumeJoinOrBootstrap(options, deps)
  const { state, mode } = started
  const { identity, knownPeers } = state
  const self = identity.nodeId
  const registry = new MemberRegistry(deps.policy, knownPeers.members)

  const listen = { host: options.listenHost, port: options.gossipPort }
  const peerClock = new DilatedClock(deps.clock)
  const transport = await Libp2pTransport.create(
    {
      identity,
      version: options.version,
      listen,
      topics: [recordsTopic],
      isMember: (peer) => registry.isMember(peer),
      mayLead: (node, issuedAtMs) => registry.mayLead(node, issuedAtMs),
    },
    { ...deps, clock: peerClock, log: deps.log.child('transport') },
  )
  resources.defer(() => transport.stop())
  const keys = knownPeers.gossipKeys.map((key) => Buffer.from(key, 'base64'))
  const datagrams = await EncryptedUdp.open({ listen, keys }, { log: deps.log.child('swim') })
  resources.defer(() => datagrams.close())

  const meta = toMemberMeta(options.registration)
  const signer = createRecordSigner(identity, registry)
  const isOutboundOnly = (id: NodeId): boolean =>
    registry.members.find(({ node }) => node === id)?.isOutboundOnly === true
  // Providers take datagrams to private addresses for a scan, and may lock the server.
  const datagramAddressOf = (id: NodeId, address: string): string | null => {
    const isOutOfReach = id !== self && isOutboundOnly(id) && deps.detours?.isDirect(id) === false
    return isOutOfReach ? null : registry.addressFrom(self, id, address)
  }
  const membership = new MembershipDriver(
    { datagrams, transport, signer, isOutboundOnly, datagramAddressOf, peerClock, ...deps },
    { self, meta },
  )
  resources.defer(() => membership.stop())

  // Before this node acts in the cluster, make sure that no other process has its identity.
  const duplicates = new DuplicateIdentityDetector({
    ...deps,
    self,
    address: () => membership.meta.gossipAddress,
    knownAddress: () => registry.members.find(({ node }) => node === self)?.gossipAddress,
    probeIdentity: async (at) =>
      (await isOwnSocket(at, options)) ? null : transport.probeIdentity(at),
  })
  await duplicates.checkAtStart(membership)
  membership.onDuplicateIdentity((at) => duplicates.onDuplicate(at))
  resources.defer(duplicates.watch())

  // Open the catalog: Raft on a manager, or a replica on a worker.
  const maxLogBytes = options.maxLogBytes ?? defaultMaxLogBytes
  const isDead = (node: string): boolean =>
    membership.members().some(({ id, state }) => id === node && state === 'dead')
  const roleDeps = {
    ...deps,
    self,
    registry,
    isDead,
    maxLogBytes,
    peerClock,
    transport: new RoleTransport(transport),
  }
  await persistBootstrap(started, deps)
  if (options.forceNewCluster === true && mode === 'resumed') await forceNewCluster(identity, deps)
  const roles = await RoleManager.open(roleDeps, identity)
  resources.defer(() => roles.stop())
  roles.onIdentity((renewed) => transport.useIdentity(renewed))

  const discovery = new DiscoveryDriver(
    { ...deps, clock: peerClock, transport, signer, isMember: (node) => registry.has(node) },
    { self, epoch: deps.clock.nowMs() },
  )
  resources.defer(() => discovery.stop())
  if (options.isRestoring === true) discovery.publish(restoringKey, true)

  const components = { knownPeers, registry, transport, datagrams, membership, discovery, roles }
  const seedAddress = seedAddressOf(options, registry.members)
  const node = new LocalMeshNode({ ...components, peerClock, seedAddress, resources }, deps)
  await transport.start()
  if (mode === 'joined' && identity.role === 'manager') await waitUntilVoter(roles, deps.clock)
  return { node, mode }
}

/**
 * Returns the gossip address of the machine that `--join` names, or null without that flag.
 * `--join` names a control port, so the gossip port is taken from a member with that control port.
 */
function seedAddressOf(options: MeshNodeOptions, members: readonly MemberAddress[]): string | null {
  const { join } = options
  if (join === null) return null
  const member = members.find((each) => parseHostPort(each.controlAddress)?.port === join.port)
  const port = parseHostPort(member?.gossipAddress ?? '')?.port ?? options.gossipPort
  return formatHostPort({ host: join.host, port })
}

const voterPollMs = 50
const maxVoterWaitMs = 10_000

/**
 * Waits until this new manager is a Raft voter, for at most `maxVoterWaitMs`. An operator may stop
 * another manager as soon as a join has returned, so the new manager should count towards the
 * quorum by then. A node that needs longer for a large catalog becomes a voter later.
 */
async function waitUntilVoter(roles: RoleManager, clock: Clock): Promise<void> {
  for (let waitedMs = 0; !roles.isVoter && waitedMs < maxVoterWaitMs; waitedMs += voterPollMs) {
    await sleep(clock, voterPollMs)
  }
}

/**
 * Whether `address` leads to this process's own gossip port. A node that moved to another address
 * of the same machine may still listen on the old address.
 */
async function isOwnSocket(address: string, options: MeshNodeOptions): Promise<boolean> {
  const target = parseHostPort(address)
  if (target?.port !== options.gossipPort) return false
  if (!isWildcard(options.listenHost)) return target.host === options.listenHost
  return isLocalAddress(target.host)
}

/**
 * Writes a new cluster's log before its identity. After a crash in between, the node bootstraps
 * again.
 */
async function persistBootstrap(started: StartResult, deps: MeshNodeDeps): Promise<void> {
  const { state, mode, initialChanges: changes } = started
  if (mode !== 'bootstrapped') return
  await clearRaftFiles(deps.disk)
  const incarnation = { raftId: raftIdOf(state.identity.nodeId), hasLog: false }
  const storage = await openRaftLog(incarnation, { disk: deps.disk, log: deps.log.child('raft') })
  const transaction = { request: generateId(deps.random), atMs: deps.clock.nowMs(), changes }
  await bootstrapLog(storage, state.identity.nodeId, transaction)
  await storage.close()
  await saveNodeState(deps.disk, state)
}
