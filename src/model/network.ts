// The `network` kind: an overlay network, and the names of its devices on a node.
import { isId } from '#mesh/base/ids.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { getBody, memoize, nameClaim, typedBody } from './catalog-object.ts'
import type { Network, NetworkAddress, Task, TaskSpec } from './docker.ts'

/** What every node that has an overlay network knows of it. */
export interface OverlayIdentity {
  readonly id: string
  readonly name: string
  /** The network's subnet, as an IPv4 CIDR. */
  readonly subnet: string
  readonly gateway: string
  readonly isInternal: boolean
}

/** A network of the catalog, with defaults filled in. */
export interface NetworkView extends OverlayIdentity {
  readonly isAttachable: boolean
  /** Swarm's routing mesh network. It exists for API clients, and no node creates it. */
  readonly isIngress: boolean
  readonly body: Network
}

/** Returns the cached view of a network. */
export const networkView: (object: StoredObject) => NetworkView = memoize((object) => {
  const body = typedBody('network', object)
  return {
    id: object.id,
    name: body.Spec.Name,
    subnet: body.Subnet,
    gateway: body.Gateway,
    isInternal: body.Spec.Internal === true,
    isAttachable: body.Spec.Attachable === true,
    isIngress: body.Spec.Ingress === true,
    body,
  }
})

/** Whether a swarm-scoped network has another driver than overlay, and so no addresses to allocate. */
export const isNodeLocal = ({ Spec }: Network): boolean => Spec.Driver !== undefined

/** Lists the overlay networks in order of creation. */
export const networksOf = (catalog: CatalogReader): NetworkView[] =>
  catalog
    .list('network')
    .map(networkView)
    .filter(({ body }) => !isNodeLocal(body))

/** Returns the swarm-scoped node-local networks that a task spec names. */
export function scopedNetworksOf(
  catalog: CatalogReader,
  spec: TaskSpec,
): NonNullable<Task['LocalNetworks']> {
  return (spec.Networks ?? []).flatMap(({ Target }) => {
    const ID = catalog.holder(nameClaim('network', Target))?.id ?? ''
    const network = getBody(catalog, 'network', ID)
    return network?.Spec.Name === Target && isNodeLocal(network) ? { ID, Spec: network.Spec } : []
  })
}

/** The networks that every engine has. A service names them, as it does other node-local networks. */
export const predefinedNetworks: readonly string[] = ['bridge', 'host', 'none']

/** The ids of the overlay networks in a task spec, in its order. */
export const overlayIdsOf = (spec: TaskSpec | undefined): string[] =>
  (spec?.Networks ?? []).map(({ Target }) => Target).filter(isId)

/** The claim that gives an IPv4 address of a network to one task or service. */
export const addressClaim = (networkId: string, address: string): string =>
  `address/${networkId}/${address}`

/** Returns an allocated address without its prefix length. */
export const hostOf = ({ Addr }: NetworkAddress): string => Addr.replace(/\/.*/, '')

/** Returns the address that a task or a service has on a network, without its prefix length. */
export function addressOn(
  addresses: readonly NetworkAddress[] | undefined,
  networkId: string,
): string | undefined {
  const found = addresses?.find(({ NetworkID }) => NetworkID === networkId)
  return found && hostOf(found)
}

/** Pairs each address of a task with its network's gateway, from which alone the host reaches it. */
export const gatewaysOf = (catalog: CatalogReader, task: Task | undefined): [string, string][] =>
  (task?.Addresses ?? []).flatMap((address) => {
    const gateway = getBody(catalog, 'network', address.NetworkID)?.Gateway
    return gateway === undefined ? [] : [[hostOf(address), gateway]]
  })

/** The claims for the addresses of a task, or for the virtual IPs of a service. */
export const addressClaims = (addresses: readonly NetworkAddress[] = []): string[] =>
  addresses.map((each) => addressClaim(each.NetworkID, hostOf(each)))

/** The label, with the network's id as its value, of the engine's bridge network for an overlay. */
export const overlayLabel = 'mesh.network'

/**
 * Ends the name of an overlay's bridge network if the engine was in a Swarm at its creation. The Swarm
 * may need the plain name on that engine at any time, for an overlay of its own.
 */
export const besideSwarmSuffix = '.meshd'

/** Whether a network in the engine's own listing belongs to a Docker Swarm that runs beside meshd. */
export const isSwarmNetwork = ({ Scope }: { readonly Scope?: string }): boolean => Scope === 'swarm'

/** The name of a network's Linux bridge. Interface names have at most 15 characters. */
export const bridgeDevice = (networkId: string): string => `mb-${networkId.slice(0, 12)}`

/** The name of the TAP device that connects a network's bridge to the ingress process. */
export const tapDevice = (networkId: string): string => `mt-${networkId.slice(0, 12)}`

/** The number of the routing table that has the routes of overlay networks. */
export const overlayRoutingTable = 7947

/** The MAC address that the daemon gives every overlay bridge. Frames from peers are sent to it. */
export const bridgeMac = '02:6d:65:73:68:01'

/**
 * The MAC address that ARP returns for a container on another node is this prefix and the last three
 * bytes of its IPv4 address. So a frame names its next hop, even if the packet is for another address.
 */
export const containerMacPrefix = '02:6d:66'

/** The source MAC address of the ingress's frames that stand for no container. No interface may have it. */
export const remoteMac = '02:6d:65:73:68:02'

/**
 * The TCP and UDP port of the DNS server on each gateway address. nftables redirects port 53 to it,
 * so that containers can still publish port 53.
 */
export const dnsPort = 7953
/** The address of the engine's resolver in every container on a user-defined network. */
export const engineResolver = '127.0.0.11'

/**
 * The TCP port that the doctor probes from one container to another: the discard port (RFC 863), on which
 * programs do not listen. The kernel responds with a reset, which proves both directions.
 */
export const overlayProbePort = 9

/** The TCP port of the ingress on a gateway address, to which nftables redirects the ports of `mesh.http`. */
export const internalHttpPort = 7954

/** Whether an option of resolv.conf(5) sets `ndots`. */
export const isNdots = (option: string): boolean => /^ndots\b/.test(option)

/** Returns the `DnsOptions` with which the engine's resolver forwards names without a dot. */
export function forwardingOptions(options: readonly string[]): string[] {
  const retained = options.filter((option) => !isNdots(option))
  // An empty list would inherit the host's options.
  return retained.length > 0 ? retained : ['edns0']
}

/** The option of a bridge that can forbid traffic between its containers. Swarm's overlays ignore it. */
export const iccOption = 'com.docker.network.bridge.enable_icc'
