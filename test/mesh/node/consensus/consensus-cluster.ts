import type { Clock } from '#mesh/base/clock.ts'
import { isId, nodeId, type NodeId, type NodeRole } from '#mesh/base/ids.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { MemberAddress, MeshPolicy } from '#mesh/catalog/policy.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { bootstrapLog } from '#mesh/node/consensus/bootstrap-log.ts'
import { Consensus } from '#mesh/node/consensus/consensus.ts'
import { forceNewCluster } from '#mesh/node/consensus/force-new-cluster.ts'
import {
  loadRaftIncarnation,
  raftIdOf,
  saveRaftIncarnation,
} from '#mesh/node/consensus/raft-incarnation.ts'
import { segmentBytesOf } from '#mesh/node/consensus/snapshotter.ts'
import { RaftStorage } from '#mesh/storage/raft-storage.ts'
import type { Transport } from '#mesh/transport/transport.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import { MemoryNetwork, type MemoryHost } from '#test/support/fakes/memory-network.ts'

/** Pads a name to a valid node id. */
export const idOf = (name: string): NodeId => nodeId(name.padEnd(25, '0'))

/** Returns the change that creates a node, with only a name and a role. */
export const createNode = (name: string, role: NodeRole): Change => ({
  kind: 'create',
  object: { kind: 'node', id: idOf(name), claims: [`name/node/${name}`], body: { name, role } },
})

/** Returns the change that creates a service and claims its name. */
export const createService = (id: string): Change => ({
  kind: 'create',
  object: { kind: 'service', id, claims: [`name/service/${id}`], body: { id } },
})

/** A minimal policy: nodes have a role, and a worker sees all services and its own tasks. */
export const testPolicy: MeshPolicy = {
  unsavedKinds: [],
  roleOf: (catalog, node) => {
    const body = catalog.get('node', node)?.body as { role: NodeRole } | undefined
    return body?.role ?? null
  },
  members: (catalog) => catalog.list('node').map((object) => addressOf(object.id, object.body)),
  wasWorkerSince: () => false,
  wasRemovedSince: () => false,
  clusterCa: () => null,
  trustBundle: () => null,
  nextRotationStep: () => [],
  bootstrap: () => [],
  admit: () => [],
  forceNewCluster: (catalog, { node: survivor, raftId }) =>
    catalog.list('node').map(({ id, claims, body }) => {
      const updated = id === survivor ? { role: 'manager', raftId } : { role: 'worker' }
      const object = { kind: 'node', id, claims, body: { ...(body as object), ...updated } }
      return { kind: 'update', object, ifVersion: null }
    }),
  gossipKeys: () => null,
  beginKeyChange: () => [],
  nextKeyChangeStep: () => [],
  isKeyExpiring: () => false,
  project: (catalog, worker) => [
    ...catalog.list('service'),
    ...catalog.list('task').filter((task) => (task.body as { node: string }).node === worker),
  ],
  projectObject: (object, { worker }) => {
    const isOwnTask = object.kind === 'task' && (object.body as { node: string }).node === worker
    return object.kind === 'service' || isOwnTask ? object : undefined
  },
  grantsOf: () => [],
}

function addressOf(id: string, body: unknown): MemberAddress {
  if (!isId(id)) throw new TypeError(`not a node id: ${id}`)
  const { name, role, raftId } = body as { name: string; role: NodeRole; raftId?: number }
  const address = `${name}:7946`
  return {
    node: nodeId(id),
    name,
    role,
    peerId: name,
    gossipAddress: address,
    controlAddress: address,
    dataPathAddress: address,
    ...(raftId !== undefined && { raftId }),
  }
}

/** A running manager. `fatals` collects the errors that would have ended its process. */
export interface TestManager {
  readonly name: string
  readonly consensus: Consensus
  readonly host: MemoryHost
  readonly fatals: Error[]
}

