import { unreachable } from '#mesh/base/assert.ts'
import { backoffMs } from '#mesh/base/backoff.ts'
import { Watchdog } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { LogThrottle } from '#mesh/base/rate-limit.ts'
import { nativeSockets } from '#platform/io/node-socket.ts'
import { PendingReplies } from '#platform/runtime/pending-replies.ts'
import { watchStarvation } from '#platform/runtime/starvation.ts'
import { diffNetworks } from '#wire/tables/network-delta.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { ListenerConfig, RouteTable } from '#wire/tables/route-table.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import type { AccessText } from '#wire/access-text.ts'
import type {
  EdgeCredentialsMessage,
  FromIngress,
  TunnelIdentity,
  WarningFields,
} from '#wire/ingress-message.ts'
import { emptyTapReport, mergeTapReports, type TapPoll, type TapReport } from '#wire/tap.ts'
import { DetourBroker, type DaemonAddresses } from '../detour/broker.ts'
import type { DetourPort, Way } from '../detour/signal.ts'
import type { AccessBatch } from '../proxy/access-log.ts'
import { bindKey, type BindAddress, type BindChange } from '../listener/bind-address.ts'
import type { BanList } from '../middleware/crowdsec/ban-list.ts'
import { StatsAggregator } from '../stats/stats-aggregator.ts'
import type { FromWorker, RoutesMessage, ToWorker } from './worker-message.ts'

/** The pool's handle on one worker thread. */
export interface WorkerHandle {
  /**
   * Sends a message to the worker. This is valid after its death too: its listen sockets outlive
   * it, and must still be closed.
   */
  post(message: ToWorker): void
  terminate(): void
}

/** Receives the events of one worker thread. */
export interface WorkerEvents {
  onMessage(message: FromWorker): void
  /** The thread has exited. It is called synchronously by `spawn` if no thread could be created. */
  onExit(reason: string): void
}

export interface WorkerPoolOptions extends DriverDeps {
  /** The largest number of workers. */
  readonly size: number
  readonly spawn: (events: WorkerEvents) => WorkerHandle
  readonly events: WorkerPoolEvents
}

/** The reports of all workers, merged into those of one. */
export interface WorkerPoolEvents {
  /**
   * A worker has loaded. `fallbackReason` says why any worker could not use io_uring as requested.
   */
  onLoaded(fallbackReason: string | null): void
  /** A report that goes to the daemon as it is. */
  onReport(message: FromIngress): void
  onListenFailed(address: BindAddress, code: string): void
  onListenerFailed(listener: ListenerConfig, error: string): void
  /**
   * Writes a worker's access log lines, and resolves once they are written. Until then the worker
   * buffers further lines.
   */
  onAccess(batch: AccessBatch): Promise<void>
  /** Lines for the edge's access log file. */
  onAccessText?(batch: AccessText): void
  /** Records for the node's history of failed and slow requests. */
  onHistoryText?(batch: AccessText): void
  onWarning(message: string, fields: WarningFields): void
  onFinished(): void
}

interface PoolWorker {
  handle: WorkerHandle
  /** True between a death and the start of the replacement. */
  isDead: boolean
  /** False while a worker that was added for load has no bind addresses yet. */
  isListening: boolean
  /**
   * The worker's load in its latest report: its share of a core, or of `fullConnections` if that is
   * larger.
   */
  utilization: number
  /** Why the worker could not use io_uring as requested, or null. */
  fallbackReason: string | null
  applied: number
  credentialsVersion: number
  isSynced: boolean
  hasFinished: boolean
  /** This worker's latest report on each peer (null: unreachable), and on each draining task. */
  readonly peerStatus: Map<NodeId, Way | null>
  readonly openConnections: Map<string, number>
  startedAtMs: number
  failures: number
  /**
   * Detects that the worker hangs. Null until the worker's first message, because loading may take
   * any time.
   */
  watchdog: Watchdog | null
}

