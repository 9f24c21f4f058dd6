// Service discovery: the names of overlay networks, as Swarm's embedded DNS server resolves them.
import type { NodeId } from '#mesh/base/ids.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { ipv4ToNumber, isInCidr } from '#mesh/base/ipv4.ts'
import {
  hasNames,
  preferNodes,
  preferReachable,
  type NetworkEndpoint,
  type NetworkTable,
  type OverlayNetwork,
} from '#wire/tables/network-table.ts'

/** The result of a lookup. */
export type Resolution =
  /** The data of the records of the requested type. It is empty if the name has only other types. */
  | {
      readonly kind: 'records'
      readonly type: 'A' | 'PTR'
      readonly data: readonly string[]
      readonly ttlSeconds: number
    }
  | { readonly kind: 'nxdomain' }
  /** The client's own name servers are unknown, or cannot be reached from the host. It must query them itself. */
  | { readonly kind: 'refused' }
  | {
      readonly kind: 'forward'
      /** The name servers to forward to. Empty for the host's servers. */
      readonly servers: readonly string[]
      /**
       * The name has the form of a service's, or is an address of the network. Few name servers know
       * such names, so the client should get NXDOMAIN soon even if no server responds.
       */
      readonly isLocalName: boolean
      /** The name has an address, so the client gets an empty response in place of that NXDOMAIN. */
      readonly hasAddress?: true
      /** Set if the query leaves from the client's own network, and not from the host's. */
      readonly relay?: RelayPlan
    }

/** How the daemon sends a query from a client's network, and what happens while it cannot. */
export interface RelayPlan {
  /** A process of the client. Undefined in the client's first moment. */
  readonly pid: number | undefined
  /** The servers that the host then queries instead. With none, the query is refused. */
  readonly fallback: readonly string[] | 'wait'
}

/** A container of this node that sends queries. */
export interface DnsClient {
  /**
   * The client's networks, in the order of Swarm's search: internal networks last, and otherwise by
   * name.
   */
  readonly networks: readonly NetworkNames[]
  /**
   * The client's entry in the network table. Absent for a stand-alone container that has not been
   * reported yet.
   */
  readonly endpoint?: NetworkEndpoint
}

/** The name at which containers reach the edge. */
const edgeDnsName = 'edge.mesh.internal'
/**
 * The TTL of records that name a task. Swarm's TTL is 600 s, for which a client that caches keeps
 * dialling a task that is gone.
 */