/** Overrides for a `ConsensusCluster`. */
export interface ConsensusClusterOptions {
  readonly seed?: number
  readonly log?: Log
  readonly snapshotEvery?: number
  readonly maxLogBytes?: number
  /** Additional nodes that the managers connect to. */
  readonly reachable?: readonly string[]
  /** Replaces what the process of a manager sees, for example to pause it. */
  readonly wrap?: (name: string, parts: ProcessParts) => ProcessParts
}

export interface ProcessParts {
  readonly isDead?: (node: string) => boolean
  readonly clock: Clock
  readonly transport: Transport
}

/** Runs `Consensus` for several managers in one process, with a fake clock, network and disks. */
export class ConsensusCluster {
  readonly clock = new FakeClock()
  readonly network: MemoryNetwork
  readonly disks = new Map<string, MemoryDisk>()
  readonly managers = new Map<string, TestManager>()
  readonly #names: string[]
  readonly #random: SeededRandom
  readonly #log: Log
  readonly snapshotEveryEntries: number
  readonly #maxLogBytes: number
  readonly #wrap: ConsensusClusterOptions['wrap']

  constructor(names: readonly string[], options: ConsensusClusterOptions = {}) {
    this.#random = new SeededRandom(options.seed ?? 1)
    this.#names = [...names, ...(options.reachable ?? [])]
    this.#wrap = options.wrap
    this.#log = options.log ?? silentLog
    this.snapshotEveryEntries = options.snapshotEvery ?? 10_000
    this.#maxLogBytes = options.maxLogBytes ?? 64 * 1024 * 1024
    this.network = new MemoryNetwork({ clock: this.clock, random: this.#random })
  }

  /** Bootstraps a cluster on the first name, and adds the others as managers. */
  static async bootstrap(
    names: readonly string[],
    options: ConsensusClusterOptions = {},
  ): Promise<ConsensusCluster> {
    const cluster = new ConsensusCluster(names, options)
    const [first, ...others] = names
    if (first === undefined) return cluster
    await cluster.start(first, [createNode(first, 'manager')])
    if (!(await cluster.runUntil(() => cluster.leaderName() === first))) {
      throw new Error('the first manager did not become leader')
    }
    for (const name of others) {
      await cluster.start(name)
      await cluster.write(first, createNode(name, 'manager'))
    }
    const hasConverged = await cluster.runUntil(() =>
      others.every((name) => cluster.isVoterEverywhere(name, 0)),
    )
    if (!hasConverged) throw new Error('the managers did not all become voters')
    return cluster
  }

  host(name: string): MemoryHost {
    const host = this.network.attach(idOf(name), `${name}:7946`)
    const targets = this.#names.map((other) => ({
      node: idOf(other),
      peerId: other,
      address: `${other}:7946`,
    }))
    host.transport.setTargets(targets)
    return host
  }

  /** Starts or restarts a manager. With `bootstrapChanges` it creates a new cluster. */
  async start(name: string, bootstrapChanges?: readonly Change[]): Promise<TestManager> {
    const self = idOf(name)
    const disk = this.disks.get(name) ?? (await this.#newDisk(name))
    const log = this.#log.child(name)
    const storage = await RaftStorage.open({
      disk,
      log,
      segmentBytes: segmentBytesOf(this.#maxLogBytes),
    })
    if (bootstrapChanges !== undefined) {
      await bootstrapLog(storage, self, {
        request: 'bootstrap',
        atMs: 1,
        changes: bootstrapChanges,
      })
    }
    const fatals: Error[] = []
    const host = this.host(name)
    const { raftId } = await loadRaftIncarnation(disk)
    const parts = { clock: this.clock, transport: host.transport }
    const consensus = new Consensus({
      self,
      raftId,
      policy: testPolicy,
      storage,
      ...(this.#wrap?.(name, parts) ?? parts),
      random: this.#random,
      log,
      fatal: (error) => fatals.push(error),
      snapshotEveryEntries: this.snapshotEveryEntries,
      maxLogBytes: this.#maxLogBytes,
    })
    const manager = { name, consensus, host, fatals }
    this.managers.set(name, manager)
    return manager
  }

  async #newDisk(name: string): Promise<MemoryDisk> {
    const disk = new MemoryDisk()
    this.disks.set(name, disk)
    await saveRaftIncarnation(disk, { raftId: raftIdOf(idOf(name)), hasLog: true })
    return disk
  }

  /** Kills a manager and restarts it as with `--force-new-cluster`. */
  async forceRecovery(name: string): Promise<void> {
    this.crash(name)
    const disk = this.disks.get(name)
    if (disk === undefined) throw new Error(`${name} never ran`)
    await forceNewCluster({ nodeId: idOf(name), role: 'manager' } as NodeIdentity, {
      disk,
      policy: testPolicy,
      clock: this.clock,
      random: this.#random,
      log: silentLog,
      eventLoopDelayMs: () => 0,
      fatal: (error) => {
        throw error
      },
    })
    await this.start(name)
  }

  /** Kills a manager. At most `tornBytes` of its unsynced data reach the disk. */
  crash(name: string, tornBytes = 0): void {
    this.network.crash(idOf(name), 'refused')
    this.disks.get(name)?.crash(tornBytes)
    this.managers.delete(name)
  }

  manager(name: string): TestManager {
    const manager = this.managers.get(name)
    if (manager === undefined) throw new Error(`${name} does not run`)
    return manager
  }

  consensus(name: string): Consensus {
    return this.manager(name).consensus
  }

  runUntil(condition: () => boolean, limitMs = 10_000): Promise<boolean> {
    return this.clock.runUntil(condition, limitMs)
  }

  leaderName(): string | undefined {
    return [...this.managers.values()].find(({ consensus }) => consensus.leader().isSelf)?.name
  }

  /** Waits until all running managers agree on a leader, and returns its name. */
  async agreedLeader(): Promise<string> {
    const agreed = (): string | undefined => {
      const views = [...this.managers.values()].map(({ consensus }) => consensus.leader().leader)
      const [first] = views
      const isAgreed = first !== null && views.every((view) => view === first)
      return isAgreed ? this.leaderName() : undefined
    }
    await this.runUntil(() => agreed() !== undefined)
    const leader = agreed()
    if (leader === undefined) throw new Error('no leader that all agree on')
    return leader
  }

  /** Whether all running managers list `name` as a voter and have applied `index`. */
  isVoterEverywhere(name: string, index: number): boolean {
    return [...this.managers.values()].every(
      ({ consensus }) =>
        consensus.catalog().index >= index && consensus.voters().includes(idOf(name)),
    )
  }

  /** Proposes changes and advances the clock until they are applied. Returns their index. */
  async write(through: string, ...changes: Change[]): Promise<number> {
    const request = `r${this.#random.below(2 ** 32)}`
    const atMs = this.clock.nowMs()
    const result = await this.runUntilSettled(
      this.consensus(through).propose({ request, atMs, changes }),
    )
    if (result.kind === 'refused') throw new Error(`refused: ${result.refusal.code}`)
    return result.index
  }

  /** Advances the clock until the promise settles. */
  async runUntilSettled<T>(promise: Promise<T>, limitMs = 30_000): Promise<T> {
    let isSettled = false
    const markSettled = (): void => {
      isSettled = true
    }
    promise.then(markSettled, markSettled)
    await this.runUntil(() => isSettled, limitMs)
    if (!isSettled) throw new Error('never settled')
    return promise
  }

  async stop(): Promise<void> {
    for (const { consensus } of this.managers.values()) await consensus.stop()
  }
}

/** Whether the catalog contains the service. */
export const hasService = (catalog: CatalogReader, service: string): boolean =>
  catalog.get('service', service) !== undefined
