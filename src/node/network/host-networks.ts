import { isIPv4, type Server } from 'node:net'
import type { NodeId } from '#mesh/base/ids.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault, orNull } from '#mesh/base/mesh-error.ts'
import { isUnreachable } from '../containers/engine-fault.ts'
import type { BridgeMember, EngineNetwork } from '../containers/engine-networks.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { overlayRoutingTable } from '#model/network.ts'
import type { NetworkStatus } from '#model/observed.ts'
import { hostRemedies, wordRemedy } from '#model/remedies.ts'
import { toNodeError, type NodeError } from '#model/node-errors.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import { listPorts } from '#platform/kernel/interfaces.ts'
import { legacyFilterChecksum } from '#platform/kernel/legacy-iptables.ts'
import { isMarkPrivileged } from '#platform/kernel/sockets.ts'
import { readHostRoutes, readPolicyRoutes, type HostRoute } from '#platform/runtime/host-routes.ts'
import { hostEvents, HostWatch } from '#platform/runtime/host-watch.ts'
import { readNameServers } from '#platform/runtime/name-servers.ts'
import { SerialLoop, type BurstLimit } from '#platform/runtime/serial-loop.ts'
import {
  bridgedNetworks,
  bridgeNetworkOf,
  findClash,
  neededNetworks,
  outdatedNetworks,
  taskBridgeOf,
  type NetworkFailure,
} from './engine-plan.ts'
import type { CallRecorder } from './calls/call-recorder.ts'
import { ClosedFallbackPorts } from './closed-fallback-ports.ts'
import { syncDnsAccess, warnOfInputPolicy } from './dns-access.ts'
import { Firewall } from './firewall.ts'
import { FirewalldBridges } from './firewalld.ts'
import { guardRules, type PeerPorts } from './guard-rules.ts'
import type { RunCommand } from './host-command.ts'
import {
  canRewriteHeaders,
  findMissingSupport,
  hostAddresses,
  isDnsPortTaken,
  isEngineLocal,
  localSubnetsOf,
  lockOverlays,
} from './host-support.ts'
import type { WantedLinks } from './link-plan.ts'
import { deleteStrayBridges, hasDevice, syncLinks, wrongSysctls } from './links.ts'
import { dnsPortTaken, HostFaults, networkErrorOf } from './host-faults.ts'
import { LostPeers } from './lost-peers.ts'
import { arpRules, isWaiting, overlayRules, virtualIpsOf } from './overlay-rules.ts'
import { RestartPeriods } from './restart-periods.ts'
import { ReturnPath } from './return-path.ts'
import { foreignPortsOf, hasCheckedSources, NewTasks } from './source-rules.ts'
import { StaleFlows } from './stale-flows.ts'
import { VethBindings, type VethBindingsDeps } from './veth-bindings.ts'

export interface HostNetworksDeps extends DriverDeps, VethBindingsDeps {
  readonly self: NodeId
  readonly config: PeerPorts
  /**
   * The user of the ingress process, which owns the TAP devices. Absent or null if the ingress is
   * root.
   */
  readonly ingressUser?: { readonly uid: number } | null
  readonly run: RunCommand
  readonly calls?: CallRecorder
  /** Receives the result of every check of the machine. */
  readonly onStatus: (status: NetworkStatus) => void
  /** Called when the rules of a table are in force. */
  readonly onApplied: (table: NetworkTable) => void
  /** Receives the virtual IPs whose SYNs the rules in force lead to the ingress. */
  readonly onWaiting?: (vips: readonly string[]) => void
}

/** The least time between two checks that events cause, and the period of `#poll`. */
const checkPeriodMs = 4000
/**
 * The least time between two passes of a loop. Each pass may run programs, which takes about 15 ms
 * of CPU time.
 */
const minPassIntervalMs = 100
/** One task's change needs a few passes. Those of a whole stack come for minutes, and each pass reads all tasks. */
const burstLimit: BurstLimit = { passes: 5, intervalMs: 400 }

