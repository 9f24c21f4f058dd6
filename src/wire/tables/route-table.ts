import type { NodeId } from '#mesh/base/ids.ts'
import type { EdgeRoutes, ServerHealthCheck } from '#model/edge/route-model.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import type { IgnoredRequests, SleepSettings } from '#model/labels/traffic-labels.ts'
import type { ClientAddressMode } from '#model/observed.ts'
import type { AddressHolder } from '#model/edge/container-record.ts'
import type { Remedy } from '#model/remedies.ts'

/**
 * The configuration of one node's ingress. It is derived from the cluster state and is immutable.
 *
 * The table is sent to the ingress process as JSON, so all field names in this file are wire names.
 * Each worker builds its listeners, routes and upstreams from it.
 */
export interface RouteTable {
  /** Increases with every table that this daemon derives. */
  readonly version: number
  readonly self: NodeId
  readonly listeners: readonly ListenerConfig[]
  /** All other nodes. */
  readonly peers: readonly Peer[]
  /** How long a node must be silent before it is lost. See `tunnelTimeoutMs`. */
  readonly lostAfterMs?: number
  /** The tasks on this node, which local clients and the OPEN frames of peers may reach. */
  readonly localTasks: readonly LocalTask[]
  /** The IPv4 CIDRs of the bridge networks of this node's engine. */
  readonly bridgeSubnets?: readonly string[]
  /** The secret from which pseudo addresses are derived. Present if a local task is `transparent`. */
  readonly pseudoAddressKey?: string
  /** The availability of this node is `drain`, so the edge's `/ping` fails. */
  readonly isDraining?: boolean
  /**
   * The edge's entry points and routes. Absent while the edge is disabled. Each entry point also
   * has an entry in `listeners`.
   */
  readonly edge?: EdgeRoutes
  /** The upstreams that the edge's routes name, and the upstreams of `mesh.http`. */
  readonly edgeUpstreams?: readonly EdgeUpstreamConfig[]
}

/** The tasks behind routes of the edge, or behind an internal port. */
export interface EdgeUpstreamConfig {
  /** Identifies it across tables. It differs from the key of every published port. */
  readonly key: string
  /** It serves a port of `mesh.http`, and exists also while the edge is disabled. */
  readonly isInternal?: boolean
  readonly protocol: 'tcp' | 'udp'
  /**
   * The id of the tasks' service. If several services share a Traefik service name, it is the
   * oldest of them.
   */
  readonly serviceId: string
  readonly serviceName: string
  /** The target port of the current spec. Each endpoint has its own. */
  readonly port: number
  /** How HTTP requests are sent to the tasks. On an internal port, the caller chooses the version. */
  readonly scheme: 'http' | 'https' | 'h2c'
  /**
   * For `https`: the name and the CA against which the task's certificate is verified. Absent if it
   * is not verified.
   */
  readonly verification?: { readonly serverName?: string; readonly caPem?: string }
  /** For `https`: replaces the name of the service or server as SNI, also without verification. */
  readonly serverName?: string
  /**
   * The active health check of the servers outside the cluster, which are the endpoints with a
   * `server`.
   */
  readonly healthCheck?: ServerHealthCheck
  /** Load balancing, timeouts and limits. Only the `RouteOptions` and `UpstreamOptions` apply. */
  readonly options: IngressOptions
  /** The tasks, and after them the servers outside the cluster. */
  readonly endpoints: readonly Endpoint[]
  readonly readiness?: UpstreamReadiness
  /** The replaced tasks that get only the repeats of requests for scripts; see `Task.Linger`. */
  readonly lingering?: readonly Endpoint[]
  readonly control?: UpstreamControl
}

/**
 * Whether a task of an upstream accepts connections, and otherwise whether a task is to be expected.
 * Only the TCP upstreams of services have it.
 *
 * - `ready`: a listed task has accepted a connection on this port.
 * - `starting`: the service should have such a task. It restarts, moves, or is on a silent node.
 * - `failed`: its tasks are in a crash loop, or on lost nodes without a successor.
 * - `stopped`: the service is stopped, or scaled to zero.
 */
export type UpstreamReadiness =
  | { readonly state: 'ready' | 'failed' | 'stopped' }
  /** `generation` is that of the newest task that has begun to start, or 0. */
  | { readonly state: 'starting'; readonly generation: number }

/** How long after the start of an outage, or of a new task, clients wait for a task. */
export const waitPeriodMs = 30_000

/** Formats the key, and the id of the series, of a port of `mesh.http`: `<service id>/internal/<port>`. */
export const internalUpstreamKey = ({
  serviceId,
  port,
}: Pick<EdgeUpstreamConfig, 'serviceId' | 'port'>): string => `${serviceId}/internal/${port}`

