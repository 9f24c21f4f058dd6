// Decides on the calls between services that the kernel redirects to the ingress (`mesh.http`).
import type { NodeId } from '#mesh/base/ids.ts'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { mayCall } from '#model/calls/call-grant.ts'
import type { Address } from '#platform/io/loop.ts'
import { internalUpstreamKey } from '#wire/tables/route-table.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import type { DialRequest } from './local-dialer.ts'
import type { Listener, RouteIndex } from './route-index.ts'

/** A container's connection to an internal port. */
export interface InternalCall {
  readonly listener: Listener
  /** The virtual IP and port that the caller has dialled. */
  readonly destination: Address
  /** The value of Mesh-Caller: the name of the caller's service. Empty for a stand-alone container. */
  readonly callerName: Uint8Array
  /** Whether the current network table admits the caller. */
  isAllowed(): boolean
}

function indexNetwork({ endpoints, services }: OverlayNetwork) {
  const live = endpoints.filter(({ state }) => state !== 'down')
  return {
    endpointAt: new Map(live.map((it) => [it.address, it])),
    endpointsOn: Map.groupBy(live, ({ node }) => node),
    serviceOfTask: new Map(endpoints.map(({ id, serviceId }) => [id, serviceId])),
    serviceAt: new Map(services.map(({ vip, id }) => [vip, id])),
    serviceNames: new Map(services.map(({ id, name }) => [id, name])),
  }
}

const indexes = new WeakMap<OverlayNetwork, ReturnType<typeof indexNetwork>>()
const indexOf = (network: OverlayNetwork) => indexes.getOrInsertComputed(network, indexNetwork)

/**
 * Identifies both ends of an internal call by their addresses, and applies the callee's guard.
 * Nothing in a request counts, because the caller chooses all of it.
 */
export class InternalCalls {
  /** The worker's current network table. */
  table: NetworkTable | null = null
  readonly #routes: RouteIndex

  constructor(routes: RouteIndex) {
    this.#routes = routes
  }

  /** Returns the call from `source` to a virtual IP, or null if that is no internal port or refuses the caller. */
  admit(source: string, { host, port }: Address): InternalCall | null {
    const network = this.table?.networks.find((it) => indexOf(it).serviceAt.has(host))
    if (network === undefined || !isInCidr(source, network.subnet)) return null

    const { serviceAt, serviceNames, endpointAt } = indexOf(network)
    const serviceId = serviceAt.get(host) ?? ''
    const listener = this.#routes.internalListener(internalUpstreamKey({ serviceId, port }))
    const { id } = network
    const isAllowed = (): boolean => this.#mayCall(id, source, serviceId, port)
    if (listener === undefined || !isAllowed()) return null

    const name = serviceNames.get(endpointAt.get(source)?.serviceId ?? '') ?? ''
    return {
      listener,
      destination: { host, port },
      callerName: new TextEncoder().encode(name),
      isAllowed,
    }
  }

  /** Whether a peer may dial a local task. For an internal port, it needs an allowed caller or a route. */
  admitsPeer(peer: NodeId, dial: Pick<DialRequest, 'task' | 'targetPort'>): boolean {
    const { task, targetPort } = dial
    const internal = this.#routes.internalPortsOf(task)?.find(({ port }) => port === targetPort)
    if (internal === undefined || internal.edgeNodes.includes(peer)) return true

    return (this.table?.networks ?? []).some((network) => {
      const { serviceOfTask, endpointsOn } = indexOf(network)
      const serviceId = serviceOfTask.get(task)
      if (serviceId === undefined) return false
      const guard = network.guards?.[serviceId]
      // A stand-alone container can call before it is in the table.
      if (network.isAttachable && mayCall(guard, {}, targetPort)) return true
      return endpointsOn.get(peer)?.some((caller) => mayCall(guard, caller, targetPort)) ?? false
    })
  }

  #mayCall(networkId: string, source: string, serviceId: string, port: number): boolean {
    const network = this.table?.networks.find(({ id }) => id === networkId)
    if (network === undefined) return false
    const caller = indexOf(network).endpointAt.get(source)
    if (caller !== undefined && caller.node !== this.table?.self) return false
    return mayCall(network.guards?.[serviceId], caller ?? {}, port)
  }
}