/**
 * Makes this node's engine and kernel match its network table, and repairs them.
 *
 * It has three level-triggered loops, so that a slow engine does not delay a change of a VIP: for
 * the engine's bridge networks, for rules and devices, and for the `ReturnPath`. None changes
 * anything before the first table, and what they set up outlives the daemon.
 *
 * A check compares everything with the host, which takes about three programs. It follows the events
 * of the kernel and the engine, and is repeated while a step fails.
 */
export class HostNetworks implements Disposable {
  readonly #deps: HostNetworksDeps
  readonly #firewall: Firewall
  readonly #firewalld: FirewalldBridges
  /** The gateways that the ARP rules were last set up for. */
  #arpKey: string | null = null
  readonly #flows: StaleFlows
  readonly #lostPeers: LostPeers
  readonly #veths: VethBindings
  readonly #newTasks = new NewTasks()
  readonly #restarts: RestartPeriods
  readonly #returnPath: ReturnPath
  readonly #returnLoop: SerialLoop
  readonly #engineLoop: SerialLoop
  readonly #kernelLoop: SerialLoop
  readonly #faults = new HostFaults()
  readonly #stops: (() => void)[] = []
  #table: NetworkTable | null = null
  /** Held while this daemon owns the machine's overlay networks. */
  #lock: Server | null = null
  #supportError: NodeError | null = null
  /** The engine's networks. Null until the engine has been brought in line with a table. */
  #existing: readonly EngineNetwork[] | null = null
  #members: readonly BridgeMember[] = []
  #foreignPorts: readonly string[] = []
  /** The host's own addresses, its routers and its name servers. */
  #hostAddresses: readonly string[] = []
  #nameServers: readonly string[] = []
  /** Why the bridge of a network could not be created, by network id. */
  #failures: ReadonlyMap<string, NetworkFailure> = new Map()
  #engineFailure: NetworkFailure | null = null
  #kernelError: string | null = null
  #missingBridges: readonly string[] = []
  /** What the links were last set up for; null if that is unknown. */
  #links: { readonly key: string; readonly networks: readonly WantedLinks[] } | null = null
  #hadNetworks = false
  #status: NetworkStatus = {}
  /** Whether the cluster publishes any port. Null before the first route table. */
  #hasPorts: boolean | null = null
  #returnError: string | null = null
  #isCheckDue = false
  /** Whether the next pass over the engine must look for the host's programs and policy routes. */
  #isHostStale = true
  #policyRoutes: readonly string[] = []
  #watch: HostWatch | null = null
  #cancelRelist = (): void => {}
  readonly #fallbackPorts: ClosedFallbackPorts
  /** The networks of the last pass over the kernel. */
  #bridged: readonly OverlayNetwork[] = []
  /**
   * The checksum of the filter table in iptables' legacy back end, at the start of the last check.
   */
  #legacyChecksum: number | null = null
  #isDnsAccessSettled = true
  #hasRemovalFailed = false
  #canRewrite: boolean | undefined
  #isLeaving = false
  #isClosed = false

  constructor(deps: HostNetworksDeps) {
    this.#deps = deps
    this.#firewall = new Firewall(deps.run)
    this.#firewalld = new FirewalldBridges(deps)
    this.#lostPeers = new LostPeers(deps)
    this.#flows = new StaleFlows(deps.run, deps.log)
    this.#veths = new VethBindings(deps)
    this.#returnPath = new ReturnPath(
      deps.run,
      isMarkPrivileged() ? deps.ingressUser?.uid : undefined,
    )
    const loopOf = (pass: () => Promise<void>): SerialLoop => {
      const passAndRetry = async (): Promise<void> => {
        await pass()
        if (this.#isUnsettled) this.#watch?.request()
      }
      return new SerialLoop(deps.clock, minPassIntervalMs, passAndRetry, burstLimit)
    }
    this.#returnLoop = loopOf(() => this.#returnPass())
    this.#engineLoop = loopOf(() => this.#enginePass())
    this.#kernelLoop = loopOf(() => this.#kernelPass())
    this.#restarts = new RestartPeriods(deps.clock, () => void this.#kernelLoop.run())
    this.#fallbackPorts = new ClosedFallbackPorts(deps.clock, () => void this.#kernelLoop.run())
  }

