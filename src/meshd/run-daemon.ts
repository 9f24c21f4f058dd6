import { hostname } from 'node:os'
import { join } from 'node:path'
import { formatHostPort } from '../../mesh/base/host-port.ts'
import { MeshError } from '../../mesh/base/mesh-error.ts'
import { forgetMembership, guardedFiles, loadNodeState } from '../../mesh/node/node-state.ts'
import { startMeshNode } from '../../mesh/node/start-mesh-node.ts'
import { AutolockDisk } from '../../mesh/storage/autolock-disk.ts'
import { FsDisk } from '../../mesh/storage/fs-disk.ts'
import { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import { Leader } from '../leader/leader.ts'
import { meshPolicy } from '../model/cluster/mesh-policy.ts'
import { LogNames } from '../model/log-names.ts'
import { lockDataDir } from '../runtime/data-lock.ts'
import { createLog } from '../runtime/logger.ts'
import { firstSignal } from '../runtime/signals.ts'
import { systemClock as clock } from '../runtime/system-clock.ts'
import { systemRandom as random } from '../runtime/system-random.ts'
import { ClusterStore } from '../state/cluster-store.ts'
import { RouteFeed } from '../state/route-feed.ts'
import {
  chooseAdvertiseAddress,
  hostNetwork as network,
  knownHosts,
  watchAdvertiseAddress,
} from './advertise-address.ts'
import { keepLocked } from './autolock.ts'
import { chooseRuntime } from './choose-runtime.ts'
import type { Config } from './config.ts'
import { watchEventLoopDelay } from './event-loop-delay.ts'
import { explainFault } from './explain-fault.ts'
import { greet } from './greet.ts'
import { nodeFacts } from './node-facts.ts'
import { writePidFile } from './pid-file.ts'
import {
  forgetSettings,
  inheritedFlags,
  saveSettings,
  settingWarnings,
  type SavedSettings,
} from './saved-settings.ts'
import { closeTimeoutMs, ShutdownSteps } from './shutdown.ts'
import { startAgent } from './start-agent.ts'
import { startApi } from './start-api.ts'
import { tellDemotion } from './tell-demotion.ts'
import { waitForUnlock } from './wait-for-unlock.ts'

/** SIGUSR2 leaves the ingress and docker's tasks to the next daemon; the others end the node. */
const signals = ['SIGINT', 'SIGTERM', 'SIGUSR2'] as const

interface Ending {
  readonly leaveRunning: boolean
  /** Whoever is no member any more leaves no task behind; whoever left, no state either. */
  readonly membership: 'kept' | 'left' | 'removed'
}

/** For the tasks of a node that leaves its cluster to drain and stop. */
const retireTimeoutMs = 60_000

const plainEnd: Ending = { leaveRunning: false, membership: 'kept' }

/** One node from start to stop. Reading order is start order; what was started last ends first. */
export async function runDaemon(config: Config, saved: SavedSettings | null): Promise<void> {
  const stopped = Promise.withResolvers<Ending>()
  void firstSignal(signals).then((signal) => {
    stopped.resolve({ leaveRunning: signal === 'SIGUSR2', membership: 'kept' })
  })
  // Started by a program that is gone now: nobody would stop us.
  if (process.connected) process.once('disconnect', () => stopped.resolve(plainEnd))
  // Listening for that must not keep a stopped daemon alive.
  process.channel?.unref()

  const name = config.name ?? hostname()
  const names = new LogNames()
  const nameOf = (id: string): string | undefined => names.of(id)
  const log = createLog({ format: config.logFormat, level: config.logLevel, name, nameOf })
  const shutdown = new ShutdownSteps(clock, log)
  if (saved !== null) log.info({ flags: inheritedFlags(config) }, 'using saved settings')
  await using scope = new AsyncDisposableStack()
  scope.use(await lockDataDir(config.dataDir))
  scope.use(await writePidFile(join(config.dataDir, 'meshd.pid')))
  const runtime = await chooseRuntime(config)
  const loopDelay = scope.use(watchEventLoopDelay(clock))

  const disk = await AutolockDisk.open(new FsDisk(config.dataDir), guardedFiles)
  const lockedStart = { config, name, runtime, vault: disk, log, stopped: stopped.promise }
  const wasLocked = disk.isLocked
  if (wasLocked && !(await waitForUnlock(lockedStart))) return
  let ending = plainEnd
  scope.defer(async () => {
    if (ending.membership !== 'left') return
    await forgetMembership(disk)
    await forgetSettings(disk)
    await disk.forget()
  })

  const state = await loadNodeState(disk)
  const known =
    state === null
      ? { current: null, peers: config.join === null ? [] : [config.join.host] }
      : knownHosts(state.acquaintance.members, state.identity.nodeId)
  const configured = config.advertiseAddr
  const former = state === null ? null : (saved?.preferredAddress ?? known.current)
  let advertiseAddr = await chooseAdvertiseAddress(
    { ...known, configured, preferred: former },
    network,
  )
  const logMove = (from: string | null): void => {
    if (from === null || from === advertiseAddr) return
    log.warn({ from, to: advertiseAddr }, 'this node advertises another address')
  }
  logMove(known.current)

  const { node, how } = await startMeshNode(
    {
      facts: nodeFacts({ config, name, advertiseAddr, runtime }),
      listenHost: config.listenAddr,
      gossipPort: config.gossipPort,
      join: config.join === null ? null : { ...config.join, timeoutMs: 15_000 },
      forceNewCluster: config.forceNewCluster,
      autolock: config.autolock,
      logBytesMax: config.maxLogBytes,
    },
    {
      disk,
      policy: meshPolicy,
      clock,
      random,
      log,
      eventLoopDelayMs: () => loopDelay.sample(),
      fatal: (error) => {
        log.error({ err: error }, 'this node cannot go on')
        process.stderr.write(`${explainFault(error)}\n`)
        process.exit(1)
      },
    },
  )
  scope.defer(() => shutdown.run('mesh', node.stop()))
  const preferred = former ?? advertiseAddr
  scope.defer(
    watchAdvertiseAddress({
      facts: () => ({
        ...knownHosts(node.members, node.self),
        current: advertiseAddr,
        configured,
        preferred,
      }),
      onChange: (address) => {
        const from = advertiseAddr
        advertiseAddr = address
        node.advertise(nodeFacts({ config, name, advertiseAddr, runtime }))
        logMove(from)
      },
      network,
      clock,
      log,
    }),
  )
  void node.removed.then(() => stopped.resolve({ leaveRunning: false, membership: 'removed' }))
  scope.defer(node.watchCatalog((delta) => names.apply(delta)))
  tellDemotion(node, name, log)
  const store = scope.use(new ClusterStore(node))
  scope.defer(node.watchContacts((contacts) => store.setContacts(contacts)))
  scope.use(
    shutdown.bound('autolock', keepLocked({ node, store, vault: disk, log: log.child('lock') })),
  )

  const leader = new Leader({
    mesh: node,
    view: () => store.view,
    watchView: (listener) => store.onChange(listener),
    clock,
    random,
    log: log.child('leader'),
  })
  leader.start()
  scope.defer(() => leader.stop())

  const ingress = await IngressSupervisor.start({
    dataDir: config.dataDir,
    listenAddr: config.listenAddr,
    publishAddr: config.publishAddr,
    dataPathPort: config.dataPathPort,
    workers: config.ingressWorkers,
    engine: config.ingressEngine,
    logFormat: config.logFormat,
    logLevel: config.logLevel,
    logName: name,
    log: log.child('ingress'),
    clock,
  })
  scope.defer(() => ingress.stop(ending))
  ingress.setIdentity(node.identity)
  node.onIdentity((identity) => ingress.setIdentity(identity))
  ingress.onPeerStatus((peer, answers) => store.setDataPath(peer, answers))
  ingress.onStopRequested(() => stopped.resolve(plainEnd))

  // Ends after the agent: while its tasks drain, clients that come in here are sent elsewhere.
  const settleMs = ingress.wasRunning ? 2000 : 0
  const setRoutes = ingress.setRoutes.bind(ingress)
  // A manager's log is never far behind, and its ports are to answer at once.
  const isCurrent = (): boolean => node.role === 'manager' || node.isCurrent
  const feedDeps = { self: node.self, store, clock, setRoutes, settleMs, isCurrent }
  const routes = scope.use(new RouteFeed(feedDeps))

  const controlAddress = formatHostPort({ host: advertiseAddr, port: config.controlPort })
  const agent = await startAgent(
    { config, runtime, name, controlAddress, node, store, disk, ingress },
    { clock, log },
  )
  scope.defer(() =>
    shutdown.run('agent', agent[Symbol.asyncDispose](), agent.stopMs() + closeTimeoutMs),
  )
  routes.start()
  const { taskLogs } = agent
  const leave = (): void => stopped.resolve({ leaveRunning: false, membership: 'left' })
  const eventLoopDelayMs = (): number => loopDelay.recentMs()
  const around = { config, advertiseAddr: () => advertiseAddr, runtime, eventLoopDelayMs }
  const apiOptions = { ...around, node, store, ingress, taskLogs, leave }
  const isLocalAddress = await network.has(advertiseAddr)
  const startup = { config, saved, name, runtime, address: advertiseAddr, isLocalAddress }
  scope.use(shutdown.bound('api', await startApi(apiOptions, { clock, random, log })))
  // Only now: a flag that keeps the node from starting must not be inherited.
  await saveSettings(disk, startup, log)
  const facts = {
    isResumed: how === 'resumed',
    wasLocked,
    hasAdoptedIngress: ingress.wasRunning,
    hasPublishAddr: config.publishAddr === '0.0.0.0' || (await network.has(config.publishAddr)),
  }
  for (const warning of settingWarnings(startup, facts)) log.warn({}, warning)
  greet({ config, name, how, node, store, runtime, advertiseAddr, log })

  ending = await stopped.promise
  log.info({ ...ending }, 'stopping')
  if (ending.membership !== 'kept') await shutdown.run('tasks', agent.retire(), retireTimeoutMs)
  // Its connections drain while those of the tasks do, not after them.
  if (!ending.leaveRunning) ingress.finish(agent.drainMs())
  if (ending.membership === 'removed')
    throw new MeshError({ code: 'daemon/removed', node: node.self })
}
