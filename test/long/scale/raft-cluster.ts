// A large cluster with three managers. Their Raft, log, snapshots, catalog, store and leader loop are
// real. The network, the disks, gossip and the agents are simulated, and cost the managers no time.
import assert from 'node:assert/strict'
import { sleep } from '#mesh/base/clock.ts'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ApplyResult, Change, StoredObject } from '#mesh/catalog/types.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { Member } from '#mesh/membership/types.ts'
import { bootstrapLog } from '#mesh/node/consensus/bootstrap-log.ts'
import { Consensus } from '#mesh/node/consensus/consensus.ts'
import { defaultMaxLogBytes, segmentBytesOf } from '#mesh/node/consensus/snapshotter.ts'
import { Watchers } from '#mesh/node/watchers.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { manageTasks } from '#manager/leader/leader-loop.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { nodeName, type ClusterSize } from '#test/sim/control/large-cluster.ts'
import { targetOf } from '#test/sim/raft/machine.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { SimulatedThreads, type SimulatedThread } from './simulated-threads.ts'

const managerNames = ['m1x', 'm2x', 'm3x']
const networkDelayMs = 1
const syncMs = 2
const gossipPeriodMs = 50
const recordsPerMessage = 100
/** Longer than the leader waits before it reschedules the tasks of a dead node. */
const quietMs = 35_000
const timeoutMs = 600_000

/** One running manager. */
export interface SimulatedManager {
  readonly name: string
  readonly thread: SimulatedThread
  readonly consensus: Consensus
  readonly storage: RaftStorage
  readonly store: ClusterStore
  readonly members: Watchers<Member>
  readonly records: Watchers<DiscoveryRecord>
}