const taskTtlSeconds = 5
const vipTtlSeconds = 30
const reverseName = /^(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.in-addr\.arpa$/

/** The names that one node serves. It is immutable: a new table needs a new zone. */
export class DnsZone {
  readonly #networks: readonly NetworkNames[]
  readonly #engineServers: readonly string[]
  /** The containers of this node, by their address on any of their networks. */
  readonly #clients = new Map<string, DnsClient>()
  readonly #edgeAddress: string | undefined
  readonly #remoteEdge: readonly string[] | undefined

  /**
   * Builds the zone from a network table.
   *
   * @param earlier - The zone of the same node's last table. Its unchanged networks are reused.
   * @param publishAddr - The address on which the node's entry points listen.
   */
  constructor(
    { self, networks, nameServers = [], edgeAddresses, edgeNames = [] }: NetworkTable,
    earlier: DnsZone | null = null,
    publishAddr = '::',
  ) {
    const isOneAddress = ipv4ToNumber(publishAddr) && !isLoopbackIp(publishAddr)
    this.#edgeAddress = isOneAddress ? publishAddr : undefined
    this.#remoteEdge = edgeAddresses
    this.#engineServers = nameServers
    const known = new Map(earlier && earlier.#networks.map((names) => [names.network, names]))
    this.#networks = networks
      .toSorted((left, right) => Number(left.isInternal) - Number(right.isInternal))
      .map((network) => {
        const ofEdge = edgeNames.find((it) => it.network === network.name)?.names ?? []
        const retained = known.get(network)
        return retained?.edgeNames.join() === ofEdge.join()
          ? retained
          : new NetworkNames(network, self, ofEdge)
      })
    const networksById = new Map<string, NetworkNames[]>()
    for (const names of this.#networks) {
      for (const endpoint of names.network.endpoints) {
        if (endpoint.node !== self || endpoint.state === 'down') continue
        const joined = networksById.getOrInsert(endpoint.id, [])
        joined.push(names)
        this.#clients.set(endpoint.address, { networks: joined, endpoint })
      }
    }
  }

  /**
   * Identifies a client by the source address of its query, because a container on two networks may
   * query either gateway from either address. Returns null if it is no container of this node.
   */
  clientAt(address: string): DnsClient | null {
    const known = this.#clients.get(address)
    if (known !== undefined) return known
    // A stand-alone container sends its first query before the daemon learns that it has started.
    const names = this.#networks.find((each) => each.contains(address))
    return names?.isAvailable(address) === true ? { networks: [names] } : null
  }

  /**
   * Looks up a name on the client's networks. The client's own stack comes first, and then the first
   * network that has the name.
   *
   * @param name - In any letter case, without a trailing dot.
   * @param type - The mnemonic of the query type, such as `AAAA`.
   */
  resolve(client: DnsClient, name: string, type: string): Resolution {
    const key = name.toLowerCase()
    const reversed = reverseName.exec(key)
    if (reversed !== null) {
      return this.#resolveAddress(client, reversed.slice(1).reverse().join('.'), type)
    }
    if (key === edgeDnsName) return this.#resolveEdge(client, type)

    const { entries, isQualified } = findEntries(client, key)
    const found = entries.find(({ addresses }) => addresses.size > 0)
    const isAddressType = type === 'A' || type === 'AAAA'
    // Docker's resolver keeps only these types for itself, so an alias hides no SOA, NS or CAA record.
    if (found !== undefined && (isAddressType || type === 'MX')) {
      // musl and nginx fail the whole lookup if the query for AAAA gets an error.
      const data = type === 'A' ? [...found.addresses] : []
      return { kind: 'records', type: 'A', data, ttlSeconds: found.ttlSeconds }
    }
    // Start-up scripts wait for a service until its name resolves.
    if (entries.length > 0 && isAddressType) return { kind: 'nxdomain' }

    const isLocalName = isQualified || /^(?:tasks\.)?[^.]+$/.test(key)
    const other = this.forward(client, isLocalName)
    if (found === undefined) return other
    // NXDOMAIN would deny the records of every type (RFC 2308 §5).
    if (other.kind === 'nxdomain') return { kind: 'records', type: 'A', data: [], ttlSeconds: 0 }
    return other.kind === 'forward' ? { ...other, hasAddress: true } : other
  }

  /**
   * Resolves `edgeDnsName` to the edge of the client's own node, or else to the nodes that serve
   * the edge. The client's first network is not internal, unless all are.
   */
  #resolveEdge({ networks: [first] }: DnsClient, type: string): Resolution {
    const address = this.#edgeAddress ?? first?.network.gateway
    const addresses = this.#remoteEdge ?? (address === undefined ? [] : [address])
    const data = type === 'A' || type === 'ANY' ? addresses : []
    const ttlSeconds = this.#remoteEdge === undefined ? vipTtlSeconds : taskTtlSeconds
    return { kind: 'records', type: 'A', data, ttlSeconds }
  }

  #resolveAddress(client: DnsClient, address: string, type: string): Resolution {
    const names = client.networks.find((each) => each.contains(address))
    const name = names?.nameOf(address)
    if (name === undefined || type !== 'PTR') return this.forward(client, names !== undefined)
    return { kind: 'records', type: 'PTR', data: [name], ttlSeconds: taskTtlSeconds }
  }

  /** Chooses the servers for a query that the zone does not serve. */
  forward({ networks, endpoint }: DnsClient, isLocalName: boolean): Resolution {
    const own = endpoint?.dnsServers ?? []
    const chosen = (own.length > 0 ? own : this.#engineServers).filter(
      (server) => !this.isGateway(server),
    )
    // The host has another loopback interface than the container, and is on no overlay network.
    const servers = chosen.filter(
      (server) => !isLoopbackIp(server) && !this.#networks.some((each) => each.contains(server)),
    )
    const isOutOfReach = servers.length === 0 && chosen.length > 0

    // Queries would be a way out of an internal network (CVE-2024-29018). A client that routes
    // itself may have a router there, and sends them only from its own network.
    const routesItself = endpoint?.hasNetAdmin === true && own.length > 0 && chosen.length > 0
    const isIsolated =
      networks.every(({ network }) => network.isInternal) && endpoint?.hasOtherNetworks !== true
    if (isIsolated && !isOutOfReach && !routesItself) return { kind: 'nxdomain' }

    // An unreported container may have servers of its own, and a kill switch.
    if (endpoint === undefined) return { kind: 'refused' }

    const pid = endpoint.resolverPid
    if (routesItself || (pid !== undefined && chosen.length > 0)) {
      // A refused client asks the next server of its resolv.conf, which is in its own network.
      const hasNextServer = isOutOfReach || endpoint.serviceId === undefined
      const ofTask = routesItself ? 'wait' : servers
      const relay: RelayPlan = { pid, fallback: hasNextServer ? [] : ofTask }
      return { kind: 'forward', servers: chosen, isLocalName, relay }
    }
    return isOutOfReach ? { kind: 'refused' } : { kind: 'forward', servers, isLocalName }
  }

  /** Whether this node's DNS server has the address. A query that is forwarded there would loop. */
  isGateway(address: string): boolean {
    return this.#networks.some(({ network }) => network.gateway === address)
  }
}

