import type { NodeId } from '#mesh/base/ids.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import type { ListenerConfig, LocalTask, Peer, RouteTable } from '#wire/tables/route-table.ts'
import { ports } from './proxy-under-test.ts'
import type { Topology } from './haproxy.ts'
import { dataPathPort } from './bench-ingress.ts'

const targetPort = 80

/** Builds the route tables of the entry node and the remote node. Each node has one task. */
export function buildRouteTables(
  { entry, remote: far, backend, paths }: Topology,
  [entryHost, remoteHost]: readonly [string, string],
): { readonly entry: RouteTable; readonly remote: RouteTable } {
  const localTask = { task: 'here', node: entry.nodeId }
  const remoteTask = { task: 'there', node: far.nodeId }
  return {
    entry: {
      version: 1,
      self: entry.nodeId,
      listeners: paths.map((path) =>
        listenerOf(
          ports[path],
          path.endsWith('http') ? 'http' : 'tcp',
          path.startsWith('far') ? remoteTask : localTask,
        ),
      ),
      peers: [peerOf(far.nodeId, remoteHost)],
      localTasks: [taskOf('here', backend)],
    },
    remote: {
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
  endpoint: { readonly task: string; readonly node: NodeId },
): ListenerConfig => ({
  protocol: 'tcp',
  port,
  serviceId: `service-${port}`,
  serviceName: `port-${port}`,
  options: { ...defaultIngressOptions, protocol },
  endpoints: [{ ...endpoint, generation: 1, targetPort, preferred: true }],
})

const taskOf = (task: string, backend: string): LocalTask => ({
  task,
  generation: 1,
  draining: false,
  targets: { [targetPort]: backend },
})

const peerOf = (node: NodeId, host: string): Peer => ({ node, address: `${host}:${dataPathPort}` })
