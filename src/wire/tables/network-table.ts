import type { NodeId } from '#mesh/base/ids.ts'
import type { StartCondition } from '#model/observed.ts'
import type { CallPolicy } from '#model/calls/call-grant.ts'
import type { OverlayIdentity } from '#model/network.ts'

/**
 * The overlay networks of one node. It is derived from the cluster state and is immutable.
 *
 * The daemon builds bridges and nftables rules from it, and the ingress process forwards packets
 * and serves DNS from it. It travels as JSON, so all field names in this file are wire names.
 */
export interface NetworkTable {
  /** Increases with every table that this daemon derives. */
  readonly version: number
  /** The index of the catalog that its networks, services and tasks come from. */
  readonly catalogIndex?: number
  readonly self: NodeId
  /**
   * The daemon's signature, present only in the copy that the ingress holds. It shows the next
   * daemon that the table is genuine.
   */
  readonly signature?: string
  /** The engine's `dns`: the servers for endpoints without their own. Default: those of the host. */
  readonly nameServers?: readonly string[]
  /**
   * The IPv4 addresses of the edge's nodes. Present only while the edge runs on other nodes than
   * this one.
   */
  readonly edgeAddresses?: readonly string[]
  /** The names of the edge's aliases, each with the name of its overlay network. */
  readonly edgeNames?: readonly { readonly network: string; readonly names: readonly string[] }[]
  /** Present while the edge stands in front of a Swarm's Traefik. Only the daemon reads it. */
  readonly fallbackPorts?: FallbackPorts
  /**
   * The virtual IPs whose SYNs the ingress keeps, present only in its copy. An address leaves the list
   * once the kernel's rules for it have changed, and the ingress then sends its SYNs on.
   */
  readonly waitingVips?: readonly string[]
  /** The IP addresses of the other nodes. Only the daemon reads it. */
  readonly peerAddresses?: readonly string[]
  /**
   * The networks that this node needs, sorted by name: the networks of its tasks, and all
   * attachable networks.
   */
  readonly networks: readonly OverlayNetwork[]
}

/** The TCP ports of a Swarm's Traefik, which only nodes may reach. */
export interface FallbackPorts {
  readonly ports: readonly number[]
  /** Traefik runs on this node. */
  readonly isLocal: boolean
  /** The IP addresses of the nodes that run Traefik. */
  readonly servers: readonly string[]
  /** The IP addresses of the nodes that may connect. */
  readonly clients: readonly string[]
}

/** One overlay network with all its members, on any node. */
export interface OverlayNetwork extends OverlayIdentity {
  readonly isAttachable: boolean
  /**
   * Each node's block of addresses for stand-alone containers. Every address in a node's range
   * belongs to that node, even before it is in `endpoints`.
   */
  readonly ranges: readonly NodeRange[]
  readonly endpoints: readonly NetworkEndpoint[]
  readonly services: readonly NetworkService[]
  /**
   * What each restricted service accepts, by service id. It includes a service of which only tasks are
   * left on the network. Absent if no service is guarded.
   */
  readonly guards?: Readonly<Record<string, CallPolicy>>
  /** The short names that stacks keep for services which they have not yet, or no longer. */
  readonly reserved?: readonly StackNames[]
}

/** Names that lead a stack's tasks to no other stack. */
export interface StackNames {
  readonly stack: string
  readonly names: readonly string[]
}

/** The block from which a node's engine gives addresses to stand-alone containers. */
export interface NodeRange {
  readonly node: NodeId
  /** The block of addresses, as CIDR. */
  readonly range: string
}

/**
 * The state of a task or container on an overlay network. Packets are forwarded to and from an
 * endpoint in every state but `down`. Only a `ready` one is behind a virtual IP. DNS also has those
 * that `awaits` selects.
 *
 * - `starting`: the task is assigned, but does not run yet, is not healthy or does not listen.
 * - `draining`: the task is about to stop. Its open connections continue.
 * - `silent`: its node does not respond, or has not confirmed the task since. TCP connections continue.
 * - `down`: the task has terminated, or its node is lost. Its connections are to be dropped.
 */
export type EndpointState = 'starting' | 'ready' | 'draining' | 'silent' | 'down'