/** Its agents report each task as running soon after it is assigned. */
export class RaftCluster implements Disposable {
  readonly #threads = new SimulatedThreads()
  readonly clock = this.#threads.clock
  /** It includes those that were killed. */
  readonly managers: SimulatedManager[] = []
  /** The highest Raft term that any manager has reached. Every election raises it. */
  term = 0
  /** The highest index that any manager has applied. */
  index = 0
  createReconciler = (): Reconciler => new Reconciler()
  readonly #random = new SeededRandom(1)
  readonly #model = new FakeCluster()
  readonly #dead = new Set<string>()
  readonly #threadOf = new Map<NodeId, SimulatedThread>()
  readonly #unreported: (readonly StoredObject[])[] = []
  readonly #network = new MemoryNetwork({
    clock: this.clock,
    random: this.#random,
    faults: {
      travel: () => [this.#threads.elapsedMs + networkDelayMs],
      passes: () => true,
      deliver: (to, action) => this.#threadOf.get(to)?.clock.whenRunning(action),
    },
  })

  /** Starts the managers, and waits until all are voters. The workers are `nodeName(0)` and up. */
  async start(nodes: number): Promise<void> {
    for (const name of managerNames) this.#model.addNode(name, { role: 'manager' })
    for (let at = 0; at < nodes - managerNames.length; at++) this.#model.addNode(nodeName(at))
    for (const name of managerNames) await this.#startManager(name)
    const statuses = [...this.#model.nodeRecords].map(([id, it]) => record(id, 'node/status', it))
    this.#gossip([...this.#model.members.values()], statuses)
    this.clock.every(gossipPeriodMs, () => this.#runAgents())
    await this.runUntil(() => this.managers.every((one) => one.consensus.voters().length === 3))
  }

  get leader(): SimulatedManager | undefined {
    return this.#running.find(({ consensus }) => consensus.leader().isSelf)
  }

  createServices({ services, replicas }: Omit<ClusterSize, 'nodes'>): void {
    for (let at = 0; at < services; at++) {
      this.#model.addService(`s${at}x`, { Mode: { Replicated: { Replicas: replicas } } })
    }
    const { thread, consensus } = this.leader ?? assert.fail('there is no leader')
    thread.clock.whenRunning(() => void this.#propose(consensus, this.#creationsOf('service')))
  }

  /** The machines fail without closing their connections. SWIM reports that at once. */
  kill(names: readonly string[]): void {
    for (const name of names) {
      this.#dead.add(idOf(name))
      this.#model.setMember(name, 'dead')
      this.#threadOf.get(idOf(name))?.end()
      this.#network.crash(idOf(name), 'silent')
    }
    this.#gossip(
      names.flatMap((name) => this.#model.members.get(idOf(name)) ?? []),
      [],
    )
  }

  async runUntil(condition: () => boolean): Promise<void> {
    assert.ok(await this.clock.runUntil(condition, timeoutMs), `timed out: ${String(condition)}`)
  }

  /** Runs until nothing has been committed for some time. */
  async runUntilQuiet(): Promise<void> {
    let last = { index: -1, atMs: 0 }
    await this.runUntil(() => {
      const atMs = this.clock.monotonicMs()
      if (this.index !== last.index) last = { index: this.index, atMs }
      return atMs - last.atMs >= quietMs
    })
  }

  [Symbol.dispose](): void {
    this.#threads[Symbol.dispose]()
  }

  get #running(): SimulatedManager[] {
    return this.managers.filter(({ name }) => !this.#dead.has(idOf(name)))
  }

  async #startManager(name: string): Promise<void> {
    const self = idOf(name)
    const disk = new MemoryDisk()
    const log = silentLog
    const random = this.#random
    const segmentBytes = segmentBytesOf(defaultMaxLogBytes)
    const storage = await RaftStorage.open({ disk, log, segmentBytes })
    if (this.managers.length === 0) {
      const changes = this.#creationsOf('node')
      await bootstrapLog(storage, self, { request: 'bootstrap', atMs: 1, changes })
    }
    const thread = this.#threads.add()
    const { clock } = thread
    this.#threadOf.set(self, thread)
    disk.pace = () => sleep(clock, this.#threads.elapsedMs + syncMs)
    const { transport } = this.#network.attach(self, name)
    transport.setTargets(managerNames.map((other) => targetOf(idOf(other))))
    const consensus = new Consensus({
      self,
      policy: meshPolicy,
      storage,
      transport,
      clock,
      random,
      log,
      maxLogBytes: defaultMaxLogBytes,
      fatal: (error) => assert.fail(error),
    })
    consensus.watchLeader(({ term }) => (this.term = Math.max(this.term, term)))
    consensus.watchCatalog(({ index, upserts }) => {
      if (index > this.index) this.#unreported.push(upserts)
      this.index = Math.max(this.index, index)
    })
    const members = new Watchers<Member>()
    const records = new Watchers<DiscoveryRecord>()
    const store = new ClusterStore({
      watchCatalog: (listener) => consensus.watchCatalog(listener),
      watchMembers: (listener) => members.add(listener, () => []),
      watchRecords: (listener) => records.add(listener, () => []),
    })
    manageTasks({
      clock,
      random,
      log,
      node: {
        watchCatalog: (listener) => consensus.watchCatalog(listener),
        propose: (changes) => this.#propose(consensus, changes),
        barrier: () => consensus.barrier(),
        watchLeader: (listener) => consensus.watchLeader(listener),
      },
      view: () => store.view,
      watchView: (listener) => store.onChange(listener),
      createReconciler: () => this.createReconciler(),
    })
    this.managers.push({ name, thread, consensus, storage, store, members, records })
  }

  #creationsOf(kind: string): Change[] {
    return this.#model.catalog.list(kind).map((object) => ({ kind: 'create', object }))
  }

  #propose(consensus: Consensus, changes: readonly Change[]): Promise<ApplyResult> {
    const request = generateId(this.#random)
    return consensus.propose({ request, atMs: Math.floor(this.clock.nowMs()), changes })
  }

  #runAgents(): void {
    const at = formatRfc3339(Math.floor(this.clock.nowMs()))
    const objects = this.#unreported.splice(0).flat()
    const reports = objects.flatMap((object) => {
      if (object.kind !== 'task') return []
      const { NodeID, ServiceID, Generation, Status } = typedBody('task', object)
      if (NodeID === undefined || this.#dead.has(NodeID) || Status.State !== 'assigned') return []
      return record(idOf(NodeID), `task/${object.id}`, {
        service: ServiceID,
        generation: Generation,
        state: 'running',
        at,
        message: 'started',
        err: '',
        containerId: object.id,
        exitCode: null,
        pid: 42,
        serving: true,
        draining: false,
        targets: { 80: '127.0.0.1:32001' },
      })
    })
    this.#gossip([], reports)
  }

  #gossip(members: readonly Member[], records: readonly DiscoveryRecord[]): void {
    for (const manager of this.managers) {
      const { clock } = manager.thread
      if (members.length > 0) clock.whenRunning(() => manager.members.emit(members))
      for (let at = 0; at < records.length; at += recordsPerMessage) {
        clock.whenRunning(() => manager.records.emit(records.slice(at, at + recordsPerMessage)))
      }
    }
  }
}

function record(node: NodeId, key: string, body: object): DiscoveryRecord {
  return { node, key, epoch: 1, version: 1, value: toJson(body) }
}