const tooManyDetours = 'a node asks for more detours than it may have; denying some'
const initialRespawnMs = 50
/** Upper bound of the respawn back-off. It is short, because clients queue meanwhile. */
const maxRespawnMs = 1000
/** A worker that ran this long resets the back-off. */
const stableUptimeMs = 60_000
const watchdogTickMs = 1000
/**
 * How long a worker may be silent before it counts as hung. Every worker sends its counters once a
 * second.
 */
const hangTimeoutMs = 14 * watchdogTickMs
/** Above this mean share of a core, the pool doubles. It is low, because a start takes time. */
const growthUtilization = 0.3
/**
 * The number of connections at which a worker counts as fully loaded. Idle connections are load
 * too, because a worker takes only this many streams from one peer.
 */
const fullConnections = 16_384
/** The time that added workers get to listen on the data path, before peers dial again. */
const rebalanceDelayMs = 500
/** Longest wait for a worker's report to a tap. The daemon waits longer. */
const tapTimeoutMs = 2000

/**
 * Presents the worker threads as one worker. It broadcasts configuration, replays it to new
 * workers, merges their reports, and replaces workers that die or hang.
 *
 * It starts with a single worker, and adds others when the load asks for them. None is ever removed.
 */
export class WorkerPool {
  readonly #options: WorkerPoolOptions
  readonly #workers: PoolWorker[] = []
  readonly #stats = new StatsAggregator()
  #identity: TunnelIdentity | null = null
  #table: RouteTable | null = null
  #networks: NetworkTable | null = null
  #credentials: EdgeCredentialsMessage | null = null
  #banLists: readonly BanList[] = []
  readonly #addresses = new Map<string, BindAddress>()
  readonly #draining = new Set<string>()
  readonly #peerStatus = new Map<NodeId, Way | null>()
  /** The peers for which the latest report of any worker had `hasSmallSegments`. */
  readonly #smallSegments = new Set<NodeId>()
  readonly #broker: DetourBroker<PoolWorker>
  readonly #tapReports: PendingReplies<TapReport>
  #isFinishing = false
  #isGrowthPaused = false
  #appliedByAll = 0

