import type { NodeId } from '../../mesh/base/ids.ts'
import { defaultIngressOptions } from '../../src/model/labels/ingress-options.ts'
import type { ListenerConfig, LocalTask, Peer, RouteTable } from '../../src/routing/route-table.ts'
import { ports } from './contender.ts'
import type { PairFacts } from './haproxy.ts'
import { dataPathPort } from './led-ingress.ts'

const targetPort = 80

/** What the daemons of both nodes derive: a task runs on each, clients come to the entry. */
export function tablesOf(
  { entry, far, backend, paths, morePorts }: PairFacts,
  [entryHost, farHost]: readonly [string, string],
): { readonly entry: RouteTable; readonly far: RouteTable } {
  const [here, there] = [
    { task: 'here', node: entry.nodeId },
    { task: 'there', node: far.nodeId },
  ]
  return {
    entry: {
      version: 1,
      self: entry.nodeId,
      listeners: [
        ...paths.map((path) =>
          listenerOf(
            ports[path],
            path.endsWith('http') ? 'http' : 'tcp',
            path.startsWith('far') ? there : here,
          ),
        ),
        ...morePorts.map((port) => listenerOf(port, 'tcp', { ...there, task: `task-${port}` })),
      ],
      peers: [peerOf(far.nodeId, farHost)],
      localTasks: [taskOf('here', backend)],
    },
    far: {
      version: 1,
      self: far.nodeId,
      listeners: [],
      peers: [peerOf(entry.nodeId, entryHost)],
      localTasks: [taskOf('there', backend)],
    },
  }
}

const listenerOf = (
  port: number,
  protocol: 'tcp' | 'http',
  place: { readonly task: string; readonly node: NodeId },
): ListenerConfig => ({
  protocol: 'tcp',
  port,
  serviceId: `service-${port}`,
  serviceName: `port-${port}`,
  options: { ...defaultIngressOptions, protocol },
  endpoints: [{ ...place, generation: 1, targetPort, preferred: true }],
})

const taskOf = (task: string, backend: string): LocalTask => ({
  task,
  generation: 1,
  draining: false,
  targets: { [targetPort]: backend },
})

const peerOf = (node: NodeId, host: string): Peer => ({ node, address: `${host}:${dataPathPort}` })
