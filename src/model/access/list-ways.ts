// Lists every way to each service and routed container.
import { formatHostPort } from '#mesh/base/host-port.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { memoize } from '../catalog-object.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { maxAccessItems, type ContainerAccess } from '../edge/container-record.ts'
import type { RouteCoverage } from './route-coverage.ts'
import { jsonEqual } from '../json-equal.ts'
import { ignoreBypassLabel, readLabel } from '../labels/service-labels.ts'
import { besideSwarmSuffix } from '../network.ts'
import { namespaceLabel } from '../docker.ts'
import { listenAddressesOf, type PortView, type ServiceView } from '../service.ts'
import type { AccessNetwork, AccessState } from './access-state.ts'
import { callerLookupOf } from './neighbours.ts'
import { RouteWays } from './route-ways.ts'
import { allPorts, type AccessClients, type AccessDestination, type AccessWay } from './way.ts'

/** A service or a container, with the ways to it that bypass the edge. */
interface Workload {
  /** The id by which upstreams name it. */
  readonly id: string
  readonly destination: AccessDestination
  readonly ports: readonly AccessWay[]
  /** The ids or names of its networks. */
  readonly networks: readonly string[]
  /** The node of a container. */
  readonly node?: string
}

/** Whether the ways to a destination are wanted. */
export type DestinationFilter = (destination: AccessDestination) => boolean

/**
 * Lists the routes, then the published and host-mode ports, and then the networks. A way counts
 * whether or not a task runs behind it now.
 *
 * @param isWanted - Selects the destinations, which saves the work for the other destinations.
 */
export function listWays(
  state: AccessState,
  isWanted: DestinationFilter = () => true,
): AccessWay[] {
  const workloads = [...state.services.map(serviceWorkloadOf), ...routedContainersOf(state)]
  const wanted = workloads.filter(({ destination }) => isWanted(destination))
  return [
    ...(state.edge === null ? [] : edgeWays(state.edge, wanted, isWanted)),
    ...wanted.flatMap(({ ports }) => ports),
    ...networkWays(state, workloads, isWanted),
  ]
}

const serviceWorkloadOf = memoize((service: ServiceView): Workload => {
  const { id, name, labels, mesh, template } = service
  const openWays = readLabel(labels, ignoreBypassLabel) ?? []
  const destination = {
    kind: 'service',
    name,
    stack: labels[namespaceLabel] ?? '',
    openWays,
  } as const

  const fixed = new Set(service.body.Spec.EndpointSpec?.Ports?.map((it) => it.PublishedPort))
  const ports = service.ports.flatMap((port) => {
    const addresses = listenAddressesOf(mesh, port)
    const ways = (addresses.length > 0 ? addresses : ['']).map((host) =>
      portWay(destination, port, host),
    )
    // A label cannot name a number that the cluster chooses.
    return fixed.has(port.publishedPort)
      ? ways
      : ways.map((way) => ({ ...way, name: String(port.targetPort) }))
  })
  return { id, destination, ports, networks: template.networks.map(({ Target }) => Target) }
})

function routedContainersOf({ edge, recordOf }: AccessState): Workload[] {
  if (!edge?.services.some(({ container }) => container)) return []
  const routed = new Set([
    ...edge.upstreams.flatMap(({ members }) => members.map((it) => it.serviceId)),
    ...edge.routers.map(({ service }) => service.id),
  ])
  return edge.services.flatMap(({ id, name, container, isOnHostNetwork }) => {
    if (container === undefined || !routed.has(id)) return []
    const { compose, access } = recordOf?.(container) ?? {}
    const { published = [], networks = [], openWays = [] } = access ?? {}
    const destination = {
      kind: 'container',
      name,
      stack: compose?.project ?? '',
      openWays,
    } as const
    const ports = published.map((it) =>
      portWay(destination, { ...it, publishMode: 'host' }, it.address),
    )
    return {
      id,
      destination,
      ports: [...ports, ...unlistedPortsOf(destination, published)],
      networks: isOnHostNetwork ? ['host'] : networks,
      node: container.node,
    }
  })
}

/** Returns a way to all ports if a container may publish more TCP ports than its record holds. TCP comes first there. */
function unlistedPortsOf(
  destination: AccessDestination,
  published: ContainerAccess['published'],
): AccessWay[] {
  if (published[maxAccessItems - 1]?.protocol !== 'tcp') return []
  const way = {
    kind: 'host-port',
    name: 'more-ports',
    address: 'further host ports',
    port: allPorts,
  } as const
  return [{ ...way, destination, clients: { kind: 'anyone' }, guards: [] }]
}

