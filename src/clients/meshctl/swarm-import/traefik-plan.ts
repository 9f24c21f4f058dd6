// Decides how the Swarm's Traefik runs behind the edge. It is pure.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { sectionOf } from '../../traefik-import/deployment.ts'
import { isBuiltInEntryPoint, type EdgeFallback } from '#model/edge/settings.ts'
import {
  groupEntries,
  OptionReader,
  parseGoBool,
  type OptionEntry,
} from '#model/edge/read/traefik/options.ts'
import type { ApiData, ApiNode, ApiService } from '#model/responses/objects.ts'
import { engineRange } from '#model/task-addresses.ts'
import { defaultUpdateConfig } from '#model/task-spec.ts'
import type { ImportPlan } from '../edge-import/import-plan.ts'
import {
  markOf,
  unmarked,
  withConstraints,
  type SwarmMark,
  type TaskPlace,
} from '../swarm/import-mark.ts'
import type { BothSides } from './plan.ts'
import { staticConfigOf } from './static-config.ts'
import { hostOf, isReady, networksOf } from './swarm.ts'
import { hostsIn, isRunning, localDataOf, pinTo, placesOf } from './volumes.ts'

/**
 * The base of the ports that Traefik publishes behind the edge: port 80 becomes 18080, or the next
 * free port.
 */
const portOffset = 18_000
/**
 * The limit on the age and on the idle time of Traefik's connections. A connection that stayed open
 * would keep a host with Traefik.
 */
const keepAliveMs = 4000
/** How often Traefik polls the Swarm by default. */
export const defaultPollMs = 15_000
/** How often Traefik polls behind the edge, so that it soon notices a returning service. */
const shortPollMs = 1000
const defaultThrottleMs = 2000

/** What was read of a Traefik's configuration. */
export interface TraefikFacts {
  /** Its static options. */
  readonly entries: readonly OptionEntry[]
  /** Its options are in a shell's script, where an import cannot add any. */
  readonly isScripted: boolean
  readonly imported: ImportPlan
}

/** A port that the edge takes, and the port that Traefik publishes instead. */
interface HandedPort {
  readonly entryPoint: string
  readonly from: number
  readonly to: PortConfig & { readonly PublishedPort: number }
}

/** Where Traefik's options are added. `manual`: in a file or a script, which only the operator can change. */
type OptionStore =
  | { readonly kind: 'flags' | 'env' | 'manual' }
  | { readonly kind: 'config'; readonly path: string; readonly config: ApiData }

/** The Swarm's Traefik as the move has found it. */
export interface TraefikState {
  readonly id: string
  /** Its spec before any import. */
  readonly spec: ServiceSpec
  readonly phase: SwarmMark['phase'] | undefined
  readonly places: readonly TaskPlace[]
  /** Its spec after `--back`, which keeps it on the nodes with its files. */
  readonly restored: ServiceSpec
  /** The nodes of meshd on which it runs. */
  readonly servers: readonly ApiNode[]
}

/** How Traefik runs behind the edge. */
export interface TraefikPlan extends TraefikState, TraefikFacts {
  readonly ports: readonly HandedPort[]
  /** The static options that it lacks, by path. */
  readonly options: ReadonlyMap<string, string | readonly string[]>
  readonly store: OptionStore
  /** Its spec behind the edge, and the flags or variables that were added to that spec. */
  readonly behind: { readonly spec: ServiceSpec; readonly added: readonly string[] }
  readonly fallback: EdgeFallback
  /** Whether it runs behind the edge already, and trusts every node. */
  readonly isBehindEdge: boolean
  /** How long a connection may still bring Traefik requests for a host that has moved. */
  readonly drainMs: number
  /** How long Traefik may take to notice a task. */
  readonly refreshMs: number
}

const runningTasksOf = (id: string, { there }: BothSides) =>
  there.tasks.filter((it) => it.ServiceID === id && isRunning(it))

/** Describes the Swarm's Traefik by its service alone. */
export function traefikStateOf(service: ApiService, sides: BothSides): TraefikState {
  const { there, here } = sides
  const { ID: id, Spec: spec } = unmarked(service)
  const mark = markOf(service)

  // A new deployment of Traefik removes the mark, and fails on the ports that the edge holds.
  const known = here.nodes
    .filter(({ ID }) => here.edge.Fallback?.Servers.some(({ Node }) => Node === ID))
    .map((node) => ({ slot: 1, hostname: hostOf(node) }))
  const places =
    mark?.places ?? (known.length > 0 ? known : placesOf(runningTasksOf(id, sides), there.nodes))

  const hosts = hostsIn(places)
  const servers = here.nodes.filter((it) => isReady(it) && hosts.includes(hostOf(it)))
  const pins = localDataOf(spec).length > 0 ? pinTo(hosts, spec, there.nodes) : []
  return { id, spec, phase: mark?.phase, places, servers, restored: withConstraints(spec, pins) }
}

