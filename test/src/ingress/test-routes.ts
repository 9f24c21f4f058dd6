import type { NodeId } from '#mesh/base/ids.ts'
import { defaultIngressOptions, type IngressOptions } from '#model/labels/ingress-options.ts'
import type { Endpoint, LocalTask, Peer, RouteTable } from '#wire/tables/route-table.ts'

/** The parts of a route table that a test sets. */
export interface TableSpec {
  readonly port: number
  readonly protocol?: 'tcp' | 'udp'
  readonly serviceId?: string
  readonly endpoints?: readonly Endpoint[]
  readonly localTasks?: readonly LocalTask[]
  readonly peers?: readonly Peer[]
  readonly options?: Partial<IngressOptions>
}

let lastVersion = 0

/** Builds a route table with one service on one port. */
export function buildTable(self: NodeId, spec: TableSpec): RouteTable {
  lastVersion += 1
  return {
    version: lastVersion,
    self,
    listeners: [
      {
        protocol: spec.protocol ?? 'tcp',
        port: spec.port,
        serviceId: spec.serviceId ?? 'service-web',
        serviceName: 'web',
        options: { ...defaultIngressOptions, ...spec.options },
        endpoints: spec.endpoints ?? [],
      },
    ],
    peers: spec.peers ?? [],
    localTasks: spec.localTasks ?? [],
  }
}

/** The target port of all test tasks. */
export const targetPort = 80

/** Builds a healthy endpoint. */
export const endpointOf = (task: string, node: NodeId, generation = 1): Endpoint => ({
  task,
  node,
  generation,
  targetPort,
  preferred: true,
})

/** Builds a local task that listens at `address`. */
export const taskAt = (task: string, address: string, draining = false): LocalTask => ({
  task,
  generation: 1,
  draining,
  targets: { [targetPort]: address },
})
