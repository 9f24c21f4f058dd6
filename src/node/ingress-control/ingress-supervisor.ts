import { unreachable } from '#mesh/base/assert.ts'
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep, withTimeout } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import { delegateDataPath } from '#mesh/identity/data-path-certificate.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import type { BanQuery, BanVerdict } from '#wire/crowdsec.ts'
import type { AccessLogObservation } from '#model/diagnosis/observations.ts'
import type { EdgeCredentials } from '#model/edge/credentials.ts'
import { countLocalContainers, type NetworkTable } from '#wire/tables/network-table.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { emptyTapReport, mergeTapReports, type TapPoll, type TapReport } from '#wire/tap.ts'
import type { Confinement } from '#platform/kernel/confinement.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { LogTail } from '#platform/runtime/log/log-tail.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { watchStarvation } from '#platform/runtime/starvation.ts'
import { defaultHandoverTimeoutMs } from '#wire/ingress-handover.ts'
import { noCounts } from '#wire/counts-delta.ts'
import type { DrainCounts, IngressCounts } from '#wire/ingress-counts.ts'
import { ErrorTable } from '#wire/ingress-errors.ts'
import {
  defaultShutdownTimeoutMs,
  type BindState,
  type EdgeCredentialsMessage,
  type TunnelIdentity,
} from '#wire/ingress-message.ts'
import { coalesce } from '../state/cluster-store.ts'
import { AccessLogFile, accessLogPath, type AccessLogDeps } from './access-log-file.ts'
import { TapHistory, type TapHistoryDeps } from './tap-history.ts'
import { diffIngress } from './adoption.ts'
import { ContainerResolvers } from './container-resolvers.ts'
import type { DaemonDetours } from './daemon-detours.ts'
import { IngressDrains, type DrainTarget } from './ingress-drains.ts'
import { RecentDisruptions } from './recent-disruptions.ts'
import { followNameFiles, removeIngressFiles, writeIngressPid } from './ingress-files.ts'
import { IngressLink, type IngressLinkOptions, type LinkMessage } from './ingress-link.ts'
import {
  cleanExitStatuses,
  spawnIngress,
  type IngressProcess,
  type IngressSettings,
} from './ingress-process.ts'
import { maxReportedPeers, Predecessors, stopMarginMs } from './predecessors.ts'
import { signTable, verifyTable } from './table-signature.ts'

export interface IngressSupervisorOptions
  extends
    IngressSettings,
    Pick<AccessLogDeps, 'nodeHosts'>,
    Pick<TapHistoryDeps, 'slotOf'>,
    Omit<IngressLinkOptions, 'version'> {
  /** An ingress of any other version is replaced. Default: this build's version. */
  readonly version?: string
  /** How long a replaced ingress may keep its connections. */
  readonly handoverTimeoutMs?: number
  /**
   * The key that signs network tables: a secret of this node that no ingress knows. Without it, no
   * network table is inherited.
   */
  readonly signingKey?: Uint8Array
  /** The daemon's detours, which get the ways and the tokens of the active ingress. */
  readonly detours?: DaemonDetours
}

/** The active ingress process, for the doctor. */
export interface ActiveIngress {
  readonly pid: number
  /** The daemon is root, and has tried to start it as another user. */
  readonly isMeantConfined: boolean
  readonly confinement: Confinement | null
  /** The state of the access log file. Undefined while the edge has no access log file. */
  readonly accessLog?: AccessLogObservation | undefined
  /** Why the failed and slow requests cannot be kept. */
  readonly historyError?: string | undefined
}

/**
 * Receives the counters of an ingress process. `source` identifies the connection to one process.
 * `counts` is null once it has closed.
 */
type CountsListener = (source: object, counts: IngressCounts | null) => void

const startTimeoutMs = 15_000
/**
 * Longest wait for a standby to load its code. It is long, because the first ingress of a data
 * directory that runs from the sources has no compile cache.
 */
const loadTimeoutMs = 60_000
const connectRetryMs = 25
const reachDelayMs = 100
const initialRestartMs = 100
const maxRestartMs = 5000
/** An ingress that ran this long resets the restart back-off. */
const stableUptimeMs = 5000

/**
 * Supervises this node's ingress process on behalf of the daemon. It adopts a running ingress or
 * starts one, sends it the identity, routes, networks and drains, and starts another ingress when it dies.
 * Every new ingress receives the latest of that state.
 */
