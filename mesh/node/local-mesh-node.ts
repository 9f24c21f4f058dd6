import { randomBytes } from 'node:crypto'
import type { DilatedClock } from '../base/dilated-clock.ts'
import { parseHostPort } from '../base/host-port.ts'
import { generateId, type NodeId, type NodeRole } from '../base/ids.ts'
import type { Json } from '../base/json.ts'
import type { MeshError } from '../base/mesh-error.ts'
import { Poller } from '../base/poller.ts'
import type { MemberAddress } from '../catalog/policy.ts'
import type { ApplyResult, CatalogDelta, Change } from '../catalog/types.ts'
import type { DiscoveryRecord, PublishRefusal, RecordKey } from '../discovery/types.ts'
import type { NodeIdentity } from '../identity/node-identity.ts'
import type { PeerIdentity } from '../identity/verify-peer.ts'
import { toMemberMeta, type Member, type MemberMeta } from '../membership/types.ts'
import type { Libp2pTransport } from '../transport/libp2p/libp2p-transport.ts'
import type { DatagramCounters, EncryptedUdp } from '../transport/udp/encrypted-udp.ts'
import type { JoinReply, JoinRequest } from '../wire/join-message.ts'
import type { RenewalReply, RenewalRequest } from '../wire/renewal-message.ts'
import { ActiveView } from './gossip/active-view.ts'
import type { DiscoveryDriver } from './gossip/discovery-driver.ts'
import type { MembershipDriver } from './gossip/membership-driver.ts'
import { SeedProber } from './gossip/seed-prober.ts'
import { probeGossipPorts, type UdpProbeTarget } from './gossip/udp-probe.ts'
import { ManagerProbe, type ProbeResult } from './manager-probe.ts'
import type { MemberRegistry } from './member-registry.ts'
import type { MeshNodeDeps } from './mesh-node-options.ts'
import type { LeaderView, MeshNode, ProposeOptions } from './mesh-node.ts'
import { saveKnownPeers, type KnownPeers } from './node-state.ts'
import { admitNode } from './pki/admit-node.ts'
import { CaRotationDriver } from './pki/ca-rotation.ts'
import type { CertRenewer } from './pki/cert-renewer.ts'
import {
  handleLocalRenewal,
  handleRenewal,
  type RenewalHandlerDeps,
} from './pki/renewal-handler.ts'
import { startCertRenewer } from './pki/start-cert-renewer.ts'
import type { ActiveSource } from './replica/catalog-source.ts'
import type { RoleManager } from './role-manager.ts'

const keyCheckMs = 1000
/**
 * Interval of the gossip key check while no rotation runs. Only the age of the key is checked then.
 */
const idleKeyCheckMs = 60_000
const saveRetryMs = 10_000
/**
 * Highest factor of the peer clock that does not yet count as an overload. A round trip between
 * continents can raise the factor this far.
 */
const maxFactorOfDistance = 3

/** The started components of one node. */
export interface MeshComponents {
  readonly knownPeers: KnownPeers
  readonly registry: MemberRegistry
  /** The mesh address of the machine that `--join` names, if this start has that flag. */
  readonly seedAddress: string | null
  /** The clock for all waits on another node. It runs slower while the cluster responds late. */
  readonly peerClock: DilatedClock
  readonly transport: Libp2pTransport
  readonly datagrams: EncryptedUdp
  readonly membership: MembershipDriver
  readonly discovery: DiscoveryDriver
  readonly roles: RoleManager
  /** Disposing it stops all components in reverse start order. */
  readonly resources: AsyncDisposableStack
}

/**
 * Implements `MeshNode` by delegating to the components. It also applies catalog changes to them,
 * so that transport, SWIM and discovery agree on the members and the gossip keys.
 */