/** Plans Traefik's time behind the edge. */
export function planTraefik(
  state: TraefikState,
  facts: TraefikFacts,
  sides: BothSides,
): TraefikPlan {
  const { nodes, edge } = sides.here
  const ports = choosePorts(state.spec, sides)
  const store = optionStoreOf(state, facts, sides)

  const { options, drainMs } = entryPointOptions(
    state.spec,
    facts,
    ports,
    edgeAddressesOf(state, sides),
  )
  const current = new OptionReader('', facts.entries)
  const hasSwarmProvider = current.section('providers.swarm')
  const poll = hasSwarmProvider
    ? 'providers.swarm.refreshSeconds'
    : 'providers.docker.swarmModeRefreshSeconds'
  // The option would turn on a provider that is off, and the Docker provider of Traefik 3 lacks it.
  const hasProvider = hasSwarmProvider || parseGoBool(current.text('providers.docker.swarmmode'))
  if (hasProvider && store.kind !== 'manual') options.set(poll, `${shortPollMs}ms`)
  const pollMs =
    store.kind === 'manual'
      ? (current.durationMs(poll.toLowerCase()) ?? defaultPollMs)
      : shortPollMs
  const refreshMs =
    pollMs + (current.durationMs('providers.providersthrottleduration') ?? defaultThrottleMs)

  const fallback = {
    Servers: state.servers.map(({ ID, Status }) => ({ Node: ID, Address: Status.Addr })),
    Ports: Object.fromEntries(ports.map(({ entryPoint, to }) => [entryPoint, to.PublishedPort])),
    Nodes: nodes.map(({ ID }) => ID),
    Services: edge.Fallback?.Services ?? [],
  }
  const isPassing = edge.Enabled && !edge.Fallback?.IsDraining
  const isTrusted = fallback.Nodes.every((id) => edge.Fallback?.Nodes.includes(id))
  const isUp = runningTasksOf(state.id, sides).length > 0
  const isBehindEdge = state.phase === 'behind-edge' && isPassing && isTrusted && isUp

  const plan = {
    ...state,
    ...facts,
    ports,
    options,
    store,
    fallback,
    isBehindEdge,
    drainMs,
    refreshMs,
  }
  return { ...plan, behind: specBehindEdge(plan, sides) }
}

function optionStoreOf(
  { spec }: TraefikState,
  { imported: { source }, isScripted }: TraefikFacts,
  { there }: BothSides,
): OptionStore {
  if (source.kind !== 'file') return isScripted ? { kind: 'manual' } : source
  const config = staticConfigOf(spec, source.path, there.configs)
  return config ? { ...source, kind: 'config', config } : { kind: 'manual' }
}

/** Chooses a free host port in place of each port that the edge takes. */
function choosePorts({ EndpointSpec }: ServiceSpec, { there, here }: BothSides): HandedPort[] {
  const taken = new Set(
    [...there.services.map(unmarked), ...here.services]
      .flatMap(({ Spec }) => Spec.EndpointSpec?.Ports ?? [])
      .map((it) => it.PublishedPort),
  )
  return here.edge.EntryPoints.flatMap(({ Name, Port }) => {
    const port = EndpointSpec?.Ports?.find(
      (it) => it.PublishedPort === Port && it.Protocol !== 'udp',
    )
    if (port === undefined || !isBuiltInEntryPoint(Name)) return []

    let PublishedPort = portOffset + (Port % 1000)
    while (taken.has(PublishedPort)) PublishedPort += 1
    taken.add(PublishedPort)
    return { entryPoint: Name, from: Port, to: { ...port, PublishedPort, PublishMode: 'host' } }
  })
}

/**
 * Lists the addresses that the edge's connections to Traefik can have. The engine may give a
 * connection from its own machine the address of the bridge that leads to the task.
 */
function edgeAddressesOf(
  { spec, servers }: TraefikState,
  { there, here, machines }: BothSides,
): string[] {
  const networks = there.networks.filter(({ Id }) => networksOf(spec).includes(Id))
  const usesGatewayBridge = networks.length > 0 && networks.every((it) => it.Driver === 'overlay')
  const gateways = servers.flatMap((node) => {
    const known = usesGatewayBridge ? machines.get(hostOf(node))?.GatewayBridge : undefined
    return known ?? (node.Mesh.BridgeSubnets ?? []).map((it) => engineRange(it).gateway)
  })
  return [...new Set([...here.nodes.map(({ Status }) => Status.Addr), ...gateways])].sort()
}