  constructor(options: WorkerPoolOptions) {
    this.#options = options
    this.#tapReports = new PendingReplies(options.clock, tapTimeoutMs)
    const throttle = new LogThrottle(options.clock)
    this.#broker = new DetourBroker({
      clock: options.clock,
      workers: () => this.#workers.filter(({ isDead, isListening }) => isListening && !isDead),
      post: ({ handle }, message) => handle.post({ kind: 'detour', message }),
      closeFd: (fd) => nativeSockets()?.close(fd),
      onFound: (id, grant) => options.events.onReport({ kind: 'detour-grant', id, grant }),
      onLimited: (peer) => {
        if (throttle.shouldLog(peer)) options.events.onWarning(tooManyDetours, { peer })
      },
    })
    this.#addWorkers(1, true)
  }

  /** Starts workers until there are `count`, or as many as allowed. They listen at once. */
  growTo(count: number): void {
    this.#addWorkers(count, true)
    for (const worker of this.#workers) if (!worker.isListening) this.#listen(worker)
  }

  /**
   * Keeps the set of listen sockets as it is until the next route table. A daemon that sends none is
   * replacing this process, and the successor inherits only the sockets that were reported.
   */
  pauseGrowth(): void {
    this.#isGrowthPaused = true
  }

  /** The version of the last route table that every worker has applied; 0 before the first. */
  get applied(): number {
    return this.#appliedByAll
  }

  /** Repeats `peer-status` for every peer that has been reported. */
  replayPeerStatus(): void {
    for (const [node, way] of this.#peerStatus) this.#emitPeerStatus(node, way)
  }

  setDaemonAddresses(addresses: DaemonAddresses): void {
    this.#broker.daemon = addresses
  }

  /** Asks a worker that reaches `node` for a detour to one of its daemon's ports. */
  findDetour(id: number, node: NodeId, port: DetourPort): void {
    const worker = this.#workers.find(({ peerStatus }) => peerStatus.get(node))
    if (worker === undefined) {
      this.#options.events.onReport({ kind: 'detour-grant', id, grant: null })
    } else worker.handle.post({ kind: 'detour', message: { kind: 'find', id, node, port } })
  }

  /** Makes the workers check their idle tunnels to `node` now. */
  probePeer(node: NodeId, hasTimedOut = false, workers = this.#workers): void {
    const message = { kind: 'probe-peer', node, ...(hasTimedOut && { hasTimedOut }) } as const
    for (const { handle } of workers) handle.post(message)
  }

  /** Polls a tap in every worker that may have clients, and reports the merged result. */
  async pollTap(replyId: number, poll: TapPoll): Promise<void> {
    const replies = this.#workers
      .filter(({ watchdog, hasFinished }) => watchdog !== null && !hasFinished)
      .map(({ handle }) =>
        this.#tapReports.request(
          (id) => handle.post({ kind: 'tap-poll', id, poll }),
          emptyTapReport('silent'),
        ),
      )
    const report = mergeTapReports(await Promise.all(replies), poll.maxLines)
    this.#options.events.onReport({ kind: 'tap-report', id: replyId, report })
  }

  setSlowdown(factor: number): void {
    for (const { handle } of this.#workers) handle.post({ kind: 'slowdown', factor })
  }

  /** Whether every worker has a tunnel to `node` that responds. */
  reaches(node: NodeId): boolean {
    return this.#workers.every(({ peerStatus }) => peerStatus.get(node))
  }

  /** Returns whether every worker has applied the messages from before the first call. Repeat it until then. */
  sync(): boolean {
    const pending = this.#workers.filter(({ isSynced }) => !isSynced)
    for (const { handle } of pending) handle.post({ kind: 'sync' })
    return pending.length === 0
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#identity = identity
    this.#broadcast({ kind: 'identity', identity })
  }

  /**
   * Gives all workers a new route table, and keeps it for later workers.
   *
   * @param message - What to send to the running workers: the table, or a delta that leads to it.
   */
  setRoutes(table: RouteTable, message: RoutesMessage = { kind: 'routes', table }): void {
    this.#table = table
    this.#stats.setRoutes(table)
    const tasks = new Set(table.localTasks.map((task) => task.task))
    for (const task of this.#draining) {
      if (!tasks.has(task) && this.#countOpen(task) === 0) this.#draining.delete(task)
    }
    const peers = new Set(table.peers.map((peer) => peer.node))
    for (const node of this.#peerStatus.keys()) {
      if (peers.has(node)) continue
      this.#peerStatus.delete(node)
      this.#smallSegments.delete(node)
    }
    this.#broadcast(message)
    this.#isGrowthPaused = false
    // A further socket on a UDP port would move open flows to a worker that does not know them.
    const canGrow = this.#workers.filter((each) => each.isListening).length < this.#options.size
    if (canGrow && table.listeners.some(({ protocol }) => protocol === 'udp')) this.growTo(Infinity)
    this.#completeGrowth()
  }

  setNetworks(table: NetworkTable): void {
    const before = this.#networks
    this.#networks = table
    this.#stats.setNetworks(table)
    if (before === null) this.#broadcast({ kind: 'networks', table })
    else this.#broadcast({ kind: 'networks-changed', change: diffNetworks(before, table) })
  }

  setEdgeCredentials(message: EdgeCredentialsMessage): void {
    this.#credentials = message
    this.#broadcast(message)
  }

  get banLists(): readonly BanList[] {
    return this.#banLists
  }

  /** Gives new ban lists to all workers but their `sender`, and keeps them for later workers. */
  setBanLists(lists: readonly BanList[], sender?: PoolWorker): void {
    this.#banLists = lists
    for (const worker of this.#workers) {
      if (worker !== sender) worker.handle.post({ kind: 'ban-lists', lists })
    }
  }

  changeAddresses(change: BindChange): void {
    for (const address of change.closed) this.#addresses.delete(bindKey(address))
    for (const address of change.opened) this.#addresses.set(bindKey(address), address)
    for (const { isListening, handle } of this.#workers) {
      if (isListening) handle.post({ kind: 'ports', ...change })
    }
  }

  drain(task: string): void {
    this.#draining.add(task)
    for (const worker of this.#workers) worker.openConnections.delete(task)
    this.#broadcast({ kind: 'drain', task })
  }

  /** Makes every worker stop accepting. `onFinished` follows when all connections have closed. */
  finish(kind: 'finish' | 'retire' = 'finish'): void {
    this.#isFinishing = true
    this.#broker.stop()
    this.#broadcast({ kind })
    // A dead worker is no longer replaced, so it counts as finished.
    for (const worker of this.#workers) if (worker.isDead) this.#markFinished(worker)
  }

  terminate(): void {
    this.#isFinishing = true
    this.#broker.stop()
    for (const worker of this.#workers) {
      worker.watchdog?.[Symbol.dispose]()
      worker.handle.terminate()
    }
  }

  counts(): IngressCounts {
    return this.#stats.sum()
  }

  #addWorkers(total: number, isListening: boolean): void {
    while (!this.#isFinishing && this.#workers.length < Math.min(total, this.#options.size)) {
      this.#workers.push(this.#addWorker(isListening))
    }
  }

  #growIfBusy(): void {
    const workers = this.#workers
    if (this.#isGrowthPaused || workers.length >= this.#options.size) return
    if (workers.some(({ watchdog, isListening }) => watchdog === null || !isListening)) return
    const total = workers.reduce((sum, { utilization }) => sum + utilization, 0)
    if (total / workers.length > growthUtilization) this.#addWorkers(workers.length * 2, false)
  }

  /**
   * Lets the added workers listen, once all have loaded and found their detours. Any earlier,
   * clients would queue for them.
   */
  #completeGrowth(): void {
    if (this.#isGrowthPaused || this.#isFinishing) return
    const added = this.#workers.filter(({ isListening }) => !isListening)
    if (added.length === 0 || added.some(({ watchdog }) => watchdog === null)) return
    if (added.some((worker) => this.#lacksDetour(worker))) return
    const earlier = this.#workers.filter(({ isListening }) => isListening)
    for (const worker of added) this.#listen(worker)
    this.#options.log.info({ workers: this.#workers.length }, 'added ingress workers for the load')
    this.#options.clock.after(rebalanceDelayMs, () => {
      if (!this.#isFinishing) for (const { handle } of earlier) handle.post({ kind: 'rebalance' })
    })
  }

  /**
   * Whether a worker does not yet reach a peer that the pool reaches on a detour. A new worker
   * dials each peer directly first. Until it has found a detour, it would reset that peer's
   * clients.
   */
  #lacksDetour({ peerStatus }: PoolWorker): boolean {
    return [...this.#peerStatus].some(
      ([node, way]) => way !== null && way !== 'direct' && !peerStatus.get(node),
    )
  }

  #listen(worker: PoolWorker): void {
    worker.isListening = true
    // A standby has no address, and the first message starts the timers of a worker.
    if (this.#addresses.size === 0) return
    worker.handle.post({ kind: 'ports', closed: [], opened: [...this.#addresses.values()] })
  }

  #addWorker(isListening: boolean): PoolWorker {
    const worker: PoolWorker = {
      handle: noopHandle,
      isDead: false,
      isListening,
      utilization: 0,
      fallbackReason: null,
      applied: 0,
      credentialsVersion: 0,
      isSynced: false,
      hasFinished: false,
      peerStatus: new Map(),
      openConnections: new Map(),
      startedAtMs: 0,
      failures: 0,
      watchdog: null,
    }
    this.#start(worker)
    return worker
  }

  #start(worker: PoolWorker): void {
    worker.startedAtMs = this.#options.clock.monotonicMs()
    worker.isDead = false
    worker.handle = this.#options.spawn({
      onMessage: (message) => this.#receive(worker, message),
      onExit: (reason) => this.#replace(worker, reason),
    })
    if (this.#identity !== null) worker.handle.post({ kind: 'identity', identity: this.#identity })
    if (this.#credentials !== null) worker.handle.post(this.#credentials)
    if (this.#banLists.length > 0) worker.handle.post({ kind: 'ban-lists', lists: this.#banLists })
    if (this.#table !== null) worker.handle.post({ kind: 'routes', table: this.#table })
    if (this.#networks !== null) worker.handle.post({ kind: 'networks', table: this.#networks })
    for (const task of this.#draining) worker.handle.post({ kind: 'drain', task })
    if (worker.isListening) this.#listen(worker)
  }

  /**
   * Handles a worker's exit. Until its successor runs, clients go to the other workers, or queue.
   */
  #replace(worker: PoolWorker, reason: string): void {
    const { clock, log } = this.#options
    const uptimeMs = clock.monotonicMs() - worker.startedAtMs
    worker.failures = uptimeMs > stableUptimeMs ? 1 : worker.failures + 1
    worker.isDead = true
    // Its successor may get the slot of any dead worker, and with it that worker's sockets.
    worker.isListening = true
    worker.watchdog?.[Symbol.dispose]()
    worker.watchdog = null

    worker.peerStatus.clear()
    this.#broker.removeWorker(worker)
    this.#stats.retire(worker)
    for (const task of worker.openConnections.keys()) worker.openConnections.set(task, 0)
    for (const node of this.#peerStatus.keys()) this.#reportPeerStatus(node)
    for (const task of this.#draining) this.#reportOpen(task)

    if (this.#isFinishing) return this.#markFinished(worker)
    log.error({ reason, uptimeMs: Math.round(uptimeMs) }, 'an ingress worker died; replacing it')
    const delayMs = backoffMs(worker.failures - 1, initialRespawnMs, maxRespawnMs)
    clock.after(delayMs, () => {
      if (!this.#isFinishing) this.#start(worker)
    })
  }

  /**
   * Starts the watchdog of a worker. A hung worker serves no client and frees no port, so it is
   * terminated and thereby replaced.
   */
  #watch(worker: PoolWorker): Watchdog {
    const { clock } = this.#options
    let isStarved: (() => boolean) | undefined
    let limitMs = hangTimeoutMs
    return new Watchdog(clock, watchdogTickMs, (silentMs) => {
      if (silentMs === hangTimeoutMs / 2) {
        isStarved = watchStarvation(clock, 'self')
        limitMs = hangTimeoutMs
      }
      if (silentMs !== limitMs) return
      if (isStarved?.() === true) return void (limitMs += hangTimeoutMs)
      this.#options.log.error({ silentMs }, 'an ingress worker is hung; terminating it')
      worker.handle.terminate()
    })
  }

  #receive(worker: PoolWorker, message: FromWorker): void {
    const { events } = this.#options
    worker.watchdog ??= this.#watch(worker)
    worker.watchdog.feed()

    switch (message.kind) {
      case 'loaded':
        worker.fallbackReason = message.fallbackReason
        this.#completeGrowth()
        return events.onLoaded(this.#fallbackReason)
      case 'load':
        worker.utilization = Math.max(message.utilization, message.connections / fullConnections)
        return this.#growIfBusy()
      case 'applied':
        worker.applied = message.version
        return this.#reportApplied()
      case 'edge-credentials-applied':
        worker.credentialsVersion = message.version
        if (this.#workers.some((each) => each.credentialsVersion !== message.version)) return
        return events.onReport(message)
      case 'listen-failed':
        return events.onListenFailed(message.address, message.code)
      case 'listener-failed':
        return events.onListenerFailed(message.listener, message.error)
      case 'peer-status':
        return this.#onPeerStatus(worker, message)
      case 'detour':
        return this.#broker.receive(worker, message.message)
      case 'open-connections':
        worker.openConnections.set(message.task, message.open)
        return this.#reportOpen(message.task)
      case 'counters':
        return this.#stats.report(worker, message.counts)
      case 'access':
        return void this.#writeAccess(worker, message.batch)
      case 'access-text':
        events.onAccessText?.(message)
        return worker.handle.post({ kind: 'access-text-taken' })
      case 'history-text':
        events.onHistoryText?.(message)
        return worker.handle.post({ kind: 'history-text-taken' })
      case 'warning':
        return events.onWarning(message.message, message.fields)
      case 'ban-lists':
        return this.setBanLists(message.lists, worker)
      case 'wake':
        return events.onReport(message)
      case 'tap-report':
        return this.#tapReports.receive(message.id, message.report)
      case 'synced':
        return void (worker.isSynced = true)
      case 'finished':
        return this.#markFinished(worker)
      default:
        return unreachable(message)
    }
  }

  async #writeAccess(worker: PoolWorker, batch: AccessBatch): Promise<void> {
    await this.#options.events.onAccess(batch)
    worker.handle.post({ kind: 'access-taken' })
  }

  get #fallbackReason(): string | null {
    return this.#workers.find((each) => each.fallbackReason !== null)?.fallbackReason ?? null
  }

  #markFinished(worker: PoolWorker): void {
    worker.hasFinished = true
    if (this.#workers.every((each) => each.hasFinished)) this.#options.events.onFinished()
  }

  #reportApplied(): void {
    const version = Math.min(...this.#workers.map((worker) => worker.applied))
    // Versions start at a daemon's wall clock, so those of a later daemon can be lower.
    if (version === 0 || version === this.#appliedByAll) return
    this.#appliedByAll = version
    this.#options.events.onReport({ kind: 'applied', version })
  }

  #onPeerStatus(worker: PoolWorker, status: Extract<FromWorker, { kind: 'peer-status' }>): void {
    const { node } = status
    const way = status.isReachable ? (status.relay ?? 'direct') : null
    worker.peerStatus.set(node, way)
    // The idle tunnels of the other workers would hide a failed link for a while.
    const unaware = this.#workers.filter(({ peerStatus }) => peerStatus.get(node) === 'direct')
    if (way !== 'direct') this.probePeer(node, false, unaware)
    const wasSmall = this.#smallSegments.has(node)
    if (status.hasSmallSegments === true) this.#smallSegments.add(node)
    else if (way === 'direct') this.#smallSegments.delete(node)
    if (wasSmall !== this.#smallSegments.has(node)) this.#peerStatus.delete(node)
    this.#reportPeerStatus(node)
    this.#completeGrowth()
  }

  /**
   * Merges the workers' reports on a peer, and tells the daemon of a change. A peer is reachable if
   * any worker reaches it. The way is that of the first such worker.
   */
  #reportPeerStatus(node: NodeId): void {
    const reports = this.#workers.map((worker) => worker.peerStatus.get(node))
    const way = reports.find((each) => typeof each === 'string') ?? null
    if (reports.every((each) => each === undefined)) return
    if (this.#peerStatus.get(node) === way) return
    this.#peerStatus.set(node, way)
    this.#emitPeerStatus(node, way)
  }

  #emitPeerStatus(node: NodeId, way: Way | null): void {
    this.#options.events.onReport({
      kind: 'peer-status',
      node,
      isReachable: way !== null,
      ...(way !== null && way !== 'direct' && { relay: way }),
      ...(this.#smallSegments.has(node) && { hasSmallSegments: true }),
    })
  }

  /**
   * Reports the sum of a draining task's open connections. It waits until every worker has
   * reported, because a partial sum could reach zero too early.
   */
  #reportOpen(task: string): void {
    const reporting = this.#workers.filter(({ isDead }) => !(isDead && this.#isFinishing))
    if (reporting.some((worker) => !worker.openConnections.has(task))) return
    this.#options.events.onReport({ kind: 'open-connections', task, open: this.#countOpen(task) })
  }

  #countOpen(task: string): number {
    return this.#workers.reduce((sum, worker) => sum + (worker.openConnections.get(task) ?? 0), 0)
  }

  #broadcast(message: ToWorker): void {
    for (const worker of this.#workers) worker.handle.post(message)
  }
}

const noopHandle: WorkerHandle = { post: () => {}, terminate: () => {} }
