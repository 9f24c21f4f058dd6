// One run with a hostile worker. Membership, the gossip of records, the store, the orchestrator and
// the derivation of routes are the real ones. Whatever the worker sends, no other node's address,
// state, tasks, routes, volumes or backups may change, and the crash of another node must still be detected.
import type { NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import { MembershipDriver } from '#mesh/node/gossip/membership-driver.ts'
import type { RecordSigner } from '#mesh/node/gossip/record-signer.ts'
import { reportAddresses } from '#model/addresses/report.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Matcher } from '#model/edge/route-model.ts'
import { overlapOf } from '#model/edge/rule-overlap.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { deriveNetworks, deriveRoutes } from '#test/support/derive-tables.ts'
import { reconcile } from '#test/support/full-pass.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork, type MemoryHost } from '#test/support/fakes/memory-network.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'
import { Trace } from '../digest.ts'
import { EventCounts, SeedSearch, type SeedResult, type Violation } from '../seed-search.ts'
import { HostileWorker } from './hostile-worker.ts'
import { startReaders } from './readers.ts'
import { serviceHosts, TargetCluster } from './target-cluster.ts'

/** Longer than the leader waits before it gives up a node whose data path is unreachable. */
const attackMs = 36_000
const messagePeriodMs = 25
const checkPeriodMs = 1000
/** Of three nodes, only the hostile one could confirm a suspicion. Without that, it lasts 7.2 s. */
const detectionMs = 10_000

/** The result of one seed. */
export interface HostileOutcome extends SeedResult {
  readonly messages: number
}

/** Returns the signer of a node, given the managers. */
export type SignerFactory = (self: NodeId, managers: readonly NodeId[]) => RecordSigner

interface GossipingNode {
  readonly id: NodeId
  readonly host: MemoryHost
  readonly signer: RecordSigner
  readonly membership: MembershipDriver
  readonly discovery: DiscoveryDriver<string>
  readonly store: ClusterStore
}

/** The first node is the manager, and the last one is hostile. */
class HostileWorld {
  readonly clock = new FakeClock(settleMicrotasks)
  readonly cluster: TargetCluster
  readonly network: MemoryNetwork
  readonly violations: Violation[] = []
  readonly honest: readonly GossipingNode[]
  readonly worker: HostileWorker
  isAttacking = false
  /** A container of the hostile worker has had a route, so its records do reach the edge. */
  hasSeenOwnRoute = false
  readonly #workerId: NodeId
  readonly #random: SeededRandom

  constructor(seed: number, signerOf: SignerFactory) {
    const { clock } = this
    const random = (this.#random = new SeededRandom(seed))
    const cluster = (this.cluster = new TargetCluster(seed))
    this.network = new MemoryNetwork({ clock, random, jitterMs: 4 })
    const ids = [...cluster.members.keys()]
    this.#workerId = cluster.hostile
    const nodes = ids.map((id) => this.#start(id, signerOf(id, ids.slice(0, 1))))
    this.honest = nodes.slice(0, -1)
    this.worker = new HostileWorker({ ...(nodes.at(-1) as GossipingNode), cluster, clock, random })
  }

  report(rule: string, detail: string): void {
    this.violations.push({ rule, detail, atMs: this.clock.monotonicMs() })
  }

  /** Runs a pass of the leader, and the agents. */
  reconcile(): void {
    const { cluster } = this
    cluster.advance(checkPeriodMs)
    const { nowMs, leaderState: state } = cluster
    const view = this.#viewOf(this.honest[0] as GossipingNode)
    const result = reconcile({ view, nowMs, random: this.#random, state })
    cluster.leaderState = result.state
    if (result.changes.length > 0) cluster.apply(result.changes)
    for (const { discovery } of this.honest) {
      for (const [key, record] of cluster.surveyRecords()) discovery.publish(key, toJson(record))
    }
  }

  /** Describes, by rule, everything that the hostile worker must not change. */
  describe(): Record<string, string> {
    const isOther = ({ node }: { readonly node: NodeId | null }): boolean => node !== this.#workerId
    const nodes = nodesOf(this.cluster.catalog)
    const routes = this.honest.map((it) => {
      const table = deriveRoutes({ view: this.#viewOf(it), self: it.id, version: 1 })
      const { listeners, peers, localTasks } = table
      const endpoints = listeners.map((listener) => listener.endpoints.filter(isOther))
      return [endpoints, peers.filter(isOther), localTasks, this.#describeEdge(table)]
    })
    const records = this.honest.map(({ discovery }) =>
      discovery
        .records()
        .filter((record) => isOther(record) && !record.key.startsWith('volume/new-'))
        .map(({ node, key, value }) => JSON.stringify([node, key, value]))
        .sort(),
    )
    const networks = this.honest.flatMap((it) =>
      deriveNetworks({ view: this.#viewOf(it), self: it.id, version: 1 }).networks.map(
        ({ services, endpoints }) => [services, endpoints.filter(isOther)],
      ),
    )
    const addresses = this.honest.flatMap((it) => reportAddresses(this.#viewOf(it), 0))
    return {
      ...this.cluster.describe(),
      addresses: JSON.stringify(addresses.map((it) => [it.Status, it.Holders, it.Candidates])),
      networks: JSON.stringify(networks),
      nodes: JSON.stringify(nodes.filter(({ id }) => id !== this.#workerId)),
      routes: JSON.stringify(routes),
      records: JSON.stringify(records),
    }
  }

  /** A chosen worker may add only routes that match no host of a service, and lead to none of its tasks. */
  #describeEdge({ edge, edgeUpstreams = [] }: RouteTable): unknown {
    const { isChosen, hostile } = this.cluster
    const ofTasks = edgeUpstreams.filter(
      ({ serviceId }) => !isChosen || !serviceId.endsWith(hostile),
    )
    const matters = (route: { readonly name: string; readonly matcher: Matcher }): boolean =>
      !isChosen ||
      ofTasks.some(({ key }) => JSON.stringify(route).includes(`"${key}"`)) ||
      serviceHosts.some(
        (name) =>
          overlapOf(route.matcher, { conditions: [], host: { kind: 'host', name }, path: null }) !==
          'none',
      )
    this.hasSeenOwnRoute ||= edge?.http.some((route) => !matters(route)) === true
    const endpoints = ofTasks.map((one) => [
      one.key,
      one.endpoints.filter(({ node, task }) => node !== hostile || task.endsWith(hostile)),
    ])
    return [edge?.http.filter(matters), edge?.tcp.filter(matters), endpoints]
  }

  /** Checks every change of a member, however short. Returns a function that ends the checks. */
  watchMembers(): () => void {
    const stops = this.honest.map(({ id: by, membership }) => {
      membership.onDuplicateIdentity((at) => this.report('identity', `${by} is also at ${at}`))
      return membership.watch((members) => {
        for (const { id, state, meta } of members.filter((it) => it.id !== this.#workerId)) {
          const isSame = JSON.stringify(meta) === JSON.stringify(this.cluster.members.get(id)?.meta)
          if (!isSame) this.report('address', `${by} has ${id} at ${meta.gossipAddress}`)
          if (state !== 'alive') this.report('state', `${by} sees ${id} as ${state}`)
        }
      })
    })
    return () => {
      for (const stop of stops) stop()
    }
  }

  #viewOf({ store }: GossipingNode): ClusterView {
    return { catalog: this.cluster.catalog, observed: store.view.observed }
  }

  #start(id: NodeId, signer: RecordSigner): GossipingNode {
    const { clock, cluster } = this
    const seeds = [...cluster.members.values()]
    const { meta } = seeds.find((it) => it.id === id) as (typeof seeds)[number]
    const host = this.network.attach(id, meta.gossipAddress)
    if (id === this.#workerId) this.#tap(host)
    const deps = { ...host, signer, clock, random: this.#random, log: silentLog }
    const membership = new MembershipDriver({ ...deps, eventLoopDelayMs: null }, { self: id, meta })
    const discovery = new DiscoveryDriver<string>(
      { ...deps, isMember: () => true },
      { self: id, epoch: clock.nowMs(), discovery: { tombstoneMs: 1000 } },
    )
    host.transport.onConnection((node, event) => membership.connectionEvent(node, event))
    host.transport.setTargets(seeds.map((it) => ({ node: it.id, peerId: it.id, address: '' })))
    membership.join(seeds)
    discovery.publish('node/status', toJson(cluster.nodeRecords.get(id) ?? {}))
    for (const [task, { node, record }] of cluster.records) {
      if (node === id) discovery.publish(`task/${task}`, toJson(record))
    }
    for (const [name, record] of cluster.volumes.get(id) ?? []) {
      discovery.publish(`volume/${name}`, toJson(record))
    }
    // A replay of the first broadcast must not bring this one back.
    discovery.publish('deleted', 1)
    clock.after(500, () => discovery.publish('deleted', null))
    const store = new ClusterStore({
      watchCatalog: () => () => {},
      watchMembers: (listener) => membership.watch(listener),
      watchRecords: (listener) => discovery.watch(listener),
    })
    return { id, host, signer, membership, discovery, store }
  }

  /** Shows the hostile worker what its honest software receives. */
  #tap({ datagrams, transport }: MemoryHost): void {
    const onPacket = datagrams.onPacket.bind(datagrams)
    datagrams.onPacket = (listener) =>
      onPacket((from, packet) => {
        this.worker.onPacket(from, packet)
        listener(from, packet)
      })
    const onRequest = transport.onRequest.bind(transport)
    transport.onRequest = (protocol, handler) =>
      onRequest(
        protocol,
        async (from, frame) =>
          (this.isAttacking && this.worker.respond(protocol)) || handler(from, frame),
      )
    const onPublished = transport.onPublished.bind(transport)
    transport.onPublished = (topic, listener) =>
      onPublished(topic, (bytes) => {
        this.worker.onBroadcast(bytes)
        listener(bytes)
      })
  }
}

/** Simulates one seed. It stops early at the first violation. */
export async function simulateHostileWorker(
  seed: number,
  signerOf: SignerFactory = fakeRecordSigner,
): Promise<HostileOutcome> {
  const world = new HostileWorld(seed, signerOf)
  const { clock, cluster, violations, worker } = world
  const manager = world.honest[0] as GossipingNode
  const readers = startReaders({ ...manager, cluster, clock })
  await clock.run(4000)
  world.reconcile()
  const expected = world.describe()
  if (!expected['routes']?.includes('"targetPort":80')) world.report('setup', 'there is no route')
  if (!expected['networks']?.includes('"address"')) world.report('setup', 'there is no endpoint')
  if (!expected['backups']?.includes('"Run"')) world.report('setup', 'no backup runs')
  const stopWatching = world.watchMembers()
  world.isAttacking = true
  clock.every(messagePeriodMs, () => worker.act())
  for (let ms = 0; ms < attackMs && violations.length === 0; ms += checkPeriodMs) {
    await clock.run(checkPeriodMs)
    if (ms === 0) cluster.deployNewVolumes()
    world.reconcile()
    for (const [rule, detail] of [...cluster.findFaults(), ...readers.findFaults()]) {
      world.report(rule, detail)
    }
    for (const [rule, found] of Object.entries(world.describe())) {
      if (found !== expected[rule]) world.report(rule, `${expected[rule]} became ${found}`)
    }
  }
  stopWatching()
  readers.stop()
  if (violations.length === 0) {
    if (cluster.isChosen && !world.hasSeenOwnRoute) {
      world.report('setup', 'no container had a route')
    }
    for (const detail of cluster.findBlockedTasks()) world.report('blocked', detail)
  }
  if (violations.length === 0) await checkDetection(world)
  const trace = new Trace()
  trace.record(`${worker.sent} ${violations.length}`)
  return {
    seed,
    simulatedMs: clock.monotonicMs(),
    messages: worker.sent,
    elections: 0,
    faults: new EventCounts(),
    trace: trace.hash,
    violations,
  }
}

/** The hostile worker cannot keep a crashed node alive. */
async function checkDetection(world: HostileWorld): Promise<void> {
  const [manager, victim] = world.honest
  if (manager === undefined || victim === undefined) return
  world.worker.coverUp()
  await world.clock.run(checkPeriodMs)
  victim.membership.stop()
  world.network.crash(victim.id, 'silent')
  await world.clock.run(detectionMs)
  const state = manager.membership.members().find(({ id }) => id === victim.id)?.state
  if (state !== 'dead') world.report('detection', `a crashed node is still ${state}`)
}

/** Runs the simulation over many seeds. */
export class HostileSearch extends SeedSearch<HostileOutcome> {
  messages = 0

  protected simulate(seed: number): Promise<HostileOutcome> {
    return simulateHostileWorker(seed)
  }

  protected count({ messages }: HostileOutcome): void {
    this.messages += messages
  }

  protected summaryLines(): readonly string[] {
    return [`${this.messages} messages of a hostile worker`]
  }
}
