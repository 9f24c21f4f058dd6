// The edge's part of a route table: its listeners, and the tasks behind its upstreams.
import { formatHostPort, type HostPort } from '#mesh/base/host-port.ts'
import { canonicalIp, isLoopbackIp } from '#mesh/base/ip-address.ts'
import { ipv4ToNumber } from '#mesh/base/ipv4.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { internalEdgeAddress } from '#model/edge/aliases/alias.ts'
import { aliasTargetOf } from '#model/edge/listen.ts'
import { routesWithStandbys, type CompiledEdge } from '#model/edge/compile.ts'
import type { LinkedRouter } from '#model/edge/link/linked-router.ts'
import { changeOptions, limitedOptions } from '#model/labels/limits.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import { fallbackSuffix } from '#model/edge/table/fallback.ts'
import { judgeLoopback } from '#model/edge/link/reach/reach.ts'
import { staticSettingsOf } from '#model/edge/static-settings.ts'
import { dockerHostName, isBuiltInEntryPoint, type EdgeSettings } from '#model/edge/settings.ts'
import { backendIdOf, type EdgeUpstream } from '#model/edge/resolve/upstreams.ts'
import { memoize } from '#model/catalog-object.ts'
import { selectedNodes, servesEdge } from '#model/cluster/edge-nodes.ts'
import { containerNodesOf, servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { edgeSettingsOf, storedEdgeSettings } from '#model/cluster/edge.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { nodeById } from '#model/node.ts'
import type { FallbackPorts, NetworkTable } from '#wire/tables/network-table.ts'
import { healthIn, isUnreachable, reuse, type RouteInput } from './change-tracker.ts'
import {
  aliasAddressesOf,
  servingContainersOf,
  type ServingContainers,
} from './derive-containers.ts'
import { isDown } from './node-health.ts'
import type {
  EdgeUpstreamConfig,
  Endpoint,
  ListenerConfig,
  RouteTable,
} from '#wire/tables/route-table.ts'
import { controlOf, routedPortOf, targetState, type ServingTasks } from './serving-tasks.ts'
import { readinessOf } from './upstream-readiness.ts'

/**
 * Most addresses of edge nodes in a network table: as many as fit into a DNS response of 512 bytes.
 */
const maxEdgeAddresses = 16

/** Returns one listener for each port of the entry points, or none unless the node serves the edge. */
export function entryPointListeners(
  catalog: CatalogReader,
  node: string,
): readonly ListenerConfig[] {
  const settings = edgeSettingsOf(catalog)
  return settings === null || !servesEdge(catalog, node)
    ? []
    : listenersOf(staticSettingsOf(settings))
}

/**
 * Returns the IPv4 addresses of the healthiest nodes that serve the edge, for
 * `NetworkTable.edgeAddresses`. Undefined if there is no edge, or this node serves it.
 */
export function edgeAddressesOf(input: RouteInput): string[] | undefined {
  const { catalog, observed } = input.view
  const settings = edgeSettingsOf(catalog)
  if (settings === null || servesEdge(catalog, input.self)) return undefined
  const nodes = selectedNodes(catalog, settings)
  const up = nodes.filter(({ id }) => !isDown(healthIn(input, id)))
  // Containers dial these addresses themselves, so a detour does not help them.
  const detours = observed.nodes.get(input.self)?.detours
  const reachable = up.filter(({ id }) => !isUnreachable(input, id) && detours?.[id] === undefined)
  const healthy = reachable.filter(({ id }) => healthIn(input, id) === 'healthy')
  const best = [healthy, reachable, up].find(({ length }) => length > 0) ?? nodes
  return best
    .map(({ id, address }) => [observed.nodes.get(id)?.publishAddr ?? '', address])
    .flatMap((hosts) => hosts.find((host) => ipv4ToNumber(host) && !isLoopbackIp(host)) ?? [])
    .slice(0, maxEdgeAddresses)
}

/** Returns `NetworkTable.edgeNames`. */
export function edgeNamesOf({ view }: RouteInput): NetworkTable['edgeNames'] {
  const aliases = edgeSettingsOf(view.catalog)?.Aliases?.filter(({ Node }) => Node === undefined)
  return aliases?.map(({ Network, Names }) => ({ network: Network, names: Names }))
}

/** Returns `NetworkTable.fallbackPorts`. Traefik keeps those ports while the edge is disabled too. */
export function fallbackPortsOf({
  view: { catalog },
  self,
}: RouteInput): FallbackPorts | undefined {
  const { Fallback } = storedEdgeSettings(catalog)
  if (!Fallback) return undefined
  const addressesOf = (id: string): string[] => {
    const node = nodeById(catalog, id)
    return [node?.address, node?.mesh.SecondaryHost].flatMap((host = '') => canonicalIp(host) ?? [])
  }
  const servers = Fallback.Servers.map(({ Node }) => Node)
  return {
    ports: Object.values(Fallback.Ports),
    isLocal: servers.includes(self),
    servers: servers.flatMap(addressesOf),
    clients: Fallback.Nodes.flatMap(addressesOf),
  }
}

/**
 * Returns the ingress options that follow from the edge's limits. Most upstreams share these
 * objects, which makes comparisons cheap.
 */
const optionsFor = memoize(({ Limits }: EdgeSettings) => {
  const limited = limitedOptions(Limits)
  return {
    limited,
    http: { ...limited, protocol: 'http' } satisfies IngressOptions,
    // As with Traefik, a task does not see the client's address as the source of a connection.
    stream: { ...limited, hidesClientAddress: true } satisfies IngressOptions,
  }
})

const listenersOf = memoize((settings: EdgeSettings) => {
  const { EntryPoints, Trust: trust, ProxyProtocolTrust: proxyProtocolTrust = [] } = settings
  const { limited, http } = optionsFor(settings)
  // The Swarm's Traefik keeps its other ports, and could not restart if the edge took one meanwhile.
  const opened = EntryPoints.filter(({ Name }) => !settings.Fallback || isBuiltInEntryPoint(Name))

  const byPort = Map.groupBy(opened, ({ Protocol, Port }) => `${Port}/${Protocol}`)
  return [...byPort.values()].flatMap((same): ListenerConfig[] => {
    const open = same.find(({ Listen }) => Listen === undefined)
    const privateEntryPoints = same.flatMap((it) => {
      const ofAliases = aliasTargetOf(it, settings) ?? []
      return it.Listen ? { name: it.Name, listen: it.Listen.concat(ofAliases) } : []
    })
    return same.slice(0, 1).map(({ Protocol, Port }) => ({
      protocol: Protocol,
      port: Port,
      serviceId: '',
      serviceName: 'edge',
      options: {
        ...(Protocol === 'tcp' ? { ...http, trust, proxyProtocolTrust } : limited),
        ...(open?.IsInternal && { listen: [internalEdgeAddress] }),
      },
      endpoints: [],
      entryPoint: open?.Name ?? '',
      ...(privateEntryPoints.length > 0 && { privateEntryPoints }),
    }))
  })
})

/** The key that stands for all stand-alone containers in place of a service id. */
const anyContainer = '@docker'

type EdgePart = Pick<RouteTable, 'edge' | 'edgeUpstreams'>
type BuildConfig = (upstream: EdgeUpstream, edge: CompiledEdge) => EdgeUpstreamConfig

/** Keeps the routes and their upstreams current. Whatever did not change keeps its identity. */
export class EdgeDeriver {
  #compiled: CompiledEdge | null = null
  #part: EdgePart = {}
  #dockerHost: string | null = null
  /** By service id: the positions of the upstreams that have it as a member. */
  #positions = new Map<string, number[]>()
  /** What the endpoints of containers depend on: the listing and the health of each chosen node. */
  #containerStates: readonly unknown[] = []
  /** The routers of containers that stand by for a service, and those of them that serve now. */
  #standbys: readonly LinkedRouter[] = []
  #servingStandbys: readonly LinkedRouter[] = []

  /**
   * Returns the edge's routes and upstreams for the route table.
   *
   * @param services - The services whose serving tasks may have changed since the last call.
   */
  derive(input: RouteInput, services: ReadonlySet<string>, serving: ServingTasks): EdgePart {
    const { view, self } = input
    const { catalog } = view
    const compiled = servesEdge(catalog, self) ? servedEdgeOf(view) : null
    const containers = servingContainersOf(view, (node) => healthIn(input, node))
    const build: BuildConfig = (upstream, edge) => ({
      ...configOf(upstream, staticSettingsOf(edge.settings), serving, containers, input),
      ...controlOfMembers(catalog, upstream),
    })

    // A new address of Traefik's node changes no route, but all upstreams are then built anew.
    const dockerHost = compiled && dockerHostFor(compiled.settings, input)
    if (compiled !== null && dockerHost !== this.#dockerHost) this.#compiled = null
    this.#dockerHost = dockerHost
    if (compiled !== this.#compiled) this.#adopt(compiled, build)
    if (compiled === null) return this.#part

    // Rebuild only the upstreams that have a changed member.
    const before = this.#part.edgeUpstreams ?? []
    let configs: EdgeUpstreamConfig[] | undefined
    const states = containerNodesOf(catalog).flatMap(({ id }) => [
      view.observed.listings?.get(id),
      aliasAddressesOf(view, id),
      healthIn(input, id),
    ])
    const changed = hasSameItems(states, this.#containerStates)
      ? services
      : [...services, anyContainer]
    this.#containerStates = states

    const positions = new Set([...changed].flatMap((id) => this.#positions.get(id) ?? []))
    for (const at of positions) {
      const upstream = compiled.upstreams[at]
      const config = upstream && reuse(before[at], build(upstream, compiled))
      if (config === undefined || config === before[at]) continue
      configs ??= [...before]
      configs[at] = config
    }
    if (configs !== undefined) this.#part = { ...this.#part, edgeUpstreams: configs }

    this.#placeStandbys(
      compiled,
      (upstream) => endpointsOf(upstream, serving, containers).open.length > 0,
    )
    return this.#part
  }

  /** Puts the route of a ready container before the equal route of a service that has no ready task. */
  #placeStandbys(compiled: CompiledEdge, isReady: (upstream: EdgeUpstream) => boolean): void {
    const serving = this.#standbys.filter(
      ({ standbyFor, target }) =>
        standbyFor && !isReady(standbyFor) && target.kind === 'forward' && isReady(target.upstream),
    )
    if (hasSameItems(serving, this.#servingStandbys)) return
    this.#servingStandbys = serving
    this.#part = { ...this.#part, edge: routesWithStandbys(compiled, serving) }
  }

  /** Takes over newly compiled routes. An upstream that is defined as before keeps its endpoints. */
  #adopt(compiled: CompiledEdge | null, build: BuildConfig): void {
    const { edge, edgeUpstreams: configs = [] } = this.#part
    const earlier = this.#compiled?.upstreams ?? []
    const positions = new Map(earlier.map(({ key }, at) => [key, at]))
    const earlierSettings = this.#compiled && staticSettingsOf(this.#compiled.settings)
    this.#compiled = compiled
    this.#positions = new Map()
    this.#standbys = compiled?.routers.filter(({ standbyFor }) => standbyFor) ?? []
    this.#servingStandbys = []
    this.#part = {}
    if (compiled === null) return

    const hasSameSettings = earlierSettings === staticSettingsOf(compiled.settings)
    const edgeUpstreams = compiled.upstreams.map((upstream, at) => {
      for (const { serviceId, container } of upstream.members) {
        this.#positions.getOrInsert(container ? anyContainer : serviceId, []).push(at)
      }
      const was = positions.get(upstream.key) ?? -1
      const retained =
        hasSameSettings && jsonEqual(earlier[was], upstream) ? configs[was] : undefined
      return retained ?? reuse(configs[was], build(upstream, compiled))
    })
    this.#part = { edge: reuse(edge, compiled.routes), edgeUpstreams }
  }
}

/**
 * Returns the traffic control (canary, sleep, scaling, limit) of an upstream. Of several services behind
 * one upstream, the first with a control has it, but any may have the canary.
 */
function controlOfMembers(
  catalog: CatalogReader,
  { members }: EdgeUpstream,
): Pick<EdgeUpstreamConfig, 'control'> {
  const controls = members.flatMap(({ serviceId }) => controlOf(catalog, serviceId).control ?? [])
  const [first] = controls
  const split = controls.find((control) => control.split)?.split
  return first === undefined ? {} : { control: { ...first, ...(split && { split }) } }
}

/** Sorts the tasks of an upstream by whether their port has accepted a connection. */
export function endpointsOf(
  { backend, members }: EdgeUpstream,
  serving: ServingTasks,
  containers: ServingContainers,
): { readonly open: Endpoint[]; readonly closed: Endpoint[] } {
  const protocol = backend.protocol === 'udp' ? 'udp' : 'tcp'
  const endpoints = { open: [] as Endpoint[], closed: [] as Endpoint[] }
  for (const member of members) {
    const { serviceId, port, isIdle } = member
    if (isIdle) continue
    const container = containers(member)
    if (container !== undefined) endpoints.open.push(container)
    for (const task of serving(serviceId)) {
      const targetPort = routedPortOf(task, member) ?? port
      const state = targetState(task, protocol, targetPort)
      if (state === 'unavailable') continue
      const { endpoint, edgeNetwork: network } = task
      endpoints[state].push({ ...endpoint, targetPort, ...(network !== undefined && { network }) })
    }
  }
  if (endpoints.open.length > 0) return endpoints

  // Without a healthy replica, a URL leads to those that run.
  const running = members.flatMap((it) => (it.isNamedByUrl && containers(it, true)) || [])
  return { ...endpoints, open: running }
}

/** Returns an upstream as the ingress of this node gets it. */
function configOf(
  upstream: EdgeUpstream,
  settings: EdgeSettings,
  serving: ServingTasks,
  containers: ServingContainers,
  input: RouteInput,
): EdgeUpstreamConfig {
  const { open, closed } = endpointsOf(upstream, serving, containers)
  const { key, backend, transport, members } = upstream
  const { name, healthCheck } = backend
  const { serviceName = name, port = backend.port } = members[0] ?? {}
  const { skipsVerification, serverName, caPem } = transport
  const verification = { ...(serverName && { serverName }), ...(caPem && { caPem }) }

  const tasks = members.flatMap((member) => serving(member.serviceId))
  const prefersLocal = tasks.length > 0 && tasks.every((task) => task.prefersLocal)
  const protocol = backend.protocol === 'udp' ? 'udp' : 'tcp'
  // Nothing tells when a server outside the cluster or a stand-alone container will be back.
  const isMixed = Boolean(upstream.servers?.length) || members.some(({ container }) => container)
  const services = isMixed
    ? []
    : members.flatMap(({ serviceId, isIdle }) => (isIdle ? [] : serviceId))
  const hasVersions = tasks.some(({ endpoint }) => endpoint.version !== undefined)
  const lingering = hasVersions ? lingeringEndpointsOf(upstream, serving) : []
  return {
    key,
    protocol,
    serviceId: backendIdOf(upstream),
    // It is also the server name of a TLS connection.
    serviceName: members[0]?.container?.name ?? serviceName,
    port,
    scheme: backend.scheme,
    ...(backend.scheme === 'https' && !skipsVerification && { verification }),
    ...(skipsVerification && serverName && { serverName }),
    ...(healthCheck && { healthCheck }),
    options: optionsOf(upstream, settings, prefersLocal),
    endpoints: [
      ...(open.length > 0 ? open : closed),
      ...serverEndpoints(upstream, settings, input),
    ],
    ...readinessOf(input, services, { protocol, isOpen: open.length > 0 }),
    ...(lingering.length > 0 && { lingering }),
  }
}

function lingeringEndpointsOf(upstream: EdgeUpstream, serving: ServingTasks): Endpoint[] {
  const lingering: ServingTasks = (serviceId) => serving(serviceId, 'lingering')
  return endpointsOf(upstream, lingering, () => undefined).open
}

/** Returns the id that a server outside the cluster has in an endpoint, in place of a task id. */
export const serverId = ({ key }: EdgeUpstream, server: HostPort): string =>
  `${formatHostPort(server)} of ${key}`

function serverEndpoints(
  upstream: EdgeUpstream,
  settings: EdgeSettings,
  input: RouteInput,
): Endpoint[] {
  const { self } = input
  const { servers = [], backend } = upstream
  const fallback = backend.name.endsWith(fallbackSuffix) ? settings.Fallback : null
  if (fallback?.Nodes.includes(self) === false) return []
  const local = fallback?.Servers.find(({ Node }) => Node === self)?.Address
  const defaultPort = backend.scheme === 'https' ? /:443$/ : /:80$/
  return servers.map((server) => ({
    task: serverId(upstream, server),
    node: self,
    generation: 0,
    targetPort: server.port,
    preferred: local === undefined || local === server.host,
    server: {
      host: server.host === dockerHostName ? dockerHostFor(settings, input) : server.host,
      ...(judgeLoopback(settings, server.port) === 'outside' && { avoidsLoopback: true }),
      ...(!backend.passesHostHeader && {
        authority: formatHostPort(server).replace(defaultPort, ''),
      }),
    },
  }))
}

/** Returns what this node dials for `host.docker.internal`. If that is not known, the name is left to the DNS. */
function dockerHostFor({ TraefikReach }: EdgeSettings, { view, self }: RouteInput): string {
  const { Address = dockerHostName, Node = self } = TraefikReach?.DockerHost ?? {}
  return Node === self ? Address : (nodeById(view.catalog, Node)?.address ?? dockerHostName)
}

function optionsOf(
  { backend, transport }: EdgeUpstream,
  settings: EdgeSettings,
  prefersLocal: boolean,
): IngressOptions {
  const defaults = optionsFor(settings)[backend.protocol === 'http' ? 'http' : 'stream']
  const { connectTimeoutMs, responseTimeoutMs, connections } = transport
  const changes = {
    ...(backend.proxyProtocol && { proxyProtocol: backend.proxyProtocol }),
    ...(backend.balance && { balance: backend.balance }),
    ...(connections && { connections }),
    ...(connectTimeoutMs && { connectTimeoutMs }),
    ...(responseTimeoutMs && { responseTimeoutMs }),
    ...(prefersLocal && { prefer: 'local' as const }),
  }
  return Object.keys(changes).length === 0 ? defaults : changeOptions(defaults, changes)
}