/** How meshd acts on the traffic of an upstream's service. Most upstreams have none. */
export interface UpstreamControl {
  readonly serviceId: string
  readonly split?: TrafficSplit
  /** Its requests and connections are counted as the load of the service. */
  readonly isMeasured?: boolean
  readonly sleep?: UpstreamSleep
  /** `mesh.max-requests`: the limit of this node's HTTP requests at the service, over all its upstreams. */
  readonly maxRequests?: number
}

/** The upstream of a service with `mesh.sleep`. Without endpoints, its clients wake the service. */
export interface UpstreamSleep extends IgnoredRequests, Pick<SleepSettings, 'timeoutMs'> {
  readonly isAsleep: boolean
}

/** Divides the traffic between the endpoints with `isCanary` and the others. */
export interface TrafficSplit {
  /** Identifies the counters of the two versions. */
  readonly id: string
  /** The share of the canary, from 0 to 100. */
  readonly percent: number
  /** The SHA-256 digests of the tokens that select the canary, in hexadecimal. */
  readonly previews: readonly string[]
}

/** The name of the header and of the cookie that carry a token of `TrafficSplit.previews`. */
export const previewName = 'mesh-preview'

/** One published port, with the service and the tasks behind it. */
export interface ListenerConfig {
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
  readonly serviceId: string
  readonly serviceName: string
  readonly options: IngressOptions
  readonly endpoints: readonly Endpoint[]
  readonly readiness?: UpstreamReadiness
  readonly control?: UpstreamControl
  /**
   * Set if the port is this entry point of the edge. It then has no service and no endpoints. It is empty
   * if the port has only `privateEntryPoints`.
   */
  readonly entryPoint?: string
  /** The entry points that take the port on some addresses. Of two that have an address, the first takes it. */
  readonly privateEntryPoints?: readonly {
    readonly name: string
    /** Addresses, subnets and names of interfaces. */
    readonly listen: readonly string[]
  }[]
  /** Why the port must stay closed, for operators. Other listeners are not affected. */
  readonly error?: string
  /** The remedy for `error`. Only the daemon reads it. */
  readonly remedy?: Remedy
  /**
   * The running tasks whose target port has accepted no connection yet, for diagnosis. Absent if
   * there is none.
   */
  readonly closedTargets?: ClosedTargets
  /** Where the tasks find the client's address. It is only for diagnosis. */
  readonly clientAddress?: ClientAddressMode
}

/** Whether a port has only private entry points, and so is closed on all other addresses. */
export const isPrivatePort = ({ entryPoint }: ListenerConfig): boolean => entryPoint === ''

/** Lists the addresses, subnets and interfaces of a port's private entry points. */
export const privateListenOf = ({ privateEntryPoints = [] }: ListenerConfig): string[] => [
  ...new Set(privateEntryPoints.flatMap(({ listen }) => listen)),
]

/** The running tasks whose target port has not accepted a connection yet. */
export interface ClosedTargets {
  readonly tasks: number
  readonly targetPort: number
  /** No task has accepted on this port, so `endpoints` holds these tasks as a last resort. */
  readonly isFallback: boolean
}

/** The options that apply once a route is chosen. */
export type RouteOptions = Pick<
  IngressOptions,
  'balance' | 'prefer' | 'responseTimeoutMs' | 'maxBodyBytes'
>

/** The options for connections to the tasks of an upstream. */
export type UpstreamOptions = Pick<
  IngressOptions,
  | 'proxyProtocol'
  | 'connectTimeoutMs'
  | 'failoverTimeoutMs'
  | 'hidesClientAddress'
  | 'outageTimeoutMs'
  | 'connections'
>

/** The options that apply to a client's connection, whatever route it takes. */
export type ListenerOptions = Omit<IngressOptions, keyof RouteOptions | keyof UpstreamOptions> &
  Pick<IngressOptions, 'outageTimeoutMs'>

/** A task that accepts connections: one host of an upstream. */
export interface Endpoint {
  readonly task: string
  readonly node: NodeId
  /** Identifies the task's assignment. The task's node rejects a dial for another generation. */
  readonly generation: number
  readonly targetPort: number
  /** The PROXY protocol version for a task of an older spec. It overrides the listener's option. */
  readonly proxyProtocol?: UpstreamOptions['proxyProtocol']
  /**
   * Whether the load balancer favours this task. False while its node is degraded: suspect, or dead
   * with a data path that still responds.
   */
  readonly preferred: boolean
  /** Whether the task is on another site than this node, and its service prefers the local site. */
  readonly isOffSite?: boolean
  /** It has the new version of a `TrafficSplit`. */
  readonly isCanary?: boolean
  /**
   * The task's version. Present only while an update lets the ingress repeat requests for the service's
   * scripts. `index` is the task's `OldVersion`, or 0 for the new version.
   */
  readonly version?: { readonly serviceId: string; readonly index: number }
  /** The task's slot, for its name in logs. Absent for a task of a global service. */
  readonly slot?: number
  /** The label `mesh.drain` of the task's service, if it is set. */
  readonly drainMs?: number
  /** An opaque key of the network and addresses that the edge dials from. A change ends pooling. */
  readonly network?: string
  /** Set if it is no task but a server outside the cluster, which each node dials itself. */
  readonly server?: {
    /** A name, or an IP address without brackets. */
    readonly host: string
    /** Replaces the Host field of requests. */
    readonly authority?: string
    /** The loopback addresses of the name are not dialled. */
    readonly avoidsLoopback?: boolean
  }
}

