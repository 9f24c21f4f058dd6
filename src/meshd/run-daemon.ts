import { hostname } from 'node:os'
import { join } from 'node:path'
import type { Log } from '#mesh/base/log.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { protectedFiles, loadNodeState } from '#mesh/node/node-state.ts'
import { startMeshNode } from '#mesh/node/start-mesh-node.ts'
import { askForSuccession } from '#mesh/transport/control/succession-client.ts'
import { AutolockDisk } from '#mesh/storage/autolock-disk.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { collectTraffic } from '#api/traffic/handlers.ts'
import { Waker } from '#api/traffic/waker.ts'
import { AuditLog } from '#api/recorders/audit-log.ts'
import { connectPeers, createStreams } from '#api/server/connect-peers.ts'
import { SnapshotHistory } from '#api/cluster/snapshot-history.ts'
import { AdvertiseAddress, hostNetwork } from './config/advertise-address.ts'
import { chooseRuntime } from './config/choose-runtime.ts'
import { dataPathHostOf, isSettingGiven, type Config, type ConfigSources } from './config/config.ts'
import { checkDataDirVersion } from './config/data-dir-version.ts'
import { buildRegistration } from './config/registration.ts'
import { inheritedFlags, saveSettings, settingWarnings } from './config/saved-settings.ts'
import { systemAddressHost } from '#node/addresses/address-host.ts'
import { FloatingAddresses, maxHandOverMs } from '#node/addresses/floating-addresses.ts'
import { repositoryPassword } from '#node/backup/repository.ts'
import { BackupStore } from '#node/backup/store.ts'
import { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerdSettingsReader } from '#node/containers/dockerd-settings.ts'
import { findContainerProcess, sharesPidsWithEngine } from '#node/agent/container-process.ts'
import { ContainerReporter } from '#node/containers/standalone/container-reporter.ts'
import { followNameServers } from '#node/containers/name-server-follower.ts'
import { watchNameServers } from '#platform/runtime/name-servers.ts'
import { StandaloneContainers } from '#node/containers/standalone/standalone-containers.ts'
import { startImages } from '#node/images/start-images.ts'
import { storedEdgeSettings } from '#model/cluster/edge.ts'
import { taskById } from '#model/task.ts'
import { nodeHostsOf } from '#node/ingress-control/access-log-file.ts'
import { DaemonDetours } from '#node/ingress-control/daemon-detours.ts'
import { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { chooseIngressUser, type IngressUser } from '#node/ingress-control/ingress-user.ts'
import { stopIngresses } from '#node/ingress-control/predecessors.ts'
import { createUsage } from '#node/usage/create-usage.ts'
import { startLeader } from '#manager/start-leader.ts'
import { explainFault } from './lifecycle/explain-fault.ts'
import { Lifecycle, type NodeEnd, type NodeRun } from './lifecycle/lifecycle.ts'
import { warnOnDemotion } from './lifecycle/demotion.ts'
import { meshPolicyFor } from '#model/cluster/mesh-policy.ts'
import { LogNames } from '#model/cluster/log-names.ts'
import { nodeById } from '#model/node.ts'
import { lockDataDir, writePidFile } from '#platform/runtime/data-dir.ts'
import { watchEventLoopDelay } from '#platform/runtime/event-loop-delay.ts'
import { LogTail } from '#platform/runtime/log/log-tail.ts'
import { createLog } from '#platform/runtime/log/logger.ts'
import { extendStopTimeout, isMachineStopping } from '#platform/runtime/service-manager.ts'
import { closeTimeoutMs, ShutdownSteps, waitForSignal } from '#platform/runtime/shutdown.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { systemRandom as random } from '#platform/runtime/system-random.ts'
import { claimTemporaryFolders } from '#platform/runtime/temporary-folders.ts'
import { feedAutolock } from '#node/state/autolock-feed.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { feedCredentials } from '#node/state/credentials-feed.ts'
import { logInvalidRecords } from '#node/state/invalid-records.ts'
import { readEdgeLabels } from '#node/state/read-edge-labels.ts'
import { finishRestoring } from '#node/state/restoring.ts'
import { TableFeed } from '#node/state/table-feed.ts'
import { TaskConfirmation } from '#node/state/task-confirmation.ts'
import { SuccessionWatch } from '#node/succession/succession-watch.ts'
import { printBanner } from './banner.ts'
import { startAgent } from './start-agent.ts'
import { startApi } from './start-api.ts'
import { startBackups } from './start-backups.ts'
import { startTransfers } from './start-transfers.ts'

/** How the daemon is to stop. */
interface StopRequest {
  /** Leave the ingress process running, for the next daemon to adopt. */
  readonly leaveRunning: boolean
  /** What becomes of the node's membership. Unless it is kept, the node stops its tasks. */
  readonly membership: NodeEnd
}

const normalStop: StopRequest = { leaveRunning: false, membership: 'kept' }

const commandStops = {
  leave: { ...normalStop, leaveRunning: false, membership: 'left' },
  restart: { ...normalStop, leaveRunning: true },
} as const

/** Time for the engine to stop and remove a node's tasks, beyond their drains and grace periods. */
const stopMarginMs = 40_000

const overlayStopNotice =
  'stopping the ingress: containers on overlay networks keep running, but without DNS and traffic ' +
  'to other nodes. A restart with systemctl or SIGUSR2 does not interrupt them'

/**
 * Runs the daemon until it is asked to stop.
 *
 * @param sources - Where `config` came from. `swarm init` and `swarm join` add flags to them.
 * @throws MeshError if the node cannot start, or `daemon/removed` if its cluster removes it.
 */
export async function runDaemon(config: Config, sources: ConfigSources): Promise<void> {
  const stopped = Promise.withResolvers<StopRequest>()
  void waitForSignal(['SIGINT', 'SIGTERM', 'SIGUSR2']).then((signal) => {
    stopped.resolve({ leaveRunning: signal === 'SIGUSR2', membership: 'kept' })
  })
  // A daemon that was started with an IPC channel, as by `meshd dev`, stops when its parent exits.
  if (process.connected) process.once('disconnect', () => stopped.resolve(normalStop))
  // The channel must not keep a stopped daemon alive.
  process.channel?.unref()

  const name = config.name ?? hostname()
  const names = new LogNames()
  const nameOf = (id: string): string | undefined => names.nameOf(id)
  const tail = new LogTail()
  const log = createLog({ format: config.logFormat, level: config.logLevel, name, nameOf, tail })
  const flags = inheritedFlags(config)
  if (flags.length > 0) log.info({ flags }, 'using saved settings')

  await using scope = new AsyncDisposableStack()
  scope.use(await lockDataDir(config.dataDir))
  scope.use(await writePidFile(join(config.dataDir, 'meshd.pid')))
  await checkDataDirVersion(new FsDisk(config.dataDir), productVersion)
  await claimTemporaryFolders(config.dataDir)

  const runtime = await chooseRuntime(config)
  const ingressUser = await chooseIngressUser(config)
  const disk = await AutolockDisk.open(new FsDisk(config.dataDir), protectedFiles)
  // A daemon that is locked or in no cluster has not adopted what an earlier one left running.
  const stopIngress = () => stopIngresses({ dataDir: config.dataDir, clock, log })
  const audit = scope.use(await AuditLog.open(config.dataDir, { clock, random, log }))

  const daemon = {
    name,
    names,
    runtime,
    ingressUser,
    disk,
    audit,
    docker: new DockerClient(config.dockerSocket),
    log,
    tail,
    stopped: stopped.promise,
  }
  const lifecycle = scope.use(
    new Lifecycle({
      ...daemon,
      config,
      sources,
      stopIngress,
      runNode: (run) => runNode(run, daemon),
    }),
  )

  await lifecycle.run()
  // Null if the node stopped for a reason of its own.
  const request = await Promise.race([stopped.promise, Promise.resolve(null)])
  if (request?.leaveRunning !== true) await stopIngress()
}

/** The parts of the daemon that outlive a membership. */
interface DaemonParts {
  readonly name: string
  readonly names: LogNames
  readonly runtime: 'docker' | 'process'
  readonly ingressUser: IngressUser | null
  readonly disk: AutolockDisk
  readonly audit: AuditLog
  readonly docker: DockerClient
  readonly log: Log
  readonly tail: LogTail
  readonly stopped: Promise<StopRequest>
}

/** What every phase of `runNode` gets. */
interface NodeContext extends Omit<DaemonParts, 'stopped'> {
  readonly run: NodeRun
  readonly config: Config
  /** Stops the parts in the reverse order of their start. */
  readonly scope: AsyncDisposableStack
  readonly shutdown: ShutdownSteps
  readonly stopped: PromiseWithResolvers<StopRequest>
  /** How the node stops. It is `normalStop` if the start fails. */
  readonly stopRequest: () => StopRequest
}

// Each phase gets the parts of the phases before it.
type AfterMesh = NodeContext & Awaited<ReturnType<typeof startMesh>>
type AfterControlPlane = AfterMesh & ReturnType<typeof startControlPlane>
type AfterDataPlane = AfterControlPlane & Awaited<ReturnType<typeof startDataPlane>>
type AfterTasks = AfterDataPlane & Awaited<ReturnType<typeof startTasks>>
type StartedNode = AfterTasks & Awaited<ReturnType<typeof serveApi>>

/**
 * Runs the node as a member of its cluster. This is the composition root: the parts start in the
 * order in which they appear in this file, and `scope` stops them in reverse order.
 */
async function runNode(run: NodeRun, daemon: DaemonParts): Promise<NodeEnd> {
  const stopped = Promise.withResolvers<StopRequest>()
  void daemon.stopped.then(stopped.resolve)
  void run.interrupted.then((reason) => stopped.resolve(commandStops[reason]))
  let stopRequest = normalStop
  const shutdown = new ShutdownSteps(clock, daemon.log)
  await using scope = new AsyncDisposableStack()
  const { config } = run
  const context = {
    ...daemon,
    run,
    config,
    scope,
    shutdown,
    stopped,
    stopRequest: () => stopRequest,
  }

  const afterMesh = { ...context, ...(await startMesh(context)) }
  const afterControlPlane = { ...afterMesh, ...startControlPlane(afterMesh) }
  const afterDataPlane = { ...afterControlPlane, ...(await startDataPlane(afterControlPlane)) }
  const afterTasks = { ...afterDataPlane, ...(await startTasks(afterDataPlane)) }
  const started = { ...afterTasks, ...(await serveApi(afterTasks)) }
  await announceStart(started)

  stopRequest = await stopped.promise
  await prepareStop(started, stopRequest)
  return stopRequest.membership
}

/** Joins or creates the cluster, and opens this node's view of it. */
async function startMesh(context: NodeContext) {
  const { config, name, names, runtime, disk, log, scope, shutdown, stopped } = context
  const { saved, newCluster } = context.run
  const loopDelay = scope.use(watchEventLoopDelay(clock))

  const state = await loadNodeState(disk)
  const membership = state && { members: state.knownPeers.members, self: state.identity.nodeId }
  const preferred = saved?.preferredAddress ?? null
  const address = await AdvertiseAddress.choose(config, membership, preferred, log)
  const dataPathHost = dataPathHostOf(config, address.current)
  const describeNode = () =>
    buildRegistration({ config, name, advertiseAddr: address.current, runtime })
  const detours = new DaemonDetours(clock, {
    control: { host: config.listenAddr, port: config.controlPort },
    gossip: { host: config.listenAddr, port: config.gossipPort },
    dataPath: { host: dataPathHost, port: config.dataPathPort },
  })

  const { node, mode } = await startMeshNode(
    {
      registration: describeNode(),
      version: productVersion,
      listenHost: config.listenAddr,
      gossipPort: config.gossipPort,
      controlPort: config.controlPort,
      dataPathHost,
      join: config.join && {
        ...config.join,
        timeoutMs: 15_000,
        adoptsDataPathPort: !isSettingGiven(config, 'dataPathPort'),
      },
      root: newCluster.root,
      forceNewCluster: config.forceNewCluster,
      autolock: config.autolock,
      isRestoring: state !== null,
      maxLogBytes: config.maxRaftBytes,
    },
    {
      disk,
      policy: meshPolicyFor(newCluster),
      detours,
      clock,
      random,
      log,
      eventLoopDelayMs: () => loopDelay.sample(),
      fatal: (error) => {
        log.error({ err: error }, 'fatal error; exiting')
        process.stderr.write(`${explainFault(error)}\n`)
        process.exit(1)
      },
    },
  )

  scope.defer(() => shutdown.run('mesh', node.stop()))
  scope.defer(address.watch(node, clock, () => node.advertise(describeNode())))
  void node.removed.then(() => stopped.resolve({ leaveRunning: false, membership: 'removed' }))
  scope.defer(node.watchCatalog((delta) => names.apply(delta)))
  warnOnDemotion(node, name, log)

  const store = scope.use(new ClusterStore(node))
  scope.defer(logInvalidRecords(node, { clock, log }))
  scope.use(new TaskConfirmation({ node, store, clock }))
  scope.defer(node.watchProbeResults((contacts) => store.setContacts(contacts)))
  scope.defer(node.watchCatalog(() => store.setVoters(node.voters())))
  scope.use(
    shutdown.withDeadline('autolock', feedAutolock({ node, store, disk, log: log.child('lock') })),
  )

  await readEdgeLabels(store.view.catalog)
  const watchView = (listener: () => void) => store.onChange(listener)
  const shared = { node, view: () => store.view, watchView, clock, random, log }

  const succession = scope.use(
    await SuccessionWatch.start({
      ...shared,
      disk,
      ask: (to, request) => askForSuccession(to, request, clock),
    }),
  )
  void succession.superseded.then((by) => stopped.resolve({ leaveRunning: false, membership: by }))

  const addresses = { address, dataPathHost, describeNode, detours }
  return { node, mode, store, shared, succession, loopDelay, ...addresses }
}

/** Starts the floating addresses, the clients of other nodes, and the leader's controllers. */
function startControlPlane(context: AfterMesh) {
  const { config, runtime, disk, docker, log, scope, node, store, shared, detours } = context
  // Starts before the ingress, to withdraw the claims of before a reboot, and stops after it.
  const { publishAddr } = config
  const floating = scope.use(
    new FloatingAddresses({ node, store, clock, log, publishAddr, host: systemAddressHost() }),
  )
  scope.defer(() => {
    if (context.stopRequest().leaveRunning) floating.detach()
  })
  const peers = connectPeers({ ...shared, detours }, scope)
  const usage = createUsage(shared, runtime === 'docker' ? docker : null)
  const leader = scope.use(
    startLeader({
      ...shared,
      disk,
      derivePassword: repositoryPassword,
      collect: (isFresh) => collectTraffic({ ...peers, ...usage }, isFresh),
    }),
  )
  return { floating, peers, usage, leader }
}

/** Starts or adopts the ingress, and feeds it this node's tables. */
async function startDataPlane(context: AfterControlPlane) {
  const { config, name, log, scope, stopped, node, store, shared, detours } = context
  const { dataPathHost, floating, peers, usage } = context
  const ingress = await IngressSupervisor.start({
    dataDir: config.dataDir,
    listenAddr: dataPathHost,
    publishAddr: config.publishAddr,
    dataPathPort: config.dataPathPort,
    workers: config.ingressWorkers,
    engine: config.ingressEngine,
    user: context.ingressUser,
    detours,
    nodeHosts: () => nodeHostsOf(store.view.catalog, (peer) => detours.sourcesOf(peer)),
    slotOf: (task) => taskById(store.view.catalog, task)?.slot,
    signingKey: node.identity.libp2pPrivateKey,
    handoverTimeoutMs: config.ingressHandoverTimeout,
    logFormat: config.logFormat,
    logLevel: config.logLevel,
    logName: name,
    log: log.child('ingress'),
    clock,
  })
  scope.defer(() => ingress.stop(context.stopRequest()))

  const applyHistorySetting = (): void =>
    ingress.history.setEnabled(storedEdgeSettings(store.view.catalog).ForgetsRequests !== true)
  applyHistorySetting()
  scope.defer(store.onChange(applyHistorySetting))

  ingress.setIdentity(node.identity)
  node.onIdentity((identity) => ingress.setIdentity(identity))
  scope.use(feedCredentials({ node, store, clock, apply: (it) => ingress.setEdgeCredentials(it) }))
  ingress.onPeerStatus((peer, isReachable) => store.setDataPath(peer, isReachable))
  scope.defer(
    // By the time that a suspect is dead, the routes must know whether its data path still responds.
    node.watchMembers((members) => {
      for (const { id, state } of members) if (state === 'suspect') detours.probe(id)
    }),
  )

  void stopped.promise.then(() => ingress.expectStop())
  ingress.onStopRequested(() => stopped.resolve(normalStop))

  usage.follow(ingress)
  floating.follow(ingress)
  const waker = new Waker({ ...shared, ...peers })
  ingress.onWake((serviceId) => waker.wake(serviceId))

  // Stops after the agent, so that clients are routed to other nodes while the local tasks drain.
  const tables = scope.use(
    new TableFeed({
      self: node.self,
      store,
      clock,
      initialDelayMs: ingress.isServing ? 2000 : 0,
      // A manager's log is never far behind, so its ports can open at once.
      isCurrent: () => node.role === 'manager' || node.isCurrent,
      isConfirmed: () => node.isCurrent,
      inheritedNetworks: ingress.networks,
    }),
  )
  tables.onRoutes((table) => ingress.setRoutes(table))
  tables.onNetworks((table) => ingress.setNetworks(table))
  ingress.onStatusChange(() => {
    if (!ingress.isServing) tables.stopWaiting()
  })
  return { ingress, waker, tables }
}

/** Starts the agent, and what works on the images and volumes of its tasks. */
async function startTasks(context: AfterDataPlane) {
  const { config, name, runtime, disk, docker, log, scope, shutdown } = context
  const { node, store, shared, describeNode, detours, ingress, waker, tables } = context
  const dockerd = new DockerdSettingsReader(config.dockerSocket, ({ dns }) =>
    tables.setNameServers(dns.servers),
  )
  let containersReported = Promise.resolve()
  if (runtime === 'docker') {
    const deps = { clock, log: log.child('containers'), node, view: () => store.view, dockerd }
    containersReported = scope.use(new StandaloneContainers(docker, deps)).reported
    const owner = { cluster: node.clusterId, node: node.self }
    const hostServers = watchNameServers('/etc/resolv.conf', clock)
    scope.use(followNameServers(docker, { ...deps, owner, hostServers }))
    const sharesPids = () => sharesPidsWithEngine(config.dockerSocket, dockerd)
    const isOwnPid = async (pid: number, id: string) =>
      (await findContainerProcess(pid, id, sharesPids)) !== null || (await sharesPids())
    scope.use(new ContainerReporter(docker, { ...deps, store, isOwnPid }))
  }

  const { controlAddress } = describeNode()
  const streams = createStreams({ ...shared, detours })
  const pausedForBackup = new Set<string>()
  const images = startImages(config.dataDir, { node, store, streams, disk, log })
  scope.use(shutdown.withDeadline('images', images))
  const parts = { config, runtime, node, store, ingress, streams, images, pausedForBackup, log }
  const backupStore = scope.use(new BackupStore({ ...shared, streams, dataDir: config.dataDir }))

  const agent = await startAgent({
    ...parts,
    docker,
    ingressUser: context.ingressUser,
    name,
    controlAddress,
    secondaryHost: () => context.address.secondary,
    disk,
    tables,
    dockerd,
    traffic: context.usage.traffic,
    recorder: context.usage.recorder,
    onSleeperLost: (serviceId) => waker.wake(serviceId, 'container-lost'),
  })
  scope.defer(() =>
    shutdown.run('agent', agent[Symbol.asyncDispose](), agent.stopMs() + closeTimeoutMs),
  )
  tables.start()

  const backups = startBackups({ ...parts, backupStore, docker, agent, blobs: images.blobs })
  scope.use(shutdown.withDeadline('backups', backups))
  scope.use(
    shutdown.withDeadline('transfers', startTransfers({ ...parts, docker, agent, backups })),
  )
  return { parts, agent, backups, containersReported }
}

/** Starts the history of snapshots and the API, and then the controllers that need the API's event log. */
async function serveApi(context: AfterTasks) {
  const { run, disk, scope, shutdown, node, store, shared, address, loopDelay } = context
  const { peers, usage, leader, parts, agent, backups, containersReported } = context
  const snapshots = new SnapshotHistory({ ...shared, disk, version: productVersion })
  scope.use(shutdown.withDeadline('snapshots', snapshots))
  void snapshots.run()

  const api = await startApi({
    ...parts,
    peers,
    usage,
    trafficController: leader.traffic,
    agent,
    backups,
    advertiseAddr: () => address.current,
    eventLoopDelayMs: (windowMs) => loopDelay.recentMs(windowMs),
    membership: run.commands,
    succession: context.succession,
    socket: run.socket,
    engine: run.engine,
    audit: context.audit,
    snapshots,
    logTail: context.tail,
  })
  scope.use(shutdown.withDeadline('api', api))
  scope.use(leader.startAfterEventLog())
  scope.use(finishRestoring({ node, store, clock, containersReported }))
  return { snapshots, api }
}

/** Saves the settings, and tells the operator and the lifecycle that the node is up. */
async function announceStart(context: StartedNode): Promise<void> {
  const { run, config, name, runtime, disk, log, node, mode, store, address, ingress, api } =
    context
  const { saved, wasLocked } = run
  const { controlAddress } = context.describeNode()
  const isLocalAddress = await hostNetwork.has(address.current)
  const startup = { config, saved, name, runtime, address: address.current, isLocalAddress }
  // Saved last, so that a flag that prevents the start is not inherited by the next one.
  await saveSettings(disk, { ...startup, nodeId: node.self }, log)

  const warnings = settingWarnings(startup, {
    isResumed: mode === 'resumed',
    wasLocked,
    hasAdoptedIngress: ingress.isAdopted,
    hasPublishAddr: config.publishAddr === '0.0.0.0' || (await hostNetwork.has(config.publishAddr)),
  })
  for (const warning of warnings) log.warn({}, warning)

  const summary = { mode, name, nodeId: node.self, role: node.role, runtime }
  log.info({ version: productVersion, ...summary, cluster: node.clusterId }, 'meshd is up')
  const { socketPath } = config
  printBanner({ ...summary, clusterId: node.clusterId, controlAddress, socketPath }, store)
  const isReady = () => nodeById(store.view.catalog, node.self)?.body.Status.State === 'ready'
  run.onStarted({ id: node.self, isReady, applyInitSettings: api.applyInitSettings })
}

/** Hands over and drains what the node serves, while all of its parts still run. */
async function prepareStop(context: StartedNode, stopRequest: StopRequest): Promise<void> {
  const { log, shutdown, floating, ingress, agent, snapshots } = context
  const { membership } = stopRequest
  const isSuperseded = typeof membership === 'object'
  log.info({ ...stopRequest, ...(isSuperseded && { membership: 'superseded' }) }, 'stopping')
  if (membership === 'left') await context.succession.noteLeave()

  // The other nodes have dropped the records of a removed one, so none would take over from it.
  if (membership === 'removed' || isSuperseded) floating[Symbol.dispose]()
  else if (!stopRequest.leaveRunning) {
    await shutdown.run('addresses', floating.handOver(), maxHandOverMs)
  }
  const tasksTimeoutMs = agent.stopMs() + stopMarginMs
  if (membership !== 'kept') {
    await shutdown.run('tasks', agent.retire(isSuperseded), tasksTimeoutMs)
    if (!isSuperseded) await shutdown.run('snapshots', snapshots.clear())
  } else if (!stopRequest.leaveRunning && (await isMachineStopping())) {
    // The engine would stop them all at once, and after the overlay networks have ended.
    await extendStopTimeout(tasksTimeoutMs + stopMarginMs)
    await shutdown.run('tasks', agent.stopTasks(), tasksTimeoutMs)
  }
  const containers = ingress.overlayContainerCount
  if (containers > 0 && membership === 'kept' && !stopRequest.leaveRunning) {
    log.info({ containers }, overlayStopNotice)
    await shutdown.run('overlay drain', agent.withdraw(), agent.drainMs() + 2 * closeTimeoutMs)
  }
  // Start draining the ingress now, so that it drains in parallel with the tasks.
  if (!stopRequest.leaveRunning) ingress.beginShutdown(agent.drainMs())
}