export class LocalMeshNode implements MeshNode {
  readonly #components: MeshComponents
  readonly #deps: MeshNodeDeps
  readonly #renewer: CertRenewer
  readonly #caRotation: CaRotationDriver
  readonly #managerProbe: ManagerProbe
  readonly #seedProber: SeedProber | null
  readonly #view: ActiveView
  readonly #stopWatching: () => void
  readonly #removal = Promise.withResolvers<void>()
  #saving: Promise<void> = Promise.resolve()
  #hasUnsavedPeers = false
  #gossipKeys: readonly string[]
  #isRotatingKeys = false

  constructor(components: MeshComponents, deps: MeshNodeDeps) {
    this.#components = components
    this.#deps = deps
    this.#gossipKeys = components.knownPeers.gossipKeys
    const { roles, transport, membership, peerClock, seedAddress } = components
    transport.onConnection((node, event) => membership.connectionEvent(node, event))

    // Choose the members to connect to, and dial them.
    this.#view = new ActiveView({
      ...deps,
      clock: peerClock,
      self: this.self,
      hasManagerConnection: () => roles.role === 'manager' || transport.managers().length > 0,
      isSlow: () => peerClock.factor > maxFactorOfDistance,
      onChange: () => this.#dialMembers(),
    })
    membership.onRelayedAck((node) => this.#view.addWithoutUdp(node))
    this.#seedProber =
      seedAddress === null
        ? null
        : new SeedProber(seedAddress, {
            clock: deps.clock,
            isConnected: () => roles.isConnected,
            probeIdentity: (address) => transport.probeIdentity(address),
            onChange: () => this.#dialMembers(),
          })
    this.#connectToMembers()

    this.#renewer = startCertRenewer({
      ...components,
      ...deps,
      clock: peerClock,
      renewLocally: (request) =>
        handleLocalRenewal(request, this.identity.certificatePem, this.#renewalDeps()),
      onRemoved: () => this.#onRemoved(),
    })
    this.#caRotation = new CaRotationDriver({
      ...components,
      ...deps,
      log: deps.log.child('ca'),
      propose: (changes) => this.propose(changes),
    })

    this.#managerProbe = new ManagerProbe({
      ...components,
      ...deps,
      peerClock,
      self: roles.identity.nodeId,
      isManager: () => roles.role === 'manager',
      isConnected: () => roles.isConnected,
    })

    // The periodic checks run early when the catalog, the leader or a connection changes.
    const { source } = roles
    const keyChecks = new Poller(deps.clock, {
      periodMs: keyCheckMs,
      idlePeriodMs: idleKeyCheckMs,
      check: () => this.#advanceKeyRotation(),
    })
    const checkSoon = (): void => {
      keyChecks.wake()
      this.#view.checkSoon()
      this.#renewer.checkSoon()
    }
    transport.onConnection(checkSoon)

    const cancels = [
      source.watchCatalog(checkSoon),
      source.watchLeader(checkSoon),
      () => this.#seedProber?.stop(),
      () => keyChecks.stop(),
      () => this.#view.stop(),
      membership.watch((changed) => {
        for (const { id, state } of changed) {
          this.#view.setAlive(id, state === 'alive' || state === 'suspect')
        }
      }),
      deps.clock.every(saveRetryMs, () => this.#hasUnsavedPeers && this.#saveKnownPeers(true)),
      source.watchCatalog(() => this.#onCatalogChange()),
      source.watchLeader(() => this.#followLeader()),
    ]

    this.#stopWatching = () => {
      for (const cancel of cancels) cancel()
      this.#renewer.stop()
      this.#caRotation.stop()
      this.#managerProbe.stop()
    }
    components.resources.defer(this.#stopWatching)
  }

  get self(): NodeId {
    return this.identity.nodeId
  }

  get clusterId(): string {
    return this.identity.clusterId
  }

  get role(): NodeRole {
    return this.#components.roles.role
  }

  get isCurrent(): boolean {
    return this.#components.roles.isCurrent
  }

  get identity(): NodeIdentity {
    return this.#components.roles.identity
  }

  get removed(): Promise<void> {
    return this.#removal.promise
  }

  get slowdown(): number {
    return this.#components.peerClock.factor
  }

  onIdentity(listener: (identity: NodeIdentity) => void): void {
    this.#components.roles.onIdentity(listener)
  }

  get members(): readonly MemberAddress[] {
    return this.#components.registry.members
  }

  advertise(meta: MemberMeta): void {
    this.#components.membership.updateMeta(toMemberMeta(meta))
  }

  isMember(peer: PeerIdentity): boolean {
    return this.#components.registry.isMember(peer)
  }

  propose(changes: readonly Change[], options: ProposeOptions = {}): Promise<ApplyResult> {
    const { request = generateId(this.#deps.random), isEssential } = options
    const transaction = { request, atMs: this.#deps.clock.nowMs(), changes }
    return this.#source.current.propose(transaction, isEssential)
  }

  barrier(): Promise<void> {
    return this.#source.current.barrier()
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    return this.#source.watchCatalog(listener)
  }

  leader(): LeaderView {
    return this.#source.leader()
  }

  watchLeader(listener: (view: LeaderView) => void): () => void {
    return this.#source.watchLeader(listener)
  }

  publish(key: RecordKey, value: Json): PublishRefusal | null {
    return this.#components.discovery.publish(key, value)
  }

  watchRecords(listener: (records: readonly DiscoveryRecord[]) => void): () => void {
    return this.#components.discovery.watch(listener)
  }

  watchMembers(listener: (members: readonly Member[]) => void): () => void {
    return this.#components.membership.watch(listener)
  }

  watchProbeResults(listener: (results: readonly ProbeResult[]) => void): () => void {
    return this.#managerProbe.watch(listener)
  }

  probeGossipPorts(targets: readonly UdpProbeTarget[]): Promise<ReadonlySet<NodeId>> {
    const { datagrams } = this.#components
    return probeGossipPorts(targets, {
      ...this.#deps,
      self: this.self,
      host: parseHostPort(datagrams.address)?.host ?? '0.0.0.0',
      keys: this.#gossipKeys.map((key) => Buffer.from(key, 'base64')),
    })
  }

  /** Starts a rotation of the gossip key. It resolves when the first step is committed. */
  rotateGossipKey(): Promise<ApplyResult> {
    const { policy, clock } = this.#deps
    const key = randomBytes(32).toString('base64')
    return this.propose(policy.beginKeyChange(this.#source.catalog(), key, clock.nowMs()))
  }

  /** Counts of SWIM's UDP packets since the start. */
  get packetCounters(): DatagramCounters {
    return this.#components.datagrams.counters
  }

  handleJoin(request: JoinRequest, remoteHost: string): Promise<JoinReply> {
    return admitNode(request, remoteHost, {
      ...this.#deps,
      catalog: () => this.#source.catalog(),
      barrier: () => this.barrier(),
      propose: (changes) => this.propose(changes),
      identity: this.identity,
      selfName: () => this.members.find(({ node }) => node === this.self)?.name ?? this.self,
    })
  }

  handleRenewal(request: RenewalRequest): Promise<RenewalReply> {
    return handleRenewal(request, this.#renewalDeps())
  }

  isRaftMember(node: NodeId): boolean {
    return this.#components.roles.memberIdsOf(node).length > 0
  }

  voters(): readonly NodeId[] | null {
    return this.#components.roles.voters()
  }

  stallError(): MeshError | null {
    return this.#components.roles.stallError()
  }

  transferLeadership(among?: readonly NodeId[]): Promise<void> {
    return this.#source.current.transferLeadership(among)
  }

  async stop(): Promise<void> {
    this.#stopWatching()
    await this.transferLeadership()
    await this.#components.membership.leave()
    await this.#components.resources.disposeAsync()
    await this.#saving
  }

  #renewalDeps(): RenewalHandlerDeps {
    return {
      ...this.#deps,
      self: this.self,
      identity: this.identity,
      catalog: () => this.#source.catalog(),
      barrier: () => this.barrier(),
      memberIdsOf: (node) => this.#components.roles.memberIdsOf(node),
    }
  }

  get #source(): ActiveSource {
    return this.#components.roles.source
  }

  #onRemoved(): void {
    this.#deps.log.error({}, 'this node was removed from its cluster')
    this.#removal.resolve()
  }

  /**
   * Reports the leader to the registry. A worker knows no leader, so for it an update from
   * a manager counts instead.
   */
  #followLeader(): void {
    const { registry, transport } = this.#components
    const selfIfCurrent = this.isCurrent ? this.self : null
    const leader = this.role === 'worker' ? selfIfCurrent : this.#source.leader().leader
    if (registry.followLeader(leader)) transport.recheckPeers()
  }

  #onCatalogChange(): void {
    const { registry, membership, discovery, transport } = this.#components
    const removed = registry.update(this.#source.catalog())
    this.#followLeader()
    const hasNewKeys = this.#updateGossipKeys()
    if (hasNewKeys || removed !== null) this.#saveKnownPeers()
    if (removed === null) return
    for (const node of removed) {
      membership.removeMember(node)
      discovery.removeWriter(node)
    }
    this.#connectToMembers()
    transport.recheckPeers()
  }

  #saveKnownPeers(isRetry = false): void {
    const known = { gossipKeys: this.#gossipKeys, members: this.#components.registry.members }
    this.#hasUnsavedPeers = false
    // The writes are serialised, so that the newest one lands last.
    this.#saving = this.#saving
      .then(() => saveKnownPeers(this.#deps.disk, known))
      .catch((error: unknown) => {
        this.#hasUnsavedPeers = true
        if (!isRetry) this.#deps.log.warn({ err: error }, 'saving the member list failed')
      })
  }

  /** Applies the catalog's keyring, and returns whether it changed. */
  #updateGossipKeys(): boolean {
    const keys = this.#deps.policy.gossipKeys(this.#source.catalog())
    if (keys === null || keys.join() === this.#gossipKeys.join()) return false
    this.#gossipKeys = keys
    this.#components.datagrams.useKeys(keys.map((key) => Buffer.from(key, 'base64')))
    this.#deps.log.info({ count: keys.length }, 'gossip keys changed')
    return true
  }

  /**
   * On the leader, proposes the next step of a key rotation. The catalog records the progress, so a
   * new leader continues it.
   *
   * @returns Whether this node leads a rotation.
   */
  #advanceKeyRotation(): boolean {
    if (!this.#source.leader().isSelf) return false
    if (this.#isRotatingKeys) return true
    const { policy, clock, log } = this.#deps
    const catalog = this.#source.catalog()
    const changes = policy.nextKeyChangeStep(catalog, clock.nowMs())
    const isExpiring = policy.isKeyExpiring(catalog, clock.nowMs())
    if (changes.length === 0 && !isExpiring) return this.#gossipKeys.length > 1
    this.#isRotatingKeys = true
    const proposal = isExpiring ? this.rotateGossipKey() : this.propose(changes)
    proposal
      .catch((error: unknown) => log.warn({ err: error }, 'gossip key rotation failed'))
      .finally(() => {
        this.#isRotatingKeys = false
      })
    return true
  }

  #connectToMembers(): void {
    const { registry, membership } = this.#components
    const others = registry.members.filter(({ node }) => node !== this.self)
    this.#dialMembers()
    membership.join(others.map(({ node, ...meta }) => ({ id: node, meta: toMemberMeta(meta) })))
  }

  #dialMembers(): void {
    const { registry, transport } = this.#components
    const active = this.#view.select(registry.members)
    const others = registry.members.filter(({ node }) => node !== this.self)
    transport.setTargets(
      others.map(({ node, peerId, gossipAddress, isOutboundOnly = false }) => {
        const seedAddress = this.#seedProber?.addressOf(node)
        const isPassive = !active.has(node) && seedAddress === undefined
        const address = seedAddress ?? registry.addressFrom(this.self, node, gossipAddress)
        return { node, peerId, isOutboundOnly, isPassive, address }
      }),
    )
  }
}
