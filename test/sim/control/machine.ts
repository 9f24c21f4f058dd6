import { sleep } from '#mesh/base/clock.ts'
import type { NodeId, NodeRole } from '#mesh/base/ids.ts'
import { isJsonObject, type Json } from '#mesh/base/json.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import type { Random } from '#mesh/base/random.ts'
import type { ApplyResult, Change } from '#mesh/catalog/types.ts'
import type { ClusterView, DiskFault } from '#model/observed.ts'
import { Agent } from '#node/agent/agent.ts'
import type { SecretsDir } from '#node/agent/secrets-dir.ts'
import { manageBackups, type BackupLoopDeps } from '#manager/backup/backup-loop.ts'
import { manageTasks } from '#manager/leader/leader-loop.ts'
import { feedAgent } from '#node/state/agent-feed.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { VolumeKeeper } from '#node/volumes/volume-keeper.ts'
import type { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { manageTraffic } from '#manager/leader/traffic-loop.ts'
import { serviceById } from '#model/service.ts'
import { planWake } from '#model/traffic/sleep.ts'
import type { TrafficReport } from '#model/traffic/figures.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { MachineClock } from '../raft/machine-clock.ts'
import type { ReportViolation } from '../seed-search.ts'
import type { CatalogFeeds } from './catalog-feeds.ts'
import { CheckedReconciler } from './checked-reconciler.ts'
import type { ControlChecker } from './checker.ts'
import type { CommittedLog } from './committed-log.ts'
import type { Connectivity } from './connectivity.ts'
import { FaultyEngine, type EngineSession } from './faulty-engine.ts'
import { performBackups } from './simulated-backups.ts'
import type { SimulatedGossip } from './simulated-gossip.ts'
import { hostOf, type SimulatedMembership } from './simulated-membership.ts'
import type { SimulatedRaft } from './simulated-raft.ts'
import { SimulatedIngress } from './simulated-ingress.ts'
import { performRestorePoints } from './simulated-restore-points.ts'
import type { TrafficChecker } from './traffic-checker.ts'
import {
  dropUnwritten,
  receiveTransfers,
  type IncomingCopies,
  type TransferDaemon,
  type TransferStep,
} from './simulated-transfers.ts'

/** The parts of the simulation that a machine is connected to. */
interface MachineEnvironment {
  readonly clusterId: string
  readonly nowMs: number
  readonly clock: FakeClock
  readonly random: Random
  readonly log: CommittedLog
  readonly checker: ControlChecker
  readonly workload: string
  readonly traffic: TrafficChecker
  readonly demand: ReadonlyMap<string, number>
  readonly connectivity: Connectivity
  readonly feeds: CatalogFeeds
  readonly gossip: SimulatedGossip
  readonly membership: SimulatedMembership
  readonly raft: SimulatedRaft
  readonly machines: readonly ControlMachine[]
  readonly report: ReportViolation
  readonly copyFailurePercent: number
  readonly onTransferStep: (step: TransferStep) => boolean
}

/** One run of the daemon: the real store, leader and agent on a simulated mesh and engine. */
interface Incarnation {
  readonly clock: MachineClock
  readonly session: EngineSession
  readonly store: ClusterStore
  readonly leader: Disposable | null
  readonly daemon: TransferDaemon
  /** Null in a run without traffic. */
  readonly ingress: SimulatedIngress | null
}

/** The simulated engine mounts no files. */
const emptySecretsDir: Pick<SecretsDir, 'check' | 'deliver' | 'prune'> = {
  check: () => Promise.resolve(''),
  deliver: (request) => Promise.resolve(request),
  prune: () => Promise.resolve(),
}

const dataPathPeriodMs = 1000
const collectTimeoutMs = 3000

/** A simulated machine with a container engine, and a daemon that can crash and restart. */
export class ControlMachine {
  readonly id: NodeId
  readonly role: NodeRole
  readonly engine: FaultyEngine
  readonly #world: MachineEnvironment
  readonly #skewMs: number
  readonly #copies: IncomingCopies = new Map()
  isPowered = true
  #incarnation: Incarnation | null = null
  #agent: Agent | null = null
  #proposals = 0

  constructor(id: NodeId, role: NodeRole, world: MachineEnvironment) {
    this.id = id
    this.role = role
    this.#world = world
    this.#skewMs = world.random.below(1600) - 800
    const { clock, random } = world
    const onStart = (taskId: string): void => world.checker.onContainerStart(taskId, this)
    this.engine = new FaultyEngine({ clock, random, onStart })
  }

  get isUp(): boolean {
    return this.#incarnation !== null
  }

  /** Null while its daemon is down. */
  get view(): ClusterView | null {
    return this.#incarnation?.store.view ?? null
  }

  start(): void {
    if (this.#incarnation !== null) return
    const { world, id } = { world: this.#world, id: this.id }
    const clock = new MachineClock(world.clock, (act) => act(), this.#skewMs)
    this.isPowered = true
    world.gossip.onStart(id)
    const store = new ClusterStore({
      watchCatalog: (listener) => world.feeds.watch(id, listener),
      watchMembers: (listener) => world.membership.watch(id, listener),
      watchRecords: (listener) => world.gossip.watch(id, listener),
    })
    const session = this.engine.open()
    const leader = this.role === 'manager' ? this.#startLeader(store, clock) : null
    const daemon = { id, engine: this.engine, view: () => store.view }
    const ingress = world.workload === 'traffic' ? this.#startIngress(store, clock) : null
    this.#incarnation = { clock, session, store, leader, daemon, ingress }
    clock.every(dataPathPeriodMs, () => this.#probeDataPaths(store))
    world.connectivity.setUp(id, true)
    void this.#runAgent(this.#incarnation)
  }

  /** Like `kill -9`: containers keep running, and pending engine requests still take effect. */
  crash(): void {
    const incarnation = this.#incarnation
    if (incarnation === null) return
    this.#incarnation = null
    incarnation.clock.end()
    incarnation.session.end()
    incarnation.leader?.[Symbol.dispose]()
    incarnation.store[Symbol.dispose]()
    const { feeds, gossip, membership, raft, connectivity } = this.#world
    for (const part of [feeds, gossip, membership, raft]) part.onCrash(this.id)
    connectivity.setUp(this.id, false)
  }

  /** Stops the daemon, all containers and the data path. */
  losePower(): void {
    this.crash()
    this.isPowered = false
    this.engine.exitAll()
    dropUnwritten(this.#copies)
  }

  #startLeader(store: ClusterStore, clock: MachineClock): Disposable {
    const { raft, feeds, gossip, random, report } = this.#world
    const { id } = this
    const node: BackupLoopDeps['node'] = {
      self: id,
      propose: (changes) => {
        const request = `backup ${id} ${this.#proposals++}`
        return raft.propose(id, { request, atMs: clock.nowMs(), changes })
      },
      barrier: () => raft.barrier(id),
      watchLeader: (listener) => raft.watch(id, listener),
      watchCatalog: (listener) => feeds.watch(id, listener),
      watchRecords: (listener) => gossip.watch(id, listener),
    }
    // A controller survives a bug in a pass, and only logs it.
    const log: Log = {
      ...silentLog,
      error: ({ err }, message) => report('no bugs', `${message}: ${(err as Error).stack}`),
    }
    const shared = { view: () => store.view, clock, random, log }
    const scope = new DisposableStack()
    scope.use(
      manageTasks({
        ...shared,
        node: { ...node, propose: (changes) => this.#propose(store, clock, changes) },
        watchView: (listener) => store.onChange(listener),
        createReconciler: () => new CheckedReconciler((detail) => report('passes', detail)),
      }),
    )
    scope.use(manageBackups({ ...shared, node, derivePassword: (_password, name) => name }))
    if (this.#world.workload === 'traffic') {
      scope.use(manageTraffic({ ...shared, node, collect: () => this.#collectTraffic(clock) }))
    }
    return scope
  }

  #startIngress(store: ClusterStore, clock: MachineClock): SimulatedIngress {
    const { random, demand, traffic: checker } = this.#world
    const wake = (serviceId: string): void => this.#wake(serviceId)
    const view = (): ClusterView => store.view
    return new SimulatedIngress({ id: this.id, view, clock, random, demand, checker, wake })
  }

  /** The leader waits for the nodes that do not respond until its timeout. */
  async #collectTraffic(clock: MachineClock): Promise<Map<NodeId, TrafficReport>> {
    const { machines, connectivity, random } = this.#world
    await sleep(clock, random.below(50))
    const reports = new Map<NodeId, TrafficReport>()
    for (const other of machines) {
      const report = other.#incarnation?.ingress?.report()
      if (report && connectivity.reaches(this.id, other.id)) reports.set(other.id, report)
    }
    if (reports.size < machines.length) await sleep(clock, collectTimeoutMs)
    return reports
  }

  /** Any manager stores a wake. The ingress repeats its request while a client waits. */
  #wake(serviceId: string): void {
    const { machines, connectivity, raft, random, clock } = this.#world
    const managers = machines.filter(
      ({ id, role }) => role === 'manager' && connectivity.reaches(this.id, id),
    )
    const manager = managers.length === 0 ? undefined : managers[random.below(managers.length)]
    const catalog = manager?.view?.catalog
    const service = catalog && serviceById(catalog, serviceId)
    const changes = service ? planWake(catalog, service, 'for a client', clock.nowMs()) : []
    if (manager === undefined || changes.length === 0) return
    const request = `wake ${this.id} ${this.#proposals++}`
    raft.propose(manager.id, { request, atMs: clock.nowMs(), changes }).catch(() => {})
  }

  /** The leader proposes synchronously after its pass, so the store still holds what it read. */
  #propose(
    store: ClusterStore,
    clock: MachineClock,
    changes: readonly Change[],
  ): Promise<ApplyResult> {
    const { checker, raft, log } = this.#world
    const readCatalog = log.at(store.view.catalog.index)
    checker.checkPass(readCatalog, changes, this.id)
    const request = `pass ${this.id} ${this.#world.nowMs} ${this.#proposals++} ${readCatalog.index}`
    return raft.propose(this.id, { request, atMs: clock.nowMs(), changes })
  }

  /** Only the report is simulated, so that the scheduler reacts to it. */
  setDiskFault(fault: DiskFault | null): void {
    this.#agent?.status.setDiskFault(fault)
  }

  async #runAgent({ clock, session, store, daemon }: Incarnation): Promise<void> {
    const { gossip, random, raft, clusterId } = this.#world
    const { id, role } = this
    const hasStacks = this.#world.workload === 'releases'
    const volumes = new VolumeKeeper({
      node: id,
      volumes: session.localVolumes,
      catalog: () => store.view.catalog,
      publish: (key, value) => {
        if (this.#incarnation?.session === session) gossip.publish(id, key, value)
        return null
      },
      clock,
      log: silentLog,
    })
    const agent = new Agent(
      {
        cluster: clusterId,
        node: id,
        hostname: id,
        apiAddress: `${hostOf(id)}:2377`,
        version: productVersion,
        labels: {},
      },
      {
        engine: session,
        volumes,
        ...(hasStacks && { secrets: emptySecretsDir }),
        clock,
        log: silentLog,
        publish: (key, value) => {
          // The simulated engine ignores networks, so nothing else reports that it supports them.
          const isStatus = key === 'node/status' && isJsonObject(value)
          const record = isStatus ? { ...value, localSubnets: [] } : value
          if (this.#incarnation?.session === session) gossip.publish(id, key, record)
          return null
        },
        drain: (_task, deadlineMs) => sleep(clock, random.below(deadlineMs)),
        probe: () => Promise.resolve(random.below(4) > 0),
        probeWithRequest: () => Promise.resolve([404, 500][random.below(8)] ?? 200),
      },
    )
    this.#agent = agent
    receiveTransfers({
      ...daemon,
      clock,
      copies: this.#copies,
      proxy: () =>
        this.#world.machines.find(
          (it) => it.role === 'manager' && this.#world.connectivity.isLinked(id, it.id),
        )?.id,
      onStep: (step) => this.#world.onTransferStep(step),
      reach: (node) => {
        const other = this.#world.machines.find((machine) => machine.id === node)
        const isLinked = other !== undefined && this.#world.connectivity.isLinked(id, node)
        return isLinked ? (other.#incarnation?.daemon ?? null) : null
      },
      publish: (key, value) => gossip.publish(id, key, value),
      onChanged: (name) => volumes.refresh(name),
    })
    const publish = (key: string, value: Json | null): void => gossip.publish(id, key, value)
    performBackups({ ...daemon, clock, random, publish })
    const failsToCopy = (): boolean => random.below(100) < this.#world.copyFailurePercent
    if (hasStacks) performRestorePoints({ ...daemon, clock, random, publish, failsToCopy })
    await agent.start()
    agent.status.setIngress({ ingressReady: true, ingressEngine: 'epoll', portConflicts: {} })
    const barrier = (): Promise<void> => raft.barrier(id)
    await feedAgent(agent, { node: { self: id, role, barrier, isCurrent: true }, store, clock })
  }

  #probeDataPaths(store: ClusterStore): void {
    for (const other of this.#world.machines) {
      const isReachable = other.isPowered && this.#world.connectivity.canDial(this.id, other.id)
      store.setDataPath(other.id, isReachable)
    }
  }
}