export class IngressSupervisor {
  /** The recent log of the ingress, and of those that failed before it. */
  readonly logTail = new LogTail()
  /** The failed requests and handshakes since the daemon started. */
  readonly errors = new ErrorTable()
  readonly disruptions: RecentDisruptions
  readonly #options: IngressSupervisorOptions & IngressLinkOptions
  readonly #log: Log
  #link: IngressLink | null = null
  #process: IngressProcess | null = null
  readonly #predecessors: Predecessors
  #attachedAtMs = 0
  #failovers = 0
  #identity: TunnelIdentity | null = null
  #table: RouteTable | null = null
  #networks: NetworkTable | null = null
  #waitingVips: readonly string[] = []
  /**
   * The edge's latest credentials. Null until they are set, so that an adopted ingress keeps the
   * credentials that it has.
   */
  #credentials: EdgeCredentialsMessage | null = null
  #credentialsApplied = Promise.withResolvers<void>()
  readonly #drains: IngressDrains
  /** The edge's access log file, which gets the lines of every ingress process. */
  readonly #accessLog: AccessLogFile
  /** The failed and slow requests of every ingress process. */
  readonly history: TapHistory
  readonly #resolvers: ContainerResolvers
  readonly #peerListeners: ((node: NodeId, isReachable: boolean) => void)[] = []
  readonly #statusListeners: (() => void)[] = []
  #onWorkingChange = (): void => {}
  readonly #countsListeners: CountsListener[] = []
  #onWake = (_serviceId: string): void => {}
  readonly #stopListeners: (() => void)[] = []
  readonly #statusReports = new TokenBucket(20, 1)
  readonly #peerStatus = new Map<NodeId, boolean>()
  #conflicts: readonly string[] = []
  #counts = noCounts
  readonly #countsByLink = new Map<IngressLink, IngressCounts>()
  #bindStates: readonly BindState[] = []
  #appliedVersion = 0
  #restarts = 0
  #isAdopted = false
  #isStopping = false
  #isStopExpected = false
  #shutdownTimeoutMs = defaultShutdownTimeoutMs
  #exited = Promise.withResolvers<void>()
  #stopFollowingNames: (() => void) | null = null

