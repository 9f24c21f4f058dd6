import type { NodeId } from '../../mesh/base/ids.ts'
import type { IngressOptions } from '../model/labels/ingress-options.ts'

/** What the ingress of one node needs to know, derived and immutable; swapped whole. */
export interface RouteTable {
  /** Grows with every table that this daemon makes. */
  readonly version: number
  readonly self: NodeId
  readonly listeners: readonly ListenerConfig[]
  /** Other nodes, and where their data path listens. */
  readonly peers: readonly Peer[]
  /** Tasks that run on this node: what an OPEN from a peer may reach. */
  readonly localTasks: readonly LocalTask[]
}

export interface ListenerConfig {
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  readonly serviceId: string
  readonly serviceName: string
  readonly options: ListenerOptions
  readonly endpoints: readonly Endpoint[]
  /** Why the port must stay closed, for operators. Other listeners are not affected. */
  readonly error?: string
  /** Running tasks whose target port has not accepted yet. For diagnosis; absent: none. */
  readonly closedTargets?: ClosedTargets
}

export interface ClosedTargets {
  readonly tasks: number
  readonly targetPort: number
  /** No task has accepted on this port, so `endpoints` holds these tasks as a last resort. */
  readonly isFallback: boolean
}

/** From the service's labels `mesh.ingress.<published>.<option>`. */
export type ListenerOptions = IngressOptions

/** A task that accepts connections. */
export interface Endpoint {
  readonly task: string
  readonly node: NodeId
  readonly generation: number
  readonly targetPort: number
  /** Overrides the listener's option for a task of an older spec. */
  readonly proxyProtocol?: ListenerOptions['proxyProtocol']
  /** False while its node is suspect, or dead with a data path that still answers. */
  readonly preferred: boolean
  /** For its name in logs; absent for a task of a global service. */
  readonly slot?: number
}

export interface Peer {
  readonly node: NodeId
  /** For logs. */
  readonly hostname?: string
  /** `host:port` of its data path. */
  readonly address: string
  /** Membership calls it dead: one that does not answer either has lost its open connections. */
  readonly isDead?: boolean
}

export interface LocalTask {
  readonly task: string
  readonly generation: number
  /** No new connections; the open ones live on. */
  readonly draining: boolean
  /** Target port → `host:port`. */
  readonly targets: Readonly<Record<string, string>>
}

/** Names of the peers, services and tasks of a table by id, for logs. */
export function namesIn(table: RouteTable, ownName: string): ReadonlyMap<string, string> {
  const names = new Map<string, string>([[table.self, ownName || table.self]])
  for (const { node, hostname } of table.peers) if (hostname) names.set(node, hostname)
  for (const { serviceId, serviceName, endpoints } of table.listeners) {
    names.set(serviceId, serviceName)
    for (const { task, slot, node } of endpoints) {
      names.set(task, `${serviceName}.${slot ?? names.get(node) ?? node}`)
    }
  }
  return names
}