/** Whether a Traefik can limit the age of a connection, as it can from 2.11 on. */
export const limitsConnectionAge = ({ TaskTemplate }: ServiceSpec): boolean =>
  !/:v?2\.(?:\d|10)\b/.test(TaskTemplate.ContainerSpec.Image)

/** Finds the options with which the entry points on `ports` trust `sources`, and close connections soon. */
function entryPointOptions(
  spec: ServiceSpec,
  { entries }: TraefikFacts,
  ports: readonly HandedPort[],
  sources: readonly string[],
) {
  const options = new Map<string, string | readonly string[]>()
  const limits = ['transport.respondingTimeouts.idleTimeout']
  if (limitsConnectionAge(spec)) limits.push('transport.keepAliveMaxTime')

  let drainMs = 0
  for (const [name, group] of groupEntries(sectionOf(entries, 'entrypoints'))) {
    const current = new OptionReader('', group)
    const port = Number(/:(\d+)(?:\/tcp)?$/i.exec(current.text('address'))?.[1])
    if (!ports.some(({ to }) => to.TargetPort === port)) continue

    const trusted = current.list('proxyprotocol.trustedips')
    const ranges = trusted.flatMap((it) => parseIpRange(it) ?? [])
    const untrusted = sources.filter((address) => !isInRanges(address, ranges))
    if (untrusted.length > 0 && !current.flag('proxyprotocol.insecure')) {
      options.set(`entryPoints.${name}.proxyProtocol.trustedIPs`, [...trusted, ...untrusted])
    }

    let lifetimeMs = 0
    for (const path of limits) {
      const ms = current.durationMs(path.toLowerCase()) || Infinity
      if (ms > keepAliveMs) options.set(`entryPoints.${name}.${path}`, `${keepAliveMs / 1000}s`)
      lifetimeMs += Math.min(ms, keepAliveMs)
    }
    drainMs = Math.max(drainMs, lifetimeMs)
  }
  return { options, drainMs }
}

function specBehindEdge(
  { spec, places, ports, options, store }: Omit<TraefikPlan, 'behind'>,
  { there }: BothSides,
): TraefikPlan['behind'] {
  const { TaskTemplate: task, EndpointSpec } = spec
  const added = [...options].flatMap(([path, value]) => {
    if (store.kind === 'flags') return `--${path}=${String(value)}`
    return store.kind === 'env'
      ? `TRAEFIK_${path.replaceAll('.', '_').toUpperCase()}=${String(value)}`
      : []
  })
  const field = store.kind === 'flags' ? 'Args' : 'Env'
  const ContainerSpec = {
    ...task.ContainerSpec,
    [field]: [...(task.ContainerSpec[field] ?? []), ...added],
  }

  // This also drops UDP on the edge's ports, because HTTP/3 would lead past the edge.
  const retained = (EndpointSpec?.Ports ?? []).filter(
    (it) => !ports.some(({ from }) => from === it.PublishedPort),
  )
  const changed = {
    ...spec,
    TaskTemplate: { ...task, ContainerSpec },
    EndpointSpec: { ...EndpointSpec, Ports: [...retained, ...ports.map(({ to }) => to)] },
  }
  return { spec: withConstraints(changed, pinTo(hostsIn(places), spec, there.nodes)), added }
}

/** Whether Traefik lacks options that only the operator can add. */
export const needsEdit = ({ isBehindEdge, store, options }: TraefikPlan): boolean =>
  !isBehindEdge && store.kind === 'manual' && options.size > 0

/** Returns the ports that a spec or a task publishes in host mode. */
export const hostPortsOf = (holder?: { readonly Ports?: readonly PortConfig[] }): Set<number> =>
  new Set(holder?.Ports?.flatMap((it) => (it.PublishMode === 'host' && it.PublishedPort) || []))

const isInRoutingMesh = ({ EndpointSpec }: ServiceSpec): boolean =>
  EndpointSpec?.Ports?.some(({ PublishMode }) => PublishMode !== 'host') ?? false

/**
 * Returns `spec` with an update config that restarts all tasks at once. The new tasks start first
 * if they fit beside the current tasks, so that the ports close only briefly. Two tasks with
 * different ports do not fit into the routing mesh: the engine would close all its ports
 * (moby/swarmkit#2937).
 */
export function withRestart(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
  const fits =
    hostPortsOf(spec.EndpointSpec).isDisjointFrom(hostPortsOf(current.EndpointSpec)) &&
    !(isInRoutingMesh(spec) && isInRoutingMesh(current)) &&
    !spec.TaskTemplate.Placement?.MaxReplicas
  const Order = fits ? 'start-first' : 'stop-first'
  return { ...spec, UpdateConfig: { ...defaultUpdateConfig, Parallelism: 0, Order } }
}