  /** The latest table, or null before the first. */
  get table(): NetworkTable | null {
    return this.#table
  }

  /** Checks the host, and begins to follow its changes. */
  start(): void {
    const { clock, engine } = this.#deps
    const events = hostEvents('addresses', 'routes', 'nftables')
    this.#watch = new HostWatch(clock, events, checkPeriodMs, () => this.#check())
    this.#stops.push(
      engine.watch((isUrgent) => (isUrgent ? this.#check() : this.#onEngineEvent())),
      clock.every(checkPeriodMs, () => void this.#poll()),
    )
    this.#check()
  }

  setTable(table: NetworkTable): void {
    if (this.#isLeaving) return
    if (engineKey(table) !== engineKey(this.#table)) void this.#engineLoop.run()
    this.#fallbackPorts.follow(table.fallbackPorts)
    this.#table = table
    void this.#kernelLoop.run()
  }

  /**
   * Sets whether the cluster publishes a port. The return path for client addresses is kept up
   * while it does.
   */
  setHasPorts(hasPorts: boolean): void {
    if (hasPorts === this.#hasPorts) return
    this.#hasPorts = hasPorts
    void this.#returnLoop.run()
  }

  /**
   * Reconciles the engine and the kernel now.
   *
   * @returns Why one of `networks` is not usable, or null if all are.
   */
  async ensure(networks: readonly OverlayNetwork[]): Promise<NetworkFailure | null> {
    await this.#engineLoop.run()
    await this.#kernelLoop.run()
    if (this.#supportError !== null) return failureOf(this.#supportError, false)
    if (this.#engineFailure !== null) return this.#engineFailure
    if (this.#kernelError !== null) return { reason: this.#kernelError, isTransient: true }
    if (this.#faults.isDnsPortTaken) return failureOf(dnsPortTaken, true)
    for (const { id, name } of networks) {
      if (this.bridgeName(id) !== undefined && !this.#missingBridges.includes(id)) continue
      const failure = this.#failures.get(id) ?? noBridge
      return { ...failure, reason: `network ${name}: ${failure.reason}` }
    }
    return null
  }

  /** Returns the engine's name of an overlay's bridge network, if it has that network. */
  bridgeName(overlayId: string): string | undefined {
    return this.#existing?.find(({ overlay }) => overlay?.overlayId === overlayId)?.name
  }

  /** Removes every bridge, TAP device and rule, because the node leaves its cluster. */
  async leave(): Promise<void> {
    this.setTable({ version: 0, self: this.#deps.self, networks: [] })
    this.#isLeaving = true
    await this.#engineLoop.run()
    // The rest goes even if the engine is down.
    this.#existing = []
    await this.#kernelLoop.run()
    await this.#returnLoop.run()
    this[Symbol.dispose]()
  }

  [Symbol.dispose](): void {
    this.#isClosed = true
    for (const stop of this.#stops.splice(0)) stop()
    this.#watch?.[Symbol.dispose]()
    this.#cancelRelist()
    this.#fallbackPorts.cancelReopen()
    this.#restarts[Symbol.dispose]()
    this.#lock?.close()
    this.#lock = null
  }

  #check(): void {
    this.#isCheckDue = true
    this.#isHostStale = true
    this.#legacyChecksum = legacyFilterChecksum()
    void this.#engineLoop.run()
    void this.#kernelLoop.run()
    void this.#returnLoop.run()
  }

  /**
   * Schedules a check after an event of the engine. The engine reports a connection before its
   * listing shows the container, so it is listed again.
   */
  #onEngineEvent(): void {
    // Until its veth is bound, a stand-alone container reaches no guarded task, and a task's address
    // is not protected.
    if (this.#bridged.some(hasCheckedSources)) void this.#engineLoop.run()
    this.#watch?.request()
    this.#cancelRelist()
    this.#cancelRelist = this.#deps.clock.after(checkPeriodMs, () => void this.#engineLoop.run())
  }

  /**
   * Starts a check if something has changed for which there is no event, such as a sysctl or the
   * name servers. It runs no program, and asks the engine nothing.
   */
  async #poll(): Promise<void> {
    if (this.#lock === null) return
    const checksum = legacyFilterChecksum()
    // While the DNS server has the port on a gateway, no other program can take it.
    const mayPortChange = this.#bridged.length === 0 || this.#faults.isDnsPortTaken
    const hasChanged =
      checksum === null ||
      checksum !== this.#legacyChecksum ||
      wrongSysctls(this.#bridged).length > 0 ||
      this.#guardError?.text !== this.#status.guardError ||
      !jsonEqual(readNameServers(), this.#nameServers) ||
      (mayPortChange && (await isDnsPortTaken()) !== this.#faults.isDnsPortTaken)
    if (hasChanged && !this.#isClosed) this.#check()
  }

  get #guardError(): NodeError | undefined {
    if (this.#lock === null) return undefined
    return this.#veths.findFault(this.#canRewrite ?? true) ?? undefined
  }

  /** Whether a step has failed whose cause can end without an event. */
  get #isUnsettled(): boolean {
    const errors = [this.#supportError, this.#engineFailure, this.#kernelError, this.#returnError]
    return (
      errors.some((error) => error !== null) ||
      [...this.#failures.values()].some(({ isTransient }) => isTransient) ||
      this.#faults.refusedNetwork !== null ||
      this.#hasRemovalFailed ||
      this.#firewalld.isPending ||
      this.#veths.isPending ||
      !this.#isDnsAccessSettled
    )
  }

  async #enginePass(): Promise<void> {
    if (this.#isClosed) return
    const { engine, log } = this.#deps
    try {
      const existing = await engine.list()
      const routes = await readHostRoutes()
      this.#nameServers = readNameServers()
      // A deploy causes a dozen passes, and these readings are slow on a network with many VIPs.
      if (this.#isHostStale || this.#supportError !== null || this.#engineFailure !== null) {
        this.#isHostStale = false
        this.#supportError = await this.#checkSupport(existing, routes)
        this.#policyRoutes = await readPolicyRoutes(overlayRoutingTable)
      }
      this.#faults.isDnsPortTaken = this.#lock !== null && (await isDnsPortTaken())

      const others = [...this.#nameServers, ...this.#policyRoutes]
      const localSubnets = localSubnetsOf(existing, routes, others)
      const addresses = [...hostAddresses(routes), ...this.#nameServers]
      const reservedSubnets = localSubnetsOf(existing, [], addresses)
      const bridges = existing.filter(({ device }) => device !== null)
      const bridgeSubnets = localSubnetsOf(bridges, [], [])
      this.#hostAddresses = addresses
      this.#setStatus({ ...this.#status, localSubnets, reservedSubnets, bridgeSubnets })

      if (this.#lock !== null && this.#table !== null) await this.#syncEngine(this.#table, existing)
      this.#setStatus(this.#status)
      this.#engineFailure = null
    } catch (error) {
      const reason = describeFault(error)
      // The agent reports an engine that is down.
      if (reason !== this.#engineFailure?.reason && !isUnreachable(error)) {
        log.warn({ reason }, "cannot update the engine's networks")
      }
      this.#engineFailure = { reason, isTransient: true, isEngineDown: isUnreachable(error) }
    }
  }

  /**
   * Installs or removes the return path for client addresses, and reports the result. Without
   * published ports the rules stay, because connections may still use them.
   */
  async #returnPass(): Promise<void> {
    if (this.#lock === null) return
    let reason: string | null = null
    try {
      if (this.#isLeaving) await this.#returnPath.remove()
      // After a restart, the first route table must not turn client addresses off.
      else if (this.#hasPorts ?? (await this.#returnPath.exists())) await this.#returnPath.ensure()
      else {
        this.#returnError = null
        return this.#setStatus({ ...this.#status, keepsClientAddresses: false })
      }
    } catch (error) {
      reason = describeFault(error)
    }

    if (reason !== null && reason !== this.#returnError) {
      this.#deps.log.warn({ reason }, 'cannot set up the rules that keep client addresses')
    }
    this.#returnError = reason
    this.#setStatus({ ...this.#status, keepsClientAddresses: reason === null && !this.#isLeaving })
  }

  /** Reports a status, with the current faults in place of those that it has. */
  #setStatus({
    networkError: _error,
    networkRemedy: _networkRemedy,
    usableNetworks: _usable,
    guardError: _guard,
    guardRemedy: _guardRemedy,
    ...status
  }: NetworkStatus): void {
    const { log, onStatus } = this.#deps
    const support = this.#supportError
    const bridged = (this.#existing ?? []).flatMap(({ overlay }) => overlay?.overlayId ?? [])
    const fault = support === null ? this.#faults.status(bridged) : networkErrorOf(support)
    const reason = fault.networkError
    if (reason !== this.#status.networkError) {
      const level = support === null ? 'warn' : 'info'
      if (reason === undefined) log.info({}, 'this node takes tasks with overlay networks again')
      else {
        log[level](
          { reason, try: wordRemedy(fault.networkRemedy) || undefined },
          'this node takes no tasks with overlay networks',
        )
      }
    }
    const guard = this.#guardError
    this.#status = {
      ...status,
      ...fault,
      ...(guard && { guardError: guard.text, guardRemedy: guard.remedy }),
    }
    onStatus(this.#status)
  }

  /**
   * Returns why this node cannot run overlay networks. If it returns null, this daemon holds the
   * machine's overlay lock.
   */
  async #checkSupport(
    existing: readonly EngineNetwork[],
    routes: readonly HostRoute[],
  ): Promise<NodeError | null> {
    const { self, engine } = this.#deps
    const missing = await findMissingSupport()
    if (missing !== null || this.#lock !== null) return missing
    if (!isEngineLocal(existing, routes)) {
      return {
        text: 'the engine runs in another network namespace',
        remedy: hostRemedies.useHostNetwork,
      }
    }
    const shared = {
      text: 'another meshd on this machine has the overlay networks',
      remedy: hostRemedies.runOneDaemon,
    }

    // The owner of these may only be restarting.
    for (const { id, overlay } of existing) {
      const isForeign = overlay !== undefined && overlay.node !== self
      if (isForeign && (await engine.isInUse(id))) return shared
    }

    const lock = await lockOverlays()
    // A pass may outlive the disposal. The next membership of this process needs the lock.
    if (this.#isClosed) lock?.close()
    else this.#lock = lock
    void this.#returnLoop.run()
    return lock === null ? shared : null
  }

  async #syncEngine(table: NetworkTable, listed: readonly EngineNetwork[]): Promise<void> {
    const { engine, log } = this.#deps
    let existing = listed
    this.#hasRemovalFailed = false
    const needed = neededNetworks(table)
    const keepsBridges = this.#faults.hasKernelFault && needed.length === 0 && !this.#isLeaving

    // A network whose bridge was deleted is created again. With containers, `syncLinks` restores it.
    const broken = listed.filter(
      (network) =>
        (network.overlay?.node === table.self || taskBridgeOf(network, table.self) !== null) &&
        !hasDevice(network.device ?? ''),
    )
    if (!keepsBridges) {
      for (const network of new Set([...outdatedNetworks(table, listed), ...broken])) {
        if (await this.#remove(network)) existing = existing.filter((other) => other !== network)
      }
    }
    const devices = existing.map(({ device }) => device)
    await deleteStrayBridges(devices, this.#deps.run)

    const failures = new Map<string, NetworkFailure>()
    for (const network of needed) {
      if (existing.some(({ overlay }) => overlay?.overlayId === network.id)) continue
      const result =
        findClash(network, existing, this.#hostAddresses) ?? (await this.#create(network))
      if (!('reason' in result)) existing = [...existing, result]
      else failures.set(network.id, result)
    }
    await this.#retryRefused(existing)

    for (const { id, name } of table.networks) {
      const reason = failures.get(id)?.reason
      if (reason === undefined || reason === this.#failures.get(id)?.reason) continue
      log.warn({ network: name, reason }, 'cannot create the bridge of an overlay network')
    }

    const members = await this.#veths.addTo(await engine.members(existing), table)
    const hasChanged = !jsonEqual([existing, members], [this.#existing, this.#members])
    this.#members = members
    this.#existing = existing
    this.#failures = failures
    if (hasChanged) void this.#kernelLoop.run()
    await this.#firewalld.sync(this.#isLeaving ? [] : existing)
  }

  /** Finds out whether the engine can create bridges again, although the node may need none. */
  async #retryRefused(existing: readonly EngineNetwork[]): Promise<void> {
    const network = this.#faults.refusedNetwork
    if (network === null || this.#isLeaving) return
    if (findClash(network, existing) !== null) return this.#faults.recordBridge(network, null)
    const result = await this.#create(network)
    if (!('reason' in result)) await this.#remove(result)
  }

  /**
   * Removes a network from the engine, and returns whether it is gone. A container may start on the
   * network at any time, and the next pass then tries again.
   */
  async #remove({ id, name }: EngineNetwork): Promise<boolean> {
    const { engine, log } = this.#deps
    try {
      const isGone = await engine.remove(id, { shouldDisconnect: this.#isLeaving })
      if (isGone) log.info({ network: name }, 'removed the bridge of a network')
      return isGone
    } catch (error) {
      if (isUnreachable(error)) throw error
      this.#hasRemovalFailed = true
      const facts = { network: name, reason: describeFault(error) }
      log[this.#isLeaving ? 'warn' : 'debug'](facts, 'cannot remove the bridge of a network')
      return false
    }
  }

  async #create(network: OverlayNetwork): Promise<EngineNetwork | NetworkFailure> {
    const { self, engine, log } = this.#deps
    try {
      const created = await engine.create(bridgeNetworkOf(network, self))
      const { name, subnet } = network
      log.info({ network: name, subnet }, 'created the bridge of an overlay network')
      this.#faults.recordBridge(network, null)
      return created
    } catch (error) {
      if (isUnreachable(error)) throw error
      const refusal = toNodeError(error)
      this.#faults.recordBridge(network, refusal)
      return failureOf(refusal, true)
    }
  }

  async #kernelPass(): Promise<void> {
    const table = this.#table
    const existing = this.#existing
    if (this.#lock === null || table === null || existing === null) return
    const { log } = this.#deps
    const networks = bridgedNetworks(table, existing)
    this.#bridged = networks
    const isDue = this.#isCheckDue
    const isCheck = isDue && networks.length > 0
    this.#isCheckDue = false

    // A fault of one step must not hold back the other.
    let reason: string | null = null
    const onError = (error: unknown): void => void (reason = describeFault(error))
    await this.#syncLinks(networks, existing, isDue).catch(onError)
    if (isDue) this.#verifyRules()
    await this.#syncRules(table, networks, isCheck).catch(onError)

    if (reason !== null && reason !== this.#kernelError) {
      log.warn({ reason }, 'cannot set up overlay networks, retrying')
    }
    // The bridges that were kept for a lasting fault can go now.
    if (reason === null && this.#faults.hasKernelFault) this.#watch?.request()
    this.#kernelError = reason
    this.#faults.recordKernel(reason, this.#deps.clock.monotonicMs())
    this.#setStatus(this.#status)
  }

  async #syncLinks(
    networks: readonly OverlayNetwork[],
    existing: readonly EngineNetwork[],
    isDue: boolean,
  ): Promise<void> {
    const { self, run, ingressUser } = this.#deps
    const wanted = networks.map(({ id, subnet, gateway, services, endpoints }) => ({
      id,
      subnet,
      gateway,
      vips: services.flatMap(({ vip }) => vip ?? []),
      // A task's bridge port needs its settings before the task is behind a VIP.
      ports:
        services.some(({ vip }) => vip) &&
        endpoints.flatMap(({ id, node, state }) => (node === self && state === 'ready' ? id : [])),
    }))

    const taskBridges = this.#isLeaving
      ? []
      : existing.flatMap((network) => taskBridgeOf(network, self) ?? [])
    const overlayIds = existing.flatMap(({ id, overlay }) => (overlay ? id : []))
    const key = JSON.stringify([wanted, overlayIds, taskBridges])
    const isCheck = isDue && wanted.length + taskBridges.length > 0
    if (key === this.#links?.key && !isCheck) return

    const previous = this.#links?.networks ?? null
    const options = { ownerUid: ingressUser?.uid ?? 0, taskBridges, isCheck, previous }
    this.#links = null
    this.#missingBridges = await syncLinks(wanted, run, options)
    if (this.#missingBridges.length === 0) this.#links = { key, networks: wanted }
  }

  #verifyRules(): void {
    if (this.#firewall.verify()) return
    const message = 'another program changed the nftables rules of overlay networks; restoring them'
    this.#deps.log.warn({}, message)
  }

  async #syncRules(
    table: NetworkTable,
    networks: readonly OverlayNetwork[],
    isCheck: boolean,
  ): Promise<void> {
    const { self, config, run, log, onApplied } = this.#deps
    const engineServers = (table.nameServers ?? []).filter((server) => isIPv4(server))
    const nameServers = [...new Set([...this.#nameServers, ...engineServers])]
    if (isCheck || (networks.length > 0 && !this.#hadNetworks)) {
      this.#foreignPorts = orNull(() => foreignPortsOf(listPorts())) ?? this.#foreignPorts
    }

    const newTasks = this.#newTasks.update(networks, this.#members, self)
    const input = {
      self,
      networks,
      members: this.#members,
      // On a node that binds no veth, every container could use these addresses for good.
      newTasks: this.#guardError === undefined ? newTasks : [],
      foreignPorts: this.#foreignPorts,
      nameServers,
      canRewrite: (this.#canRewrite ??= await canRewriteHeaders()),
      awaited: this.#restarts.update(networks),
    }
    // A late pass over the engine still lists the task network, which outlives `leave`.
    const guards = guardRules(
      self,
      this.#isLeaving ? [] : (this.#existing ?? []),
      config,
      this.#isLeaving ? undefined : this.#fallbackPorts.current,
      table.peerAddresses,
    )
    await this.#deps.calls?.beforeRules(networks)
    const wasReplaced = await this.#firewall.apply({ ...overlayRules(input), ...guards })
    this.#deps.calls?.afterRules(networks, wasReplaced)

    const vips = virtualIpsOf(networks)
    this.#deps.onWaiting?.(vips.flatMap((vip) => (isWaiting(vip, input) ? vip.address : [])))
    await this.#lostPeers.update(networks, this.#members)
    this.#flows.update(vips)
    if (wasReplaced) void this.#flows.sweep(vips)
    onApplied(table)
    await this.#syncArp(networks, wasReplaced)

    const hasNetworks = networks.length > 0
    const isNew = hasNetworks !== this.#hadNetworks
    this.#hadNetworks = hasNetworks
    if (isNew || isCheck || !this.#isDnsAccessSettled) {
      this.#isDnsAccessSettled = await syncDnsAccess(hasNetworks, run, log)
    }
    if (isNew && hasNetworks) void warnOfInputPolicy(run, log)
  }

  /**
   * Applies the ARP rules for the networks' gateways. It is a transaction of its own, because
   * overlay networks work without the `arp` family.
   */
  async #syncArp(networks: readonly OverlayNetwork[], isStale: boolean): Promise<void> {
    const key = networks.map(({ gateway }) => gateway).join()
    if (key === this.#arpKey && !isStale) return
    this.#arpKey = key
    await new Firewall(this.#deps.run).apply(arpRules(networks)).catch((error: unknown) => {
      this.#deps.log.debug({ reason: describeFault(error) }, 'cannot set up the ARP rules')
    })
  }
}

/** The part of a table that the engine's networks and their members depend on. */
const engineKey = (of: NetworkTable | null): string =>
  JSON.stringify(
    of &&
      neededNetworks(of).map((network) => [
        bridgeNetworkOf(network, of.self),
        hasCheckedSources(network),
        network.endpoints.filter(({ node }) => node === of.self),
      ]),
  )

const noBridge: NetworkFailure = { reason: 'its bridge does not exist yet', isTransient: true }

const failureOf = ({ text, remedy }: NodeError, isTransient: boolean): NetworkFailure => ({
  reason: text,
  ...(remedy && { hint: wordRemedy(remedy) }),
  isTransient,
})
