import { buffer } from 'node:stream/consumers'
import type { Disk } from '#mesh/base/disk.ts'
import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { Agent } from '#node/agent/agent.ts'
import { findContainerProcess, sharesPidsWithEngine } from '#node/agent/container-process.ts'
import { SavedLogs } from '#node/disk/saved-logs.ts'
import { kernelOomCounters } from '#node/agent/oom-counters.ts'
import { SecretsDir } from '#node/agent/secrets-dir.ts'
import type { ReadBlob } from '#node/agent/task-files.ts'
import { probe, probeHalfOpen, probeWithRequest } from '#node/agent/port-probe.ts'
import type { Config } from './config/config.ts'
import type { ContainerEngine } from '#node/containers/container-engine.ts'
import type { DockerdSettingsReader } from '#node/containers/dockerd-settings.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import { DockerEngine } from '#node/containers/docker/docker-engine.ts'
import type { PullTracker } from '#node/containers/docker/images.ts'
import { ProcessEngine } from '#node/containers/process/process-engine.ts'
import { SocketRelay } from '#node/containers/socket-relay/socket-relay.ts'
import { dataDisk } from '#node/disk/data-disk.ts'
import type { DiskKeeper } from '#node/disk/disk-keeper.ts'
import { DiskMonitor } from '#node/disk/disk-monitor.ts'
import { dockerStorage } from '#node/disk/engine-storage.ts'
import { handOverLeadership } from '#node/disk/hand-over-leadership.ts'
import { PulledImages } from '#node/disk/pulled-images.ts'
import { startDiskKeeper } from '#node/disk/start-disk-keeper.ts'
import { monitorHostFaults } from '#node/doctor/host-fault-monitor.ts'
import { observeProcesses } from '#node/doctor/observe-processes.ts'
import { watchIngressStatus } from '#node/ingress-control/ingress-status.ts'
import type { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import type { IngressUser } from '#node/ingress-control/ingress-user.ts'
import { networksOf } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import { servingById } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import { CallRecorder } from '#node/network/calls/call-recorder.ts'
import { runCommand } from '#node/network/host-command.ts'
import { TaskNetworks } from '#node/network/tasks/task-networks.ts'
import {
  hasRoutedPackets,
  readOpenPorts,
  readTaskSockets,
} from '#node/network/tasks/task-sockets.ts'
import { isServedElsewhere } from '#node/routing/serving-tasks.ts'
import { DiskVolumes } from '#node/data/disk-volumes.ts'
import { DockerCalls } from '#node/containers/docker/calls.ts'
import type { EngineNetworks } from '#node/containers/engine-networks.ts'
import { systemAliasHost } from '#node/edge-aliases/alias-host.ts'
import { AliasKeeper } from '#node/edge-aliases/alias-keeper.ts'
import { Placeholders } from '#node/edge-aliases/placeholders.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import { VolumeKeeper } from '#node/volumes/volume-keeper.ts'
import { diskMeasures, VolumeSizes } from '#node/volumes/volume-sizes.ts'
import { watchEventLoopDelay } from '#platform/runtime/event-loop-delay.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { feedAgent, feedCertificate } from '#node/state/agent-feed.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import type { TableFeed } from '#node/state/table-feed.ts'
import type { TrafficRecorder } from '#node/usage/traffic-recorder.ts'
import type { UsageRecorder } from '#node/usage/usage-recorder.ts'
import type { RunningImages } from '#node/images/start-images.ts'

const handOverPeriodMs = 3000

/** The settings and running parts of the daemon that the agent needs. */
export interface StartAgentOptions {
  readonly config: Config
  readonly runtime: 'docker' | 'process'
  readonly name: string
  readonly controlAddress: string
  readonly secondaryHost: () => string | null
  readonly node: MeshNode
  readonly store: ClusterStore
  readonly disk: Disk
  readonly ingress: IngressSupervisor
  readonly ingressUser: IngressUser | null
  readonly tables: TableFeed
  readonly traffic: TrafficRecorder
  readonly recorder: UsageRecorder
  readonly images: RunningImages
  readonly docker: DockerClient
  readonly dockerd: DockerdSettingsReader
  readonly pausedForBackup: ReadonlySet<string>
  readonly onSleeperLost: (serviceId: string) => void
  readonly log: Log
}

/** A started agent with its container engine. Disposal stops both. */
export interface RunningAgent extends AsyncDisposable {
  /** Reads the output of one of this node's tasks, also after its container is gone. */
  readonly taskLogs: ContainerEngine['logs']
  readonly savedLogs: SavedLogs
  readonly taskAccess: NonNullable<ContainerEngine['access']>
  readonly oneOffAccess: Agent['openOneOff']
  readonly exposedPorts: NonNullable<ContainerEngine['exposedPorts']>
  /** The engine's volumes. Undefined with the `process` runtime. */
  readonly volumes: ContainerEngine['volumes']
  /**
   * The record of the images that meshd has pulled. Every pull of an image must pass through it.
   */
  readonly pulls: PulledImages
  readonly cleanup: Pick<DiskKeeper, 'prune' | 'error'>
  /** Makes the node report a volume again, because its data or its marker has changed. */
  readonly refreshVolume: (name: string) => void
  readonly readCalls: CallRecorder['read']
  /** Returns the longest drain timeout among this node's tasks. */
  drainMs(): number
  /** Returns the longest time that the tasks may take to drain and stop. */
  stopMs(): number
  /** Drains and stops all tasks, because the machine shuts down. */
  stopTasks(): Promise<void>
  /** Drains the tasks on overlay networks that other nodes can stand in for. */
  withdraw(): Promise<void>
  /** Stops and removes every task, because the node leaves its cluster. */
  readonly retire: Agent['retire']
}

/** Creates this node's container engine and agent, and connects them to the store and the ingress. */
export async function startAgent(options: StartAgentOptions): Promise<RunningAgent> {
  const { node, store, ingress, name } = options
  const storage = dockerStorage(options.docker, clock)
  const pulled = await PulledImages.open({ ...options, storage })
  const engine = createEngine(options, pulled)

  const sharesPids = () => sharesPidsWithEngine(options.config.dockerSocket, options.dockerd)
  const findProcess = (pid: number, id: string) => findContainerProcess(pid, id, sharesPids)
  const isOwnPid = async (pid: number, id: string) =>
    (await findProcess(pid, id)) !== null || (await sharesPids())
  const shared = { ...options, probe, isOwnPid, clock, log: options.log.child('network') }
  const calls = await CallRecorder.open({ ...shared, run: runCommand })
  const overlays =
    engine.networks && new TaskNetworks({ ...shared, calls, engine: engine.networks })
  const catalog = () => store.view.catalog
  const where = { parent: options.config.secretsDir, node: node.self }
  const { blobs } = options.images
  const readBlob: ReadBlob = (blob) => blobs.read(blob, blobs.signal, buffer)
  const secrets = new SecretsDir({ ...where, engine, catalog, readBlob, log: options.log })

  const sizes = new VolumeSizes({
    ...diskMeasures(async () => (await engine.volumes?.dataRoot()) ?? ''),
    publish: (key, value) => node.publish(key, value),
    onChange: (volume) => volumes?.refresh(volume),
    clock,
  })
  const volumes: VolumeKeeper | undefined =
    engine.volumes &&
    new VolumeKeeper({
      node: node.self,
      volumes: new DiskVolumes(engine.volumes, node.self),
      catalog,
      publish: (key, value) => sizes.publish(key, value),
      clock,
      log: options.log.child('volumes'),
    })

  const { dataDir } = options.config
  const savedLogs = new SavedLogs({ dataDir, engine, clock, log: options.log.child('agent') })
  const agent = new Agent(
    {
      cluster: node.clusterId,
      node: node.self,
      hostname: name,
      apiAddress: options.controlAddress,
      version: productVersion,
      labels: options.config.labels,
    },
    {
      clock,
      log: options.log.child('agent'),
      engine,
      ...(engine.kind === 'docker' && { secrets, findProcess, oomCounters: kernelOomCounters() }),
      readSockets: readTaskSockets,
      readOpenPorts,
      hasRoutedPackets,
      publish: (key, value) => node.publish(key, value),
      drain: (task, deadlineMs) => {
        const serviceId = taskById(store.view.catalog, task)?.serviceId ?? ''
        return ingress.drain({ task, serviceId }, deadlineMs)
      },
      serviceDrainMs: (id) => servingById(store.view.catalog, id)?.mesh.drainMs,
      specOf: (id) => servingById(store.view.catalog, id)?.body.Spec,
      probe: (address) => probe(address, overlays?.gatewayFor(address)),
      probeHalfOpen: (address) => probeHalfOpen(address, overlays?.gatewayFor(address)),
      probeWithRequest: (address, request, signal) =>
        probeWithRequest(address, request, signal, overlays?.gatewayFor(address)),
      overlays,
      volumes,
      keepLog: (task) => savedLogs.keep(task),
    },
  )
  await agent.start()
  if (volumes !== undefined) sizes.start()

  // Keep the node's reported status up to date.
  const diskMonitor = new DiskMonitor({
    disk: dataDisk(options.config.dataDir),
    clock,
    log: options.log.child('disk'),
    stallError: () => node.stallError(),
    onChange: (fault) => agent.status.setDiskFault(fault),
  })
  const stopHandOvers = clock.every(
    handOverPeriodMs,
    () => void handOverLeadership(node, store.view),
  )
  feedCertificate(agent, node)
  const stopWatching = watchIngressStatus(ingress, {
    clock,
    publishAddr: options.config.publishAddr,
    secondaryHost: options.secondaryHost,
    observed: () => store.view.observed,
    slowdown: () => node.slowdown,
    onStatus: (status) => agent.status.setIngress(status),
  })
  const hostMonitor = monitorHostFaults({
    clock,
    processes: () => observeProcesses(options.config.dataDir, ingress),
    engine: engine.kind === 'docker' ? options : null,
    needsForwarding: () => ingress.overlayContainerCount > 0,
    onFaults: (faults) => agent.status.setHostFaults(faults),
  })
  const stopVerdicts = options.traffic.watchFailures((verdicts) =>
    agent.status.setBackendVerdicts(verdicts),
  )
  const loopDelay = watchEventLoopDelay(clock)
  const stopRecording = options.recorder.start(
    () => loopDelay.sample(),
    (overloads) => agent.status.setOverloads(overloads),
  )

  const aliases = engine.networks && startAliases(options, engine.networks, agent, isOwnPid)

  const stopped = new AbortController()
  let hasCatalog = false
  void feedAgent(agent, { node, store, clock, signal: stopped.signal }).then(() => {
    hasCatalog = true
    return aliases?.keeper.confirm()
  })

  const diskKeeper = startDiskKeeper({
    node: node.self,
    dataDir: options.config.dataDir,
    keepMs: options.config.imageKeep,
    engine,
    storage,
    pulled,
    catalog: () => (hasCatalog ? catalog() : null),
    onSleeperLost: options.onSleeperLost,
    onPressure: (pressure) => agent.status.setDiskPressure(pressure),
    clock,
    log: options.log.child('disk'),
  })

  return {
    volumes: engine.volumes,
    pulls: pulled,
    cleanup: diskKeeper,
    taskLogs: (task, query, signal) => savedLogs.read(task, query, signal),
    savedLogs,
    taskAccess: (task) => engine.access(task),
    oneOffAccess: (task, left) => agent.openOneOff(task, left),
    exposedPorts: (image, pull) => engine.exposedPorts?.(image, pull) ?? Promise.resolve([]),
    refreshVolume: (volume) => volumes?.refresh(volume),
    readCalls: () => calls.read(),
    drainMs: () => agent.drainMs,
    stopMs: () => agent.stopMs,
    stopTasks: () => agent.stopTasks(),
    withdraw: () => agent.withdraw((task) => isServedElsewhere(store.view, task)),
    async retire(isUrgent) {
      await Promise.all([agent.retire(isUrgent), aliases?.keeper.leave(), calls.leave()])
      await savedLogs.clear()
    },
    async [Symbol.asyncDispose]() {
      diskKeeper[Symbol.dispose]()
      hostMonitor[Symbol.dispose]()
      stopVerdicts()
      stopRecording()
      loopDelay[Symbol.dispose]()
      aliases?.stop()
      stopWatching()
      stopHandOvers()
      stopped.abort()
      sizes.close()
      await agent.stop()
      await calls[Symbol.asyncDispose]()
      await engine.close()
      await savedLogs[Symbol.asyncDispose]()
      await diskMonitor[Symbol.asyncDispose]()
    },
  }
}

function createEngine(
  options: StartAgentOptions,
  pulls: PullTracker,
): ContainerEngine & Required<Pick<ContainerEngine, 'access'>> {
  const { config, runtime, node, store, disk } = options
  const log = options.log.child(runtime)
  const hostAddress = config.publishAddr
  if (runtime === 'process') {
    const { hostCommands } = config
    return new ProcessEngine({ clock, log, environment: process.env, hostAddress, hostCommands })
  }

  const clusterAddresses = (): string[] => [
    ...nodesOf(store.view.catalog).map(({ address }) => address),
    ...networksOf(store.view.catalog).map(({ subnet }) => subnet),
  ]
  const { docker: client, pausedForBackup, dockerd } = options
  return new DockerEngine(
    { client, hostAddress, dataDir: config.dataDir, cluster: node.clusterId, node: node.self },
    {
      clock,
      log,
      disk,
      clusterAddresses,
      pausedForBackup,
      dockerd,
      pulls,
      pushed: options.images.pushed,
      relay: new SocketRelay(config, clock),
    },
  )
}

/** Starts the keeper of the edge's aliases, and feeds it the catalog and the network table. */
function startAliases(
  { node, config, ingressUser, docker, store, tables, log }: StartAgentOptions,
  networks: EngineNetworks,
  agent: Agent,
  isOwnPid: (pid: number, containerId: string) => Promise<boolean>,
) {
  const keeper = new AliasKeeper({
    self: node.self,
    publishAddr: config.publishAddr,
    ingressUid: ingressUser?.uid || undefined,
    host: systemAliasHost(),
    placeholders: new Placeholders(new DockerCalls(docker.docker, clock), isOwnPid),
    watchEngine: (onChange) => networks.watch(onChange),
    report: (records) => agent.status.setEdgeAliases(records),
    clock,
    log: log.child('aliases'),
  })

  let latest: NetworkTable | undefined
  const update = (table = latest): void => {
    latest = table
    if (table !== undefined) keeper.update(store.view.catalog, table)
  }
  const scope = new DisposableStack()
  scope.use(keeper)
  scope.defer(tables.onNetworks(update))
  scope.defer(store.onChange(() => update()))
  return { keeper, stop: () => scope.dispose() }
}