/**
 * Lists what a name stands for on each network of a client. A name of the client's own stack hides
 * those of others, also while it has no address: a password must not go to another stack's `db`.
 */
function findEntries(
  { networks, endpoint }: DnsClient,
  name: string,
): { entries: NameEntry[]; isQualified: boolean } {
  const { serviceId, stack } = endpoint ?? {}
  const search = (scopes: readonly NetworkNames[]) => {
    const plain = scopes.flatMap((names) => names.lookUp(name, serviceId) ?? [])
    const qualified = scopes.flatMap((names) => names.lookUpQualified(name, serviceId) ?? [])
    return { entries: [...plain, ...qualified], isQualified: qualified.length > 0 }
  }

  const all = search(networks)
  if (stack === undefined || all.entries.length === 0) return all
  // The edge stands in for a stopped Traefik, also within that Traefik's stack.
  if (all.entries.some(({ isEdge }) => isEdge)) return all
  const own = search(networks.map((names) => names.ofStack(stack)))
  return own.entries.length > 0 ? own : all
}

/** The addresses of one name. A service without listed tasks has none. */
interface NameEntry {
  readonly addresses: Set<string>
  ttlSeconds: number
  /** The name belongs to an alias of the edge. */
  isEdge?: true
  /** The services in mode `dnsrr` that have this name. */
  readonly dnsrrServices: Set<string>
}

/** The names of one network. They are indexed on first use, because tables change often. */
class NetworkNames {
  readonly network: OverlayNetwork
  /** The names of the edge's alias on this network. */
  readonly edgeNames: readonly string[]
  readonly #self: NodeId
  readonly #suffix: string
  readonly #byStack = new Map<string, NetworkNames>()
  #byName: ReadonlyMap<string, NameEntry> | null = null
  #byAddress: ReadonlyMap<string, NetworkEndpoint> | null = null

  constructor(network: OverlayNetwork, self: NodeId, edgeNames: readonly string[]) {
    this.edgeNames = edgeNames
    this.network = network
    this.#self = self
    this.#suffix = `.${network.name.toLowerCase()}`
  }

