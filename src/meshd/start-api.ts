import type { TLSSocket } from 'node:tls'
import { nodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { ControlListener } from '#mesh/transport/control/control-listener.ts'
import { UserListener } from '#api/auth/user-listener.ts'
import { createApi, type Api } from '#api/create-api.ts'
import { EventFile } from '#api/recorders/event-file.ts'
import { EventLog } from '#api/recorders/event-log.ts'
import { ingressMetrics } from '#api/metrics/ingress-metrics.ts'
import {
  createApiServer,
  expectHandOvers,
  handOver,
  listenOnAddress,
  maxOperatorHeaderBytes,
} from '#api/server/api-listener.ts'
import type { ApiDeps, Caller } from '#api/server/deps.ts'
import type { UsageSources } from '#node/usage/create-usage.ts'
import type { Config } from './config/config.ts'
import { observeProcesses } from '#node/doctor/observe-processes.ts'
import type { IngressSupervisor } from '#node/ingress-control/ingress-supervisor.ts'
import { listIngressPorts } from '#node/ingress-control/port-status.ts'
import { isStreamUrl, type NodeStreams } from '#node/streams/node-streams.ts'
import type { OperatorSocket } from './lifecycle/operator-socket.ts'
import type { ClusterView } from '#model/observed.ts'
import type { LogTail } from '#platform/runtime/log/log-tail.ts'
import { productVersion } from '#platform/runtime/paths.ts'
import { systemClock as clock } from '#platform/runtime/system-clock.ts'
import { systemRandom as random } from '#platform/runtime/system-random.ts'
import type { ClusterStore } from '#node/state/cluster-store.ts'
import type { RunningImages } from '#node/images/start-images.ts'
import type { SuccessionWatch } from '#node/succession/succession-watch.ts'
import type { RunningAgent } from './start-agent.ts'
import type { RunningBackups } from './start-backups.ts'

/** The running parts of the daemon that the API reads and controls. */
export interface StartApiOptions {
  readonly config: Config
  readonly advertiseAddr: () => string
  readonly engine: ApiDeps['engine']
  readonly node: MeshNode
  readonly store: ClusterStore
  readonly agent: RunningAgent
  readonly backups: RunningBackups
  readonly membership: ApiDeps['membership']
  readonly succession: SuccessionWatch
  readonly audit: ApiDeps['audit']
  readonly snapshots: ApiDeps['snapshots']
  readonly trafficController: ApiDeps['trafficController']
  readonly usage: UsageSources
  readonly peers: Pick<ApiDeps, 'dialApi' | 'dialStream' | 'fanOut'>
  readonly socket: OperatorSocket
  readonly logTail: LogTail
  readonly eventLoopDelayMs: (windowMs?: number) => number
  readonly ingress: IngressSupervisor
  readonly streams: NodeStreams
  readonly images: RunningImages
  readonly log: Log
}

/**
 * Starts the API on the unix socket (operators), the control port (other nodes, joins and
 * certificate renewals) and, if configured, the metrics address. Disposal closes all of them.
 */
export async function startApi(
  options: StartApiOptions,
): Promise<AsyncDisposable & Pick<Api, 'applyInitSettings'>> {
  await using scope = new AsyncDisposableStack()
  const { config, node, store, ingress, log } = options
  const view = (): ClusterView => store.view
  const watchView: ApiDeps['watchView'] = (listener) => store.onChange(listener)
  const eventFile = scope.use(await EventFile.open(config.dataDir, log.child('events')))
  const shared = { node, view, watchView, clock }
  const events = scope.use(new EventLog(await eventFile.read(), { ...shared, store: eventFile }))

  const api = createApi({
    ...options,
    ...shared,
    ...options.agent,
    ...options.backups,
    ...options.usage,
    ...options.peers,
    random,
    events,
    hostCommands: options.engine.runtime === 'process' ? config.hostCommands : 'allow',
    blobs: options.images.blobs,
    version: productVersion,
    get advertiseAddress() {
      return options.advertiseAddr()
    },
    dataPathPort: config.dataPathPort,
    diagnostics: {
      dataDir: config.dataDir,
      settings: config,
      routes: () => ingress.table,
      networks: () => ingress.networks,
      ingressProcess: () => ingress.active,
      processes: () => observeProcesses(config.dataDir, ingress),
      logs: () => ({ daemon: options.logTail.lines, ingress: ingress.logTail.lines }),
      load: () => ingress.counts.load,
      bouncers: () => ingress.counts.bouncers,
      errors: () => ingress.errors.rows,
      probeGossipPorts: (targets) => node.probeGossipPorts(targets),
    },
    ingressMetrics: () => ingressMetrics(ingress, store.view),
    ingressPorts: () => (ingress.pid === null ? null : listIngressPorts(ingress)),
    recentDisruptions: (periodMs) => ingress.disruptions.within(periodMs),
    pollTap: (poll) => ingress.pollTap(poll),
    queryHistory: (query) => ingress.history.query(query),
    queryBan: (query) => ingress.queryBan(query),
    routeTable: () => ingress.table,
    failingServers: () => new Map(ingress.counts.failingServers),
  })

  const callers = new WeakMap<object, Caller>()
  const createHttpServer = (callerOf: (socket: object) => Caller, maxHeaderSize?: number) => {
    const server = createApiServer(
      (req, res) => api.request(callerOf(req.socket), req, res),
      maxHeaderSize,
    )
    return server.on('upgrade', (req, socket, head) => {
      const caller = callerOf(req.socket)
      if (caller.kind === 'peer' && isStreamUrl(req.url)) {
        void options.streams.accept(caller.node, req, socket)
      } else api.upgrade(caller, req, socket, head)
    })
  }

  // An unauthenticated socket gets the empty node id, which is never authorised.
  const callerOfRemote = (socket: object): Caller =>
    callers.get(socket) ?? { kind: 'peer', node: nodeId('') }
  const peerServer = createHttpServer(callerOfRemote)
  const userServer = createHttpServer(callerOfRemote, maxOperatorHeaderBytes)
  for (const server of [peerServer, userServer]) scope.use(expectHandOvers(server))
  const users = new UserListener({ ...shared, log: log.child('users') }, (socket, caller) => {
    callers.set(socket, caller)
    handOver(userServer, socket)
  })

  const control = await ControlListener.open(
    {
      identity: node.identity,
      listen: { host: config.listenAddr, port: config.controlPort },
      isMember: (peer) => node.isMember(peer),
      onJoin: (request, remoteHost) => node.handleJoin(request, remoteHost),
      onRenewal: (request) => node.handleRenewal(request),
      onSuccession: (request) => options.succession.answer(request),
      externalClients: scope.use(users),
      onApiConnection: (socket: TLSSocket, peer) => {
        callers.set(socket, { kind: 'peer', node: peer.nodeId })
        handOver(peerServer, socket)
      },
    },
    { clock, log: log.child('control') },
  )
  scope.defer(() => control.close())
  node.onIdentity((identity) => control.useIdentity(identity))

  if (config.metricsAddr !== null) {
    const metricsServer = createHttpServer(() => ({ kind: 'scraper' }))
    scope.use(await listenOnAddress(metricsServer, config.metricsAddr))
  }
  scope.use(
    await options.socket.serve({
      request: (req, res) => api.request({ kind: 'local' }, req, res),
      upgrade: (req, socket, head) => api.upgrade({ kind: 'local' }, req, socket, head),
    }),
  )
  // Runs first: a listener does not close while an upgraded connection is open.
  scope.defer(() => api.close())
  scope.use(options.streams)
  return Object.assign(scope.move(), { applyInitSettings: api.applyInitSettings })
}
