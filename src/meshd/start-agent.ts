import type { Clock } from '../../mesh/base/clock.ts'
import type { Disk } from '../../mesh/base/disk.ts'
import type { Log } from '../../mesh/base/log.ts'
import type { LocalMeshNode } from '../../mesh/node/local-mesh-node.ts'
import { Agent } from '../agent/agent.ts'
import type { ContainerEngine } from '../containers/container-engine.ts'
import { DockerEngine } from '../containers/docker/docker-engine.ts'
import { ProcessEngine } from '../containers/process/process-engine.ts'
import { nodesOf } from '../model/node-view.ts'
import { taskById, tasksOf } from '../model/task-view.ts'
import { feedAgent } from '../state/agent-feed.ts'
import type { ClusterStore } from '../state/cluster-store.ts'
import type { Config } from './config.ts'
import { closedPortReasons } from '../ingress-control/ingress-ports.ts'
import { dataPathCheckMs, DataPathMonitor } from '../ingress-control/data-path-monitor.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import { probe } from '../agent/probe.ts'
import { tlsInfoOf } from './tls-info.ts'

export interface StartAgentOptions {
  readonly config: Config
  readonly runtime: 'docker' | 'process'
  readonly name: string
  readonly controlAddress: string
  readonly node: LocalMeshNode
  readonly store: ClusterStore
  readonly disk: Disk
  readonly ingress: IngressSupervisor
}

export interface RunningAgent extends AsyncDisposable {
  /** What a task of this node printed, as its engine has it. */
  readonly taskLogs: ContainerEngine['logs']
  /** The longest time that open connections of its tasks may last once these are to stop. */
  drainMs(): number
  /** The longest time that its tasks may take to drain and stop when it is disposed. */
  stopMs(): number
  /** Stops and removes every task, because the node leaves its cluster. */
  retire(): Promise<void>
}

interface Deps {
  readonly clock: Clock
  readonly log: Log
}

/** The agent of this node, fed with its tasks as soon as they are known for sure. */
export async function startAgent(options: StartAgentOptions, deps: Deps): Promise<RunningAgent> {
  const { node, store, ingress, name } = options
  const engine = createEngine(options, deps)
  const agent = new Agent(
    {
      cluster: node.clusterId,
      node: node.self,
      hostname: name,
      apiAddress: options.controlAddress,
      labels: options.config.labels,
    },
    {
      ...deps,
      log: deps.log.child('agent'),
      engine,
      publish: (key, value) => node.publish(key, value),
      drained: (task, deadlineMs) => {
        const serviceId = taskById(store.view.catalog, task)?.serviceId ?? ''
        return ingress.drained({ task, serviceId }, deadlineMs)
      },
      probe,
    },
  )
  const dataPath = new DataPathMonitor(() => store.view.observed)
  const showIngress = (): void => {
    agent.setIngress({
      ingressReady: ingress.pid !== null,
      ingressEngine: ingress.engine,
      portConflicts: closedPortReasons(ingress.portConflicts, ingress.places),
      ...(options.config.publishAddr !== '0.0.0.0' && { publishAddr: options.config.publishAddr }),
      unreachablePeers: dataPath.unreachablePeers,
    })
  }
  ingress.onReady(showIngress)
  ingress.onPortConflicts(showIngress)
  node.onIdentity((identity) => agent.setCertificate(tlsInfoOf(identity)))
  await agent.start()
  agent.setCertificate(tlsInfoOf(node.identity))
  showIngress()
  const stopChecks = deps.clock.every(dataPathCheckMs, () => {
    dataPath.check()
    showIngress()
  })
  const stopped = new AbortController()
  void feedAgent(agent, { node, store, clock: deps.clock, signal: stopped.signal })
  return {
    taskLogs: (task, query, signal) => engine.logs(task, query, signal),
    drainMs: () => agent.drainMs,
    stopMs: () => {
      // Containers outlive the daemon; only processes are stopped.
      if (engine.kind !== 'process') return 0
      const own = tasksOf(store.view.catalog).filter((task) => task.node === node.self)
      return agent.drainMs + Math.max(0, ...own.map(({ spec }) => spec.stopGraceMs))
    },
    retire: () => agent.retire(),
    async [Symbol.asyncDispose]() {
      stopChecks()
      stopped.abort()
      await agent.stop()
      await engine.close()
    },
  }
}

function createEngine(options: StartAgentOptions, deps: Deps): ContainerEngine {
  const { config, runtime, node, store, disk } = options
  const log = deps.log.child(runtime)
  const hostAddress = config.publishAddr
  if (runtime === 'process') {
    const { hostCommands } = config
    return new ProcessEngine({ ...deps, log, environment: process.env, hostAddress, hostCommands })
  }
  const nodeAddresses = (): string[] => nodesOf(store.view.catalog).map(({ address }) => address)
  return new DockerEngine(
    { socketPath: config.dockerSocket, hostAddress, cluster: node.clusterId, node: node.self },
    { clock: deps.clock, log, disk, nodeAddresses },
  )
}