  /** Returns the names of one stack's services and tasks. */
  ofStack(stack: string): NetworkNames {
    return this.#byStack.getOrInsertComputed(stack, () => {
      const services = this.network.services.filter((it) => it.stack === stack)
      const endpoints = this.network.endpoints.filter((it) => it.stack === stack)
      const aliases = this.network.reserved?.find((it) => it.stack === stack)?.names ?? []
      // A reserved name is like that of a service without tasks.
      if (aliases.length > 0) services.push({ id: '', name: '', aliases })
      return new NetworkNames({ ...this.network, services, endpoints }, this.#self, [])
    })
  }

  contains(address: string): boolean {
    return isInCidr(address, this.network.subnet)
  }

  /** Whether a stand-alone container of this node could have this address of the subnet. */
  isAvailable(address: string): boolean {
    const { isAttachable, gateway, services, ranges } = this.network
    if (!isAttachable || address === gateway) return false
    if (services.some(({ vip }) => vip === address)) return false
    if (ranges.some(({ node, range }) => node !== this.#self && isInCidr(address, range))) {
      return false
    }
    return (this.#endpointAt(address)?.state ?? 'down') === 'down'
  }

  /**
   * Returns the addresses of a name on this network, or undefined if the name is unknown.
   *
   * @param name - In lower case.
   * @param ownService - The client's service. In mode `dnsrr`, its own name gives it all its peers.
   */
  lookUp(name: string, ownService: string | undefined): NameEntry | undefined {
    this.#byName ??= indexNames(this.network, this.edgeNames)
    const entry = this.#byName.get(name)
    const isPeer = ownService !== undefined && entry?.dnsrrServices.has(ownService) === true
    return isPeer ? this.#byName.get(`tasks.${name}`) : entry
  }

  /** Looks up a name of the form `NAME.NETWORK`. */
  lookUpQualified(name: string, ownService: string | undefined): NameEntry | undefined {
    if (!name.endsWith(this.#suffix)) return undefined
    return this.lookUp(name.slice(0, -this.#suffix.length), ownService)
  }

  /** Returns `CONTAINER.NETWORK` for the address of a listed endpoint. */
  nameOf(address: string): string | undefined {
    const endpoint = this.#endpointAt(address)
    const name = endpoint && isListed(endpoint, this.network) ? endpoint.names[0] : undefined
    return name === undefined ? undefined : `${name}.${this.network.name}`
  }

  #endpointAt(address: string): NetworkEndpoint | undefined {
    this.#byAddress ??= new Map(this.network.endpoints.map((each) => [each.address, each]))
    return this.#byAddress.get(address)
  }
}

/**
 * Whether an endpoint is up by Swarm's rule: the container runs and, if it has a health check, is
 * healthy.
 */
const isUp = ({ state, awaits }: NetworkEndpoint): boolean =>
  state === 'ready' || awaits === 'ports'

/**
 * Whether an endpoint appears in DNS. Discovery does not wait for ports, because clustered programs
 * find their peers before they listen.
 */
const isListed = (endpoint: NetworkEndpoint, { services }: OverlayNetwork): boolean =>
  isUp(endpoint) ||
  (endpoint.awaits === 'health' &&
    services.find(({ id }) => id === endpoint.serviceId)?.listsUnhealthyTasks === true)

const addressesOf = (endpoints: readonly NetworkEndpoint[]): string[] =>
  endpoints.map(({ address }) => address)

function indexNames(network: OverlayNetwork, edgeNames: readonly string[]): Map<string, NameEntry> {
  const entries = new Map<string, NameEntry>()
  const add = (name: string, addresses: readonly string[], ttlSeconds: number): NameEntry => {
    const entry = entries.getOrInsertComputed(name.toLowerCase(), () => ({
      addresses: new Set(),
      ttlSeconds: vipTtlSeconds,
      dnsrrServices: new Set(),
    }))
    for (const address of addresses) entry.addresses.add(address)
    // All records of one name have the same TTL (RFC 2181 §5.2).
    entry.ttlSeconds = Math.min(entry.ttlSeconds, ttlSeconds)
    return entry
  }

  const listed = network.endpoints.filter((endpoint) => isListed(endpoint, network))
  for (const { names, address } of listed) {
    for (const name of names) add(name, [address], taskTtlSeconds)
  }

  const byService = Map.groupBy(listed, ({ serviceId }) => serviceId)
  const services = network.services.filter(hasNames)
  for (const { id, name, aliases, vip, siteNodes, sleepsAfterMs, restart } of services) {
    const isAwaited = sleepsAfterMs !== undefined || restart !== undefined
    const tasks = byService.get(id) ?? []
    const up = tasks.filter(isUp)
    // Clients balance over the records of `dnsrr`, so they get the tasks that a virtual IP would use.
    const reachable = preferReachable(up)
    const ready = reachable.filter(({ state }) => state === 'ready')
    const balanced = addressesOf(preferNodes(ready.length > 0 ? ready : reachable, siteNodes))
    for (const each of [name, ...aliases]) {
      add(`tasks.${each}`, addressesOf(tasks), taskTtlSeconds)
      if (vip === undefined) add(each, balanced, taskTtlSeconds).dnsrrServices.add(id)
      else add(each, up.length > 0 || isAwaited ? [vip] : [], vipTtlSeconds)
    }
  }

  // The edge keeps its names, so that a new service cannot take the requests of a tunnel.
  for (const name of edgeNames.flatMap((each) => [each, `tasks.${each}`])) {
    entries.delete(name.toLowerCase())
    add(name, [network.gateway], taskTtlSeconds).isEdge = true
  }
  return entries
}