/** Builds the way of a port that listens on `host`. An empty `host` stands for all addresses. */
function portWay(destination: AccessDestination, port: PortView, host: string): AccessWay {
  const { protocol, targetPort, publishedPort, publishMode } = port
  const listener = host ? formatHostPort({ host, port: publishedPort }) : String(publishedPort)
  const noun = publishMode === 'host' ? 'host port' : 'port'
  const suffix = protocol === 'tcp' ? '' : `/${protocol}`
  return {
    destination,
    port: `${targetPort}/${protocol}`,
    kind: publishMode === 'host' ? 'host-port' : 'published-port',
    name: String(publishedPort || targetPort),
    address: listener === '0' ? `a free ${noun}` : `${noun} ${listener}${suffix}`,
    clients: { kind: host && isLoopbackIp(host) ? 'node' : 'anyone' },
    guards: [],
  }
}

const serverDestination = (name: string): AccessDestination => ({
  kind: 'server',
  name,
  stack: '',
  openWays: [],
})

/** Caches the ways of the routers that have their hosts to themselves, with the destinations of those ways. */
const lastWays = new WeakMap<RouteCoverage, { ends: readonly WayEnd[]; ways: AccessWay[] }>()

interface WayEnd {
  readonly destination: AccessDestination
  readonly port: number
}

/** Ways are grouped by the identity of their destination, except for a server. */
const isSameEnd = ({ destination, port }: WayEnd, other: WayEnd | undefined): boolean =>
  port === other?.port &&
  (destination.kind === 'server'
    ? jsonEqual(destination, other.destination)
    : destination === other.destination)

function edgeWays(
  edge: CompiledEdge,
  wanted: readonly Workload[],
  isWanted: DestinationFilter,
): AccessWay[] {
  const destinations = new Map(wanted.map(({ id, destination }) => [id, destination]))
  let routeWays: RouteWays | undefined

  return edge.routers.flatMap((linked) => {
    if (linked.target.kind !== 'forward') return []
    const { members, servers = [] } = linked.target.upstream
    const ends = [
      ...members.flatMap(({ serviceId, port, isIdle }) => {
        const destination = destinations.get(serviceId)
        return destination === undefined || isIdle ? [] : { destination, port }
      }),
      ...servers.map(({ host, port }) => ({ destination: serverDestination(host), port })),
    ].filter(({ destination }) => isWanted(destination))
    if (ends.length === 0) return []

    routeWays ??= new RouteWays(edge)
    const coverage = routeWays.independentCoverageOf(linked)
    const last = coverage && lastWays.get(coverage)
    const isSame =
      last?.ends.length === ends.length && ends.every((end, at) => isSameEnd(end, last.ends[at]))
    if (isSame) return last.ways

    const transport = linked.router.protocol === 'udp' ? 'udp' : 'tcp'
    const ways = routeWays.of(linked).flatMap((way) =>
      ends.map(({ destination, port }) => ({
        ...way,
        destination,
        port: `${port}/${transport}`,
      })),
    )
    if (coverage !== null) lastWays.set(coverage, { ends, ways })
    return ways
  })
}

function networkWays(
  { networks, services }: AccessState,
  workloads: readonly Workload[],
  isWanted: DestinationFilter,
): AccessWay[] {
  const known = new Map(
    networks.flatMap((it) => [it.Id, it.Name, it.Name + besideSwarmSuffix].map((key) => [key, it])),
  )

  // A network that the cluster does not know belongs to one engine, where any container can join it.
  const groups = new Map<string, { network: AccessNetwork; members: AccessDestination[] }>()
  for (const { destination, networks: references, node = '' } of workloads) {
    for (const Name of references) {
      const network = known.get(Name) ?? {
        Id: `${node}/${Name}`,
        Name,
        Driver: '',
        Attachable: true,
      }
      if (network.Name === 'none') continue
      groups.getOrInsert(network.Id, { network, members: [] }).members.push(destination)
    }
  }

  const callersOf = callerLookupOf(services)
  return [...groups.values()].flatMap(({ network, members }) => {
    if (!members.some(isWanted)) return []
    const { Name: name } = network
    const clients = clientsOfNetwork(network, members)
    const way = { kind: 'network', name, address: `network ${name}`, port: allPorts } as const
    return members.filter(isWanted).map((destination) => {
      const hasRules = network.Driver === 'overlay' && destination.kind === 'service'
      const allowed = hasRules ? callersOf(destination.name, network.Isolation) : undefined
      return {
        ...way,
        destination,
        clients: allowed ? { ...clients, allowed } : clients,
        guards: [],
      }
    })
  })
}

function clientsOfNetwork(
  { Name, Driver, Attachable, Isolation }: AccessNetwork,
  members: readonly AccessDestination[],
): AccessClients {
  if (Name === 'host' || Driver === 'macvlan' || Driver === 'ipvlan') return { kind: 'anyone' }
  const owners = new Set(members.map(({ stack, name }) => stack || name))
  const isAttachable = Attachable || Driver !== 'overlay'
  const canIsolate = Driver === 'overlay' && Isolation === undefined
  return {
    kind: 'network',
    members,
    isAttachable,
    canIsolate,
    isPrivate: owners.size === 1 && !isAttachable,
  }
}