  private constructor(options: IngressSupervisorOptions) {
    this.#options = {
      ...options,
      version: options.version ?? productVersion,
      queryResolver: (query) => this.#resolvers.query(query),
      writeAccess: (lines, dropped) => this.#accessLog.write(lines, dropped),
      writeHistory: (text, dropped) => this.history.write(text, dropped),
    }
    this.#log = options.log
    this.#accessLog = new AccessLogFile(accessLogPath(options.dataDir, process.env), options)
    this.history = new TapHistory(options)
    this.#drains = new IngressDrains(options)
    this.disruptions = new RecentDisruptions(options.clock)
    this.#resolvers = new ContainerResolvers(options.clock, () => this.#networks)
    const sendReachSoon = coalesce(options.clock, reachDelayMs, () => this.#sendReach())
    this.#predecessors = new Predecessors(this.#options, {
      onAdded: (link) => {
        if (!link.ready.isRetired) this.#inheritNetworks(link)
        this.#addDrainSource(link)
      },
      onFollowing: (link) => this.#sendState(link),
      onPeersChanged: (nodes) => {
        sendReachSoon()
        for (const node of nodes) this.#reportPeer(node)
      },
      onWake: (serviceId) => this.#onWake(serviceId),
      onOpenConnections: (link, task, open) => this.#drains.reportOpenConnections(link, task, open),
      onCounts: (link, counts) => this.#notifyCounts(link, counts),
      onClosed: (link) => this.#removeSource(link),
    })
  }

  /**
   * Adopts or starts an ingress, and resolves once it can serve.
   *
   * @throws MeshError `ingress/not-started` if the process exits or does not respond in time.
   */
  static async start(options: IngressSupervisorOptions): Promise<IngressSupervisor> {
    const supervisor = new IngressSupervisor(options)
    await supervisor.#predecessors.discover()
    supervisor.#isAdopted = await supervisor.#adopt()
    if (supervisor.#isAdopted) return supervisor

    // An ingress responds before its workers have loaded. Wait for them, or the node would get
    // tasks that no client can reach.
    const standby = spawnIngress(options)
    const isStarved = watchStarvation(options.clock, standby.pid)
    while (await withTimeout(options.clock, loadTimeoutMs, standby.loaded, isStarved));

    await supervisor.#activate(standby).catch((error: unknown) => {
      // A predecessor keeps serving, for a daemon that can start.
      supervisor.#predecessors.detach()
      throw error
    })
    return supervisor
  }

  /** Whether the ingress was left by an earlier daemon, and so already had a route table. */
  get isAdopted(): boolean {
    return this.#isAdopted
  }

  /** Whether an ingress serves the tables of an earlier daemon: an adopted one, or a predecessor. */
  get isServing(): boolean {
    return this.#isAdopted || this.isHandingOver
  }

  /** Whether a predecessor still accepts the clients, because the active ingress has not taken over. */
  get isHandingOver(): boolean {
    return this.#predecessors.inherited !== null
  }

  /** Whether an ingress is connected, and it or its predecessor serves a route table. */
  get isWorking(): boolean {
    return this.#link !== null && (this.#appliedVersion > 0 || this.isServing)
  }

  /** Whether the active ingress has missed two reports. Its workers may still serve. */
  get isSilent(): boolean {
    return this.#link?.isSilent ?? false
  }

  /** The pids of the replaced ingress processes that still run. */
  get predecessorPids(): number[] {
    return this.#predecessors.links.map(({ pid }) => pid)
  }

  /** The version of the last route table that all workers of the ingress have applied. */
  get appliedVersion(): number {
    return this.#appliedVersion
  }

  /** The ports (`80`, `53/udp`) that the ingress cannot bind. */
  get portConflicts(): readonly string[] {
    return this.#conflicts
  }

  /** The latest counters, at most a second old. */
  get counts(): IngressCounts {
    return this.#counts
  }

  /** The state of every bind address, at most a second old. Empty while no ingress is connected. */
  get bindStates(): readonly BindState[] {
    return this.#link === null ? [] : this.#bindStates
  }

  get table(): RouteTable | null {
    return this.#table
  }

  /** The latest network table. At first it is that of the ingress that an earlier daemon left. */
  get networks(): NetworkTable | null {
    return this.#networks
  }

  /** How many containers of this node need the ingress for DNS and overlay traffic. */
  get overlayContainerCount(): number {
    return countLocalContainers(this.#networks)
  }

  /** How often a new process has replaced a lost ingress. */
  get failovers(): number {
    return this.#failovers
  }

  get drains(): DrainCounts {
    return this.#drains.counts
  }

  /** The I/O engine and why it was chosen. Empty while no ingress is connected. */
  get engine(): string {
    return this.#link?.engine ?? ''
  }

  /** The pid of the active ingress, or null while none is connected. */
  get pid(): number | null {
    return this.#link?.pid ?? null
  }

  /** Describes the active ingress for the doctor. Null while none is connected. */
  get active(): ActiveIngress | null {
    if (this.#link === null) return null
    return {
      pid: this.#link.pid,
      confinement: this.#link.ready.confinement ?? null,
      isMeantConfined: Boolean(this.#options.user),
      accessLog: this.#accessLog.observe(),
      historyError: this.history.error,
    }
  }

  /** Subscribes to the counters of every ingress process, including those that were replaced. It starts with their latest reports. */
  onCounts(listener: CountsListener): void {
    this.#countsListeners.push(listener)
    for (const [link, counts] of this.#countsByLink) listener(link, counts)
  }

  /** Sets the listener that is called when `isWorking`, `isSilent` or `bindStates` may have changed. */
  onWorkingChange(listener: () => void): void {
    this.#onWorkingChange = listener
  }

  /** Sets the listener for clients that wait for a sleeping service. The id may be any text. */
  onWake(listener: (serviceId: string) => void): void {
    this.#onWake = listener
  }

  /** Gives the ingress a key of its own for this identity. It never gets those of the node. */
  setIdentity(identity: NodeIdentity): void {
    const { nodeId, clusterId, role, peerId, caCertificatesPem } = identity
    const keyPair = delegateDataPath(identity, this.#options.clock.nowMs())
    const tunnelIdentity = { nodeId, clusterId, role, peerId, caCertificatesPem, ...keyPair }
    this.#identity = tunnelIdentity
    this.#sendReach()
    for (const link of this.#configuredLinks) {
      link.send({ kind: 'identity', identity: tunnelIdentity })
    }
  }

  setRoutes(table: RouteTable): void {
    if (table.peers !== this.#table?.peers) {
      const peers = new Set(table.peers.map((peer) => peer.node))
      for (const node of this.#peerStatus.keys()) {
        if (peers.has(node)) continue
        this.#peerStatus.delete(node)
        this.#options.detours?.remove(node)
      }
    }
    this.#table = table
    this.#accessLog.setEnabled(table.edge?.accessLog !== undefined)
    for (const link of this.#configuredLinks) link.sendRoutes(table)
    this.#predecessors.onRoutes()
  }

  /**
   * Sets the edge's certificates, ticket keys and challenges. They are kept in memory only. Resolves
   * once all workers use them, when newer ones are set, or after a timeout.
   */
  setEdgeCredentials(credentials: EdgeCredentials | null): Promise<void> {
    const version = (this.#credentials?.version ?? 0) + 1
    this.#credentials = { kind: 'edge-credentials', version, credentials }
    this.#credentialsApplied.resolve()
    this.#credentialsApplied = Promise.withResolvers()
    this.#link?.sendEdgeCredentials(this.#credentials)
    const applied = this.#credentialsApplied.promise
    return withTimeout(this.#options.clock, startTimeoutMs, applied, () => {})
  }

  /** Sets the overlay networks whose packets the ingress forwards and whose names it serves. */
  setNetworks(table: NetworkTable): void {
    this.#networks = table
    const signed = this.#signed(table)
    for (const link of this.#configuredLinks) link.sendNetworks(signed)
  }

  /** Sets the virtual IPs whose SYNs the ingress keeps. It sends on those of any other. */
  setWaitingVips(vips: readonly string[]): void {
    if (vips.join() === this.#waitingVips.join()) return
    this.#waitingVips = vips
    if (this.#networks !== null) this.setNetworks(this.#networks)
  }

  /** Makes the ingress open its ports on a new address of the machine now, and not within a second. */
  notifyAddressAdded(): void {
    this.#link?.send({ kind: 'address-added' })
  }

  /**
   * Drains one of this node's tasks. Resolves once no node routes to it, and its connections have
   * closed or `deadlineMs` has passed.
   */
  drain(target: DrainTarget, deadlineMs: number): Promise<void> {
    const links = [this.#link ?? [], this.#predecessors.links].flat()
    // Without an ingress there are no connections either.
    if (links.length === 0) return Promise.resolve()
    for (const link of links) link.send({ kind: 'drain', task: target.task })
    return this.#drains.begin(target, deadlineMs)
  }

  /**
   * Reports whether each peer's data path is reachable: first the current state, then every change.
   * In a handover, the tunnels of the old ingress count too.
   */
  onPeerStatus(listener: (node: NodeId, isReachable: boolean) => void): void {
    this.#peerListeners.push(listener)
    const nodes = [...this.#peerStatus.keys(), ...this.#predecessors.reachOf(undefined).peers]
    for (const node of new Set(nodes)) listener(node, this.#reaches(node))
  }

  /** Polls a tap, also in the previous ingresses that still serve their connections. */
  async pollTap(poll: TapPoll): Promise<TapReport> {
    const links = [this.#link ?? [], this.#predecessors.links].flat()
    if (links.length === 0) return emptyTapReport('no-ingress')
    const reports = await Promise.all(links.map((link) => link.pollTap(poll)))
    return mergeTapReports(reports, poll.maxLines)
  }

  /** Asks the active ingress's ban list about an address. Returns null if that gives no verdict. */
  async queryBan(query: BanQuery): Promise<BanVerdict | null> {
    return this.#link?.queryBan(query) ?? null
  }

  /** Stretches the timeouts and retries of the active ingress's tunnels. See `MeshNode.slowdown`. */
  setSlowdown(factor: number): void {
    this.#link?.send({ kind: 'slowdown', factor })
  }

  /**
   * Returns the relay of a peer that is reachable only by a detour. For a call-back, that is this
   * node.
   */
  relayTo(node: NodeId): NodeId | undefined {
    return this.#options.detours?.relayTo(node)
  }

  /** Calls `listener` when an ingress connects, and when `engine` or `portConflicts` change. */
  onStatusChange(listener: () => void): void {
    this.#statusListeners.push(listener)
  }

  /**
   * Calls `listener` when a signal stops the ingress. That is taken as a request to stop the node,
   * unless the ingress is confined: that one is replaced.
   */
  onStopRequested(listener: () => void): void {
    this.#stopListeners.push(listener)
  }

  /** Notes that the daemon is about to stop, so that the same signal may end a confined ingress. */
  expectStop(): void {
    this.#isStopExpected = true
  }

  /**
   * Makes the ingress stop accepting. It exits when its connections have closed, or at a timeout.
   *
   * @param drainMs - Extends that timeout if it is longer than the default.
   */
  beginShutdown(drainMs = 0): void {
    this.#isStopping = true
    this.#shutdownTimeoutMs = Math.max(this.#shutdownTimeoutMs, drainMs)
    this.#link?.send({ kind: 'shutdown', graceful: true, limitMs: this.#shutdownTimeoutMs })
    this.#predecessors.beginShutdown(this.#shutdownTimeoutMs)
  }

  /**
   * Shuts the ingress down and waits for it, or with `leaveRunning` leaves it for the next daemon.
   */
  async stop(options: { readonly leaveRunning: boolean }): Promise<void> {
    this.#drains.endAll()
    this.#stopFollowingNames?.()
    this.#credentialsApplied.resolve()
    if (options.leaveRunning) {
      // A batch that is written but not acknowledged would be written again by the next daemon.
      await Promise.all([this.#accessLog.close(), this.history.close()])
      this.#predecessors.detach()
    }
    await Promise.all([this.#stopActive(options), this.#predecessors.stop(this.#shutdownTimeoutMs)])
    if (options.leaveRunning) return
    removeIngressFiles(this.#options.dataDir)
    await this.history.close()
  }

  async #stopActive(options: { readonly leaveRunning: boolean }): Promise<void> {
    const link = this.#link
    if (options.leaveRunning || link === null) {
      this.#isStopping = true
      link?.close()
      if (!options.leaveRunning) this.#process?.kill()
      this.#process?.detach()
      return
    }
    this.beginShutdown()
    const timeoutMs = this.#shutdownTimeoutMs + stopMarginMs
    await withTimeout(this.#options.clock, timeoutMs, this.#exited.promise, () => {
      this.#log.warn({ pid: link.pid }, 'the ingress did not exit in time; killing it')
      link.kill()
    })
  }

  /**
   * Attaches to a running ingress, or makes an outdated one a predecessor. Returns whether it was
   * adopted.
   */
  async #adopt(): Promise<boolean> {
    const link = await IngressLink.connect(this.#options)
    if (link === null) return false
    // A successor serves these networks until the daemon has derived its first table.
    this.#inheritNetworks(link)
    const changes = diffIngress(link, this.#options)
    if (Object.keys(changes).length === 0) {
      this.#log.info({ pid: link.pid }, 'adopted the running ingress')
      this.#attach(link)
      return true
    }
    const fields = { pid: link.pid, ...changes }
    this.#log.info(
      fields,
      'the running ingress has other files, another version or other settings; replacing it',
    )
    await this.#predecessors.add(link)
    return false
  }

  get #configuredLinks(): IngressLink[] {
    return [this.#link ?? [], this.#predecessors.followingLinks].flat()
  }

  /** Makes a new process the active ingress, and attaches to it. */
  async #activate(child: IngressProcess): Promise<void> {
    const { clock } = this.#options
    this.#process = child
    this.#isAdopted = false
    try {
      child.serve(this.#predecessors.inherited)
    } catch (error) {
      child.kill()
      throw error
    }

    const isStarved = watchStarvation(clock, child.pid)
    do {
      using limit = deadline(clock, startTimeoutMs)
      while (!limit.isExpired && child.exitStatus === null) {
        const link = await IngressLink.connect(this.#options)
        if (link !== null) return this.#attach(link)
        await sleep(clock, connectRetryMs)
      }
    } while (child.exitStatus === null && isStarved())
    child.kill()
    throw new MeshError({ code: 'ingress/not-started', exit: child.exitStatus })
  }

  #attach(link: IngressLink): void {
    this.#link = link
    this.#attachedAtMs = this.#options.clock.monotonicMs()
    writeIngressPid(this.#options.dataDir, link.pid)
    const { user, dataDir, clock } = this.#options
    if (user && !this.#isStopping) this.#stopFollowingNames ??= followNameFiles(dataDir, clock)
    const reason = link.ready.confinement?.error
    if (reason !== undefined) this.#log.warn({ reason }, 'the ingress runs as root')
    this.#appliedVersion = 0

    this.#options.detours?.attach({
      table: () => this.#table,
      send: (message) => {
        link.send(message)
        return this.#link === link
      },
    })
    link.setHandler({
      onMessage: (message) => this.#receive(link, message),
      onClosed: (reason) => this.#onLinkClosed(link, reason),
      onSilenceChange: () => this.#onWorkingChange(),
    })

    if (this.#credentials !== null) link.sendEdgeCredentials(this.#credentials)
    this.#sendReach()
    this.#sendState(link)
    if (this.#link === link) this.#addDrainSource(link)
    this.#notifyStatus()
  }

  /**
   * Tells the active ingress which peers its predecessor reaches. After a crash there is no
   * predecessor, and the last reports of the dead ingress stand in.
   */
  #sendReach(): void {
    const reach = this.#predecessors.reachOf(this.#identity?.nodeId)
    const reached = () => [...this.#peerStatus].flatMap(([node, isUp]) => (isUp ? [node] : []))
    const isFailover = !this.isHandingOver && this.#appliedVersion === 0
    this.#link?.send({ kind: 'predecessor', ...reach, ...(isFailover && { peers: reached() }) })
  }

  #sendState(link: IngressLink): void {
    if (this.#identity !== null) link.send({ kind: 'identity', identity: this.#identity })
    if (this.#table !== null) link.sendRoutes(this.#table)
    if (this.#networks !== null) link.sendNetworks(this.#signed(this.#networks))
  }

  /** Returns the ingress's copy of a table. */
  #signed({ waitingVips: _inherited, ...derived }: NetworkTable): NetworkTable {
    const { signingKey } = this.#options
    const waitingVips = this.#waitingVips
    const table = waitingVips.length > 0 ? { ...derived, waitingVips } : derived
    return signingKey === undefined ? table : signTable(table, signingKey)
  }

  #inheritNetworks(link: IngressLink): void {
    const { signingKey } = this.#options
    if (signingKey !== undefined) {
      this.#networks ??= verifyTable(link.ready.networks ?? null, signingKey)
    }
  }

  #addDrainSource(link: IngressLink): void {
    this.#drains.addSource(link)
    for (const task of this.#drains.tasks) link.send({ kind: 'drain', task })
  }

  #removeSource(link: IngressLink): void {
    this.#drains.removeSource(link)
    this.#notifyCounts(link, null)
  }

  #notifyCounts(link: IngressLink, counts: IngressCounts | null): void {
    if (counts === null) this.#countsByLink.delete(link)
    else this.#countsByLink.set(link, counts)
    for (const error of counts?.errors ?? []) this.errors.add(error)
    this.disruptions.add(counts?.disruptions ?? [])
    for (const listener of this.#countsListeners) listener(link, counts)
  }

  #notifyStatus(): void {
    for (const listener of this.#statusListeners) listener()
  }

  #receive(link: IngressLink, message: LinkMessage): void {
    if (this.#link !== link) return

    switch (message.kind) {
      case 'ready':
        link.engine = message.engine
        return this.#onStatusReport()
      case 'applied':
        this.#appliedVersion = message.version
        return this.#onWorkingChange()
      case 'edge-credentials-applied':
        if (message.version === this.#credentials?.version) this.#credentialsApplied.resolve()
        return
      case 'port-conflicts':
        this.#conflicts = message.ports
        return this.#onStatusReport()
      case 'bind-states':
        this.#bindStates = message.states
        return this.#onWorkingChange()

      case 'peer-status':
        return this.#onPeerStatus(message)
      case 'detour-grant':
        return this.#options.detours?.onGrant(message)
      case 'open-connections':
        return this.#drains.reportOpenConnections(link, message.task, message.open)
      case 'counters':
        this.#counts = message.counts
        for (const line of message.log ?? []) this.logTail.add(line)
        return this.#notifyCounts(link, message.counts)

      case 'taken-over':
        return this.#predecessors.retire(
          this.#options.handoverTimeoutMs ?? defaultHandoverTimeoutMs,
        )
      case 'wake':
        return this.#onWake(message.serviceId)
      case 'stopping':
        return this.#mayStopNode ? this.#onStopping() : this.#abandon(link)
      case 'warning':
        // The ingress has already logged it, to the same standard error.
        return
      default:
        return unreachable(message)
    }
  }

  /**
   * Tells the status listeners of a change, at a limited rate, because each change is gossiped to
   * all nodes. A further change waits for the periodic report.
   */
  #onStatusReport(): void {
    if (this.#statusReports.take(this.#options.clock.monotonicMs())) this.#notifyStatus()
  }

  #onPeerStatus({
    node,
    isReachable,
    relay,
    hasSmallSegments,
  }: Extract<LinkMessage, { kind: 'peer-status' }>): void {
    if (!this.#peerStatus.has(node) && !this.#isPeer(node)) return
    this.#options.detours?.setWay(node, isReachable, relay)
    if (hasSmallSegments === true || (isReachable && relay === undefined)) {
      this.#options.detours?.setSmallSegments(node, hasSmallSegments === true)
    }
    this.#peerStatus.set(node, isReachable)
    this.#reportPeer(node)
  }

  #reaches(node: NodeId): boolean {
    return this.#peerStatus.get(node) === true || this.#predecessors.reaches(node)
  }

  #reportPeer(node: NodeId): void {
    if (!this.#peerStatus.has(node) && !this.#isPeer(node)) return
    for (const listener of this.#peerListeners) listener(node, this.#reaches(node))
  }

  /**
   * Whether reports about `node` are accepted. Before the first table, any node is accepted up to a
   * limit, because an adopted ingress reports its peers that early.
   */
  #isPeer(node: NodeId): boolean {
    if (this.#table === null) return this.#peerStatus.size < maxReportedPeers
    return this.#table.peers.some((peer) => peer.node === node)
  }

  /**
   * Whether a stop of the ingress also stops the node. A confined ingress must not be able to stop
   * the daemon, which may be a manager.
   */
  get #mayStopNode(): boolean {
    return this.#isStopping || this.#isStopExpected || !this.#options.user
  }

  /** Fails over at once, and leaves the process its usual time to drain. */
  #abandon(link: IngressLink): void {
    const timeoutMs = defaultShutdownTimeoutMs + stopMarginMs
    const cancelKill = this.#options.clock.after(timeoutMs, () => link.kill())
    link.setHandler({ onMessage: () => {}, onClosed: cancelKill })
    this.#onLinkClosed(link, 'it is stopping')
  }

  #onStopping(): void {
    if (this.#isStopping) return
    this.#isStopping = true
    for (const listener of this.#stopListeners) listener()
  }

  #onLinkClosed(link: IngressLink, reason: string): void {
    if (this.#link !== link) return
    this.#link = null
    this.#removeSource(link)
    this.#onWorkingChange()
    if (this.#isStopping) return this.#exited.resolve()
    // Uptime ends at the last message, so that the time of a hang does not count.
    const uptimeMs = link.lastMessageAtMs - this.#attachedAtMs
    if (uptimeMs >= stableUptimeMs) this.#restarts = 0
    this.#log.error({ reason, pid: link.pid }, 'lost the ingress; failing over')
    void this.#restart()
  }

  async #restart(): Promise<void> {
    await this.#waitBeforeRestart()
    if (this.#isStopping) return
    // A clean exit means a signal for the node, whose `stopping` message was lost or never sent.
    const isClean = cleanExitStatuses.includes(this.#process?.exitStatus ?? null)
    if (isClean && this.#mayStopNode) return this.#onStopping()
    try {
      // The process may still be running, with only the connection lost.
      if (await this.#adopt()) return
      await this.#activate(spawnIngress(this.#options))
      this.#failovers += 1
    } catch (error) {
      this.#log.error({ error: String(error) }, 'the ingress did not start')
      void this.#restart()
    }
    if (this.#isStopping) this.beginShutdown()
  }

  /**
   * Waits for the back-off. The first restart waits only until the old process's exit status is
   * known.
   */
  async #waitBeforeRestart(): Promise<void> {
    const isFirst = this.#restarts === 0
    const delayMs = backoffMs(this.#restarts++, initialRestartMs, maxRestartMs)
    const delay = sleep(this.#options.clock, delayMs)
    const exited = this.#process?.exited
    await (isFirst && exited !== undefined ? Promise.race([exited, delay]) : delay)
  }
}