/** A task or a stand-alone container on one network. */
export interface NetworkEndpoint {
  /** The task id, or the container id of a stand-alone container. The same on all its networks. */
  readonly id: string
  readonly node: NodeId
  /** Its IPv4 address on the network, without a prefix length. */
  readonly address: string
  readonly state: EndpointState
  /** This node has no working tunnel to its node, although other nodes may. Only for a task. */
  readonly isUnreachable?: boolean
  /** Only in the state `starting`, once its container runs: why it is not ready yet. */
  readonly awaits?: StartCondition
  /** The id of the task's service. Absent for a stand-alone container. */
  readonly serviceId?: string
  /** The stack of the task's service, if it has one. A Compose project is no stack. */
  readonly stack?: string
  /** Its DNS names. The first is the container's name, which PTR queries return. */
  readonly names: readonly string[]
  /** Local endpoints only: the servers for other names (`--dns`). Default: `nameServers`. */
  readonly dnsServers?: readonly string[]
  /** Local endpoints only: it is also on a node-local network, which may be a way out. */
  readonly hasOtherNetworks?: boolean
  /** Local endpoints only: a process in whose network namespace `dnsServers` are to be queried. */
  readonly resolverPid?: number
  /** Local tasks with `dnsServers` only: it may have routes and a firewall of its own, as for a VPN. */
  readonly hasNetAdmin?: boolean
}

/** A service that is attached to a network. */
export interface NetworkService {
  readonly id: string
  readonly name: string
  readonly stack?: string
  readonly aliases: readonly string[]
  /** The service was removed, and some of its tasks still run. It has no names in DNS. */
  readonly isRemoved?: boolean
  /** The virtual IP, without a prefix length. Absent in endpoint mode `dnsrr`. */
  readonly vip?: string
  /** `mesh.http`: the TCP ports of the virtual IP that lead to the ingress. Absent if there is none. */
  readonly httpPorts?: readonly number[]
  /** `mesh.discovery=started`: its tasks are in DNS before their first health check passes. */
  readonly listsUnhealthyTasks?: boolean
  /** `mesh.prefer=local`: the virtual IP leads to this node's ready tasks, if it has any. */
  readonly prefersLocal?: boolean
  /** `mesh.prefer=node.labels.NAME`: the nodes of this node's site. Empty if it has none. */
  readonly siteNodes?: readonly NodeId[]
  /** The virtual IP leads this share of its connections, from 0 to 100, to these tasks. */
  readonly canary?: { readonly percent: number; readonly tasks: readonly string[] }
  /** The virtual IP leads no new connection to this task, which is about to move. */
  readonly withdrawnTask?: string
  /**
   * The idle time after which the service sleeps (`mesh.sleep`). Its name then resolves without
   * tasks, and a connection to the virtual IP wakes it.
   */
  readonly sleepsAfterMs?: number
  /**
   * Present while the service restarts: it has run before, and its next task is expected. Its name then
   * resolves without tasks. `generation` is that of `UpstreamReadiness`.
   */
  readonly restart?: { readonly generation: number }
}

/** Whether a service's name and aliases are in DNS. */
export const hasNames = ({ isRemoved }: NetworkService): boolean => isRemoved !== true

/** Returns the endpoints that match, or all if none does. */
const preferring = (
  endpoints: readonly NetworkEndpoint[],
  matches: (endpoint: NetworkEndpoint) => boolean,
): readonly NetworkEndpoint[] => (endpoints.some(matches) ? endpoints.filter(matches) : endpoints)

/** Leaves out the tasks that this node cannot reach, while others remain. */
export const preferReachable = (tasks: readonly NetworkEndpoint[]): readonly NetworkEndpoint[] =>
  preferring(tasks, ({ isUnreachable }) => isUnreachable !== true)

/** Leaves out the tasks on other nodes than these, while others remain. */
export const preferNodes = (
  tasks: readonly NetworkEndpoint[],
  nodes: readonly NodeId[] = [],
): readonly NetworkEndpoint[] => preferring(tasks, ({ node }) => nodes.includes(node))

/** Counts the containers of the table's own node that are on an overlay network. */
export function countLocalContainers(table: NetworkTable | null): number {
  const endpoints = table?.networks.flatMap((network) => network.endpoints) ?? []
  const local = endpoints.filter(({ node, state }) => node === table?.self && state !== 'down')
  return new Set(local.map(({ id }) => id)).size
}