/** Another node, to which the ingress keeps tunnels. */
export interface Peer {
  readonly node: NodeId
  /** The node's name, for logs. */
  readonly hostname?: string
  /** `host:port` of its data path. */
  readonly address: string
  /** The IPv4 CIDRs of its engine's bridge networks. */
  readonly bridgeSubnets?: readonly string[]
  /** Membership reports the node dead. If its tunnels are silent too, safe requests are retried. */
  readonly isDead?: boolean
  /** It has been silent for `lostAfterMs`. Its silent tunnels are closed, which resets their streams. */
  readonly isLost?: boolean
  /** It could not be dialled when it joined, so a call-back is tried first. */
  readonly isOutboundOnly?: boolean
  /** Its tunnels get a PING every second even without traffic, because the daemons depend on the way. */
  readonly isAlwaysProbed?: boolean
  /** Its availability is `drain`, so it relays only what no other node can. */
  readonly isDraining?: boolean
  /** Its tasks that were replaced before it is lost, by `mesh.reschedule`. Their streams are reset. */
  readonly replacedTasks?: readonly string[]
}

/**
 * How long a tunnel may be silent although its peer is not reported lost. TCP doubles the time
 * between retransmissions, so a tunnel can stay silent for twice as long as the outage lasted.
 */
export const tunnelTimeoutMs = (table: RouteTable | null): number =>
  Math.max(10_000, 2 * (table?.lostAfterMs ?? 0) + 5000)

/** A task on this node, and the addresses at which it is dialled. */
export interface LocalTask {
  readonly task: string
  readonly generation: number
  /** The task gets no new connections. Open ones continue. */
  readonly draining: boolean
  /** Target port → `host:port`. */
  readonly targets: Readonly<Record<string, string>>
  /** For a stand-alone container: what must exist for `targets` to lead to it. */
  readonly holder?: AddressHolder
  /** Its address on the network that the edge dials from. Absent: the edge dials `targets` too. */
  readonly edgeHost?: string
  /** Its ports of `mesh.http` that are not published. A peer needs an allowed caller, or to be in `edgeNodes`. */
  readonly internalPorts?: readonly {
    readonly port: number
    readonly edgeNodes: readonly NodeId[]
  }[]
  /** Its addresses on overlay networks → their gateways, from which alone the host reaches them. */
  readonly gateways?: Readonly<Record<string, string>>
  /**
   * Where the task may be dialled from the client's own address. Absent if it is always dialled
   * from the address of its gateway.
   */
  readonly transparent?: TransparentTargets
}

/** Where a task may be dialled from the client's own address. */
export interface TransparentTargets {
  /** The target ports on which the task sees the client's own address. */
  readonly ports: readonly number[]
  /** The CIDRs of the task's networks. A client in one of them cannot keep its address. */
  readonly subnets: readonly string[]
  /** The node has not confirmed the rules that bring the replies back, so only neighbours can be served. */
  readonly lacksReturnPath?: boolean
}

/**
 * The firewall mark of connections that the ingress opens from a client's address. The daemon's
 * rules deliver their replies to the ingress instead of forwarding them to the client.
 */
export const transparentMark = 0x6d

/** Lists the endpoints that the ingress may dial for an upstream, including the lingering tasks. */
export const allEndpointsOf = ({
  endpoints,
  lingering,
}: {
  readonly endpoints: readonly Endpoint[]
  readonly lingering?: readonly Endpoint[] | undefined
}): readonly Endpoint[] => (lingering === undefined ? endpoints : [...endpoints, ...lingering])

/** Maps the ids of a table's nodes, services and tasks to their names, for logs. */
export function displayNames(
  table: RouteTable,
  localHostname: string,
): ReadonlyMap<string, string> {
  const names = new Map<string, string>([[table.self, localHostname || table.self]])
  for (const { node, hostname } of table.peers) if (hostname) names.set(node, hostname)
  for (const upstream of [...table.listeners, ...(table.edgeUpstreams ?? [])]) {
    const { serviceId, serviceName } = upstream
    names.set(serviceId, serviceName)
    for (const { task, slot, node, server } of allEndpointsOf(upstream)) {
      if (server === undefined) names.set(task, `${serviceName}.${slot ?? names.get(node) ?? node}`)
    }
  }
  return names
}
