// Turns the engine's list of containers into the records for the edge, by the rules of Traefik's Docker provider. Pure.
import type { ContainerInfo, ContainerInspectInfo } from 'dockerode'
import type { Json } from '#mesh/base/json.ts'
import { jsonBytes } from '#mesh/discovery/limits.ts'
import { placeholderLabel } from '#model/edge/aliases/alias.ts'
import { declaresRoutes, isEdgeLabel } from '#model/cluster/edge.ts'
import {
  maxContainerAliases,
  maxEdgeContainers,
  type ContainerProvider,
  type EdgeContainerRecord,
  type ReachVerdict,
} from '#model/edge/container-record.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { containerReachOf, type ContainerReach } from '#model/edge/link/reach/reach.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { parseConstraints } from '#model/edge/read/traefik/constraints.ts'
import { parseGoBool } from '#model/edge/read/traefik/options.ts'
import { besideSwarmSuffix } from '#model/network.ts'
import { backupCheckLabel, hasTaskName } from '../docker/container-state.ts'
import { isSwarmTask } from '../swarm-mode.ts'
import { containerAccessOf } from './container-access.ts'

/**
 * Size limit of one container's record. Gossip takes 16 KiB for a record, and 512 KiB for a node,
 * whose tasks need most of that.
 */
const maxRecordBytes = 15_500
const maxListingBytes = 192 * 1024
/**
 * Matches a valid container, project or service name, by Compose's own rule. Other nodes accept no
 * other text as a name.
 */
const namePattern = /^[\w.-]{1,255}$/

/**
 * Returns the records by short container id, and the number of containers that did not fit.
 *
 * @param containers - Those that run, are paused or are restarting.
 * @param bridges - The names of the engine's bridge networks. The host reaches no container on others, such as macvlan.
 * @param ruleLabels - The labels that the default rule reads.
 * @param gateways - The host's IPv4 address on each bridge network, by the network's name.
 */
export function listingOf(
  containers: readonly ContainerInfo[],
  bridges: ReadonlySet<string>,
  provider: ContainerProvider,
  ruleLabels: readonly string[],
  reach: ContainerReach = containerReachOf(defaultEdgeSettings, provider),
  gateways: ReadonlyMap<string, string> = new Map(),
): { readonly records: ReadonlyMap<string, EdgeContainerRecord>; readonly omitted: number } {
  const meets = parseConstraints(provider.Constraints ?? '')
  const all = containers.flatMap((container) => {
    const { Id, Labels, Names } = container
    const isTask = ('mesh.task' in Labels || isSwarmTask(Labels)) && hasTaskName(Labels, Names)
    if (isTask || placeholderLabel in Labels || backupCheckLabel in Labels) return []

    const owner = networkOwnerOf(container, containers)
    const isOnHostNetwork = owner.HostConfig.NetworkMode === 'host'
    const way = isOnHostNetwork
      ? wayToHost(reach, gateways)
      : wayTo(owner, container, bridges, provider, reach)
    // Outside the reach, a container's middlewares still count, and its routers keep their hosts.
    const isPrivate =
      way.verdict === 'outside'
        ? !declaresRoutes(Labels)
        : way.needsLabel && !Object.keys(Labels).some(isEdgeLabel)
    const isExposed =
      Id !== reach.traefikId &&
      !isPrivate &&
      typeof meets !== 'string' &&
      meets(Labels) &&
      isEnabled(container, provider)
    const labels = Object.entries(Labels).filter(
      ([it]) => isEdgeLabel(it) || ruleLabels.includes(it),
    )
    const record = {
      ...recordOf(container),
      access: containerAccessOf(container, networkOwnerOf(container, containers)),
      ...(isExposed && { labels: Object.fromEntries(labels) }),
      ...(way.verdict !== 'inside' && { reach: way.verdict }),
      ...(isOnHostNetwork && { isOnHostNetwork }),
    }

    // As in Docker's DNS, a container outside the proxy's network has no name there.
    if (!isExposed && (way.address === undefined || way.isElsewhere)) return []
    const { address, obstacle } = way
    const reached = obstacle === undefined || !isExposed ? address && { address } : { obstacle }
    return [[Id.slice(0, 12), withinLimit({ ...record, ...reached })] as const]
  })

  all.sort(([, a], [, b]) => rankOf(a) - rankOf(b) || a.createdAt - b.createdAt)
  let bytes = 0
  const fitting = all
    .slice(0, maxEdgeContainers)
    .filter(([, record]) => (bytes += jsonBytes(record as unknown as Json)) <= maxListingBytes)
  return { records: new Map(fitting), omitted: all.length - fitting.length }
}

/**
 * Returns a record's sort key, where lower comes first. The containers that ask for routes are the
 * last to be left out.
 */
const rankOf = ({ labels, obstacle }: EdgeContainerRecord): number => (labels || obstacle ? 0 : 1)

const labelOf = ({ Labels }: ContainerInfo, name: string): string | undefined =>
  Object.entries(Labels)
    .find(([label]) => label.toLowerCase() === name)?.[1]
    .trim()

/**
 * Whether a container asks for routes, by its labels or by `ExposedByDefault`. A malformed
 * `traefik.enable` is reported with the labels, and leaves the container without routes.
 */
function isEnabled(container: ContainerInfo, { ExposedByDefault }: ContainerProvider): boolean {
  const enable = labelOf(container, 'traefik.enable')
  if (routeLabel in container.Labels) return true
  return enable === undefined ? ExposedByDefault === true : parseGoBool(enable) !== false
}

function recordOf(container: ContainerInfo): Omit<EdgeContainerRecord, 'access'> {
  const { Id, Names, Labels, Created, State, Status, Ports } = container
  // A legacy link adds a name of the form `/other/alias`.
  const name = Names.map((one) => one.slice(1)).find((one) => namePattern.test(one))
  const project = Labels['com.docker.compose.project'] ?? ''
  const service = Labels['com.docker.compose.service'] ?? ''
  // A container with only an internal network lists no port, and so needs a port label. See
  // `test/findings/docker-internal-network-hides-ports.sh`.
  const ports = (['tcp', 'udp'] as const).flatMap((protocol) => {
    const own = (Ports ?? []).flatMap(({ Type, PrivatePort }) =>
      Type === protocol ? PrivatePort : [],
    )
    return own.length === 0 ? [] : { protocol, targetPort: own.reduce((a, b) => Math.min(a, b)) }
  })
  const isUnhealthy = State === 'running' && /\((?:unhealthy|health: starting)\)/.test(Status)
  return {
    name: name ?? Id.slice(0, 12),
    ...(namePattern.test(project) &&
      namePattern.test(service) && { compose: { project, service } }),
    createdAt: Created,
    isReady: State === 'running' && !isUnhealthy,
    ...(isUnhealthy && { isUnhealthy }),
    ...(Labels['com.docker.compose.oneoff'] === 'True' && { isOneOff: true }),
    ports,
  }
}

/** The names of a container on each of its networks. The engine's listing lacks them. */
export type NetworkAliases = ReadonlyMap<string, { address: string; aliases: readonly string[] }>

/** Reads the aliases of an inspected container. The engine counts its `hostname` among them. */
export function networkAliasesOf({ Id, NetworkSettings }: ContainerInspectInfo): NetworkAliases {
  type Attachment = { IPAddress: string; Aliases?: string[] | null; DNSNames?: string[] | null }
  return new Map(
    Object.entries<Attachment>(NetworkSettings?.Networks ?? {}).map(([name, it]) => {
      const all = [...(it.Aliases ?? []), ...(it.DNSNames ?? [])]
      const aliases = all.filter((alias) => alias !== Id.slice(0, 12) && namePattern.test(alias))
      return [name, { address: it.IPAddress, aliases }]
    }),
  )
}

/** Adds to a record its aliases on the network of its address, and on the edge's `networks`. */
export function withAliases(
  record: EdgeContainerRecord,
  found: NetworkAliases = new Map(),
  networks: readonly string[] = [],
): EdgeContainerRecord {
  const visible = [...found]
    .filter(([name, { address }]) => address === record.address || networks.includes(name))
    .flatMap(([, it]) => it.aliases)
    .filter((alias) => alias !== record.name && alias !== record.compose?.service)
  if (visible.length === 0) return record
  const extended = { ...record, aliases: [...new Set(visible)].slice(0, maxContainerAliases) }
  return jsonBytes(extended as unknown as Json) <= maxRecordBytes ? extended : record
}

function withinLimit(record: EdgeContainerRecord): EdgeContainerRecord {
  if (jsonBytes(record as unknown as Json) <= maxRecordBytes) return record
  const { labels: _, ...rest } = record
  return { ...rest, obstacle: 'too-large' }
}

/**
 * Returns the container whose network stack a container uses, which is usually itself. It follows
 * `network_mode: service:X`, which the engine knows as `container:ID`.
 */
function networkOwnerOf(container: ContainerInfo, all: readonly ContainerInfo[]): ContainerInfo {
  const [, owner] = /^container:(.+)$/.exec(container.HostConfig.NetworkMode) ?? []
  if (owner === undefined) return container
  const named = all.find(({ Names }) => Names.includes(`/${owner}`))
  return named ?? all.find(({ Id }) => Id.startsWith(owner)) ?? container
}

/** The address at which the edge dials a container, or why it cannot. */
interface ContainerWay extends Pick<EdgeContainerRecord, 'address' | 'obstacle'> {
  readonly verdict: ReachVerdict
  /** It shares no network with the proxy. */
  readonly isElsewhere?: boolean
  /** It is not exposed by default. */
  readonly needsLabel?: boolean
}

/**
 * Returns the way to a container on the host's network. A program may trust its loopback peers, so
 * the edge dials the gateway of a bridge, unless the loopback is within its reach.
 */
function wayToHost(
  { networks, ofLoopback, hostGateway }: ContainerReach,
  gateways: ReadonlyMap<string, string>,
): ContainerWay {
  const way = { isElsewhere: true, needsLabel: true }
  if (hostGateway !== undefined && [...gateways.values()].includes(hostGateway)) {
    return { ...way, address: hostGateway, verdict: 'inside' }
  }
  if (ofLoopback !== 'outside') return { ...way, address: '127.0.0.1', verdict: ofLoopback }
  const [address] = [...networks, 'bridge'].flatMap((name) => gateways.get(name) ?? [])
  return { ...way, verdict: 'inside', ...(address ? { address } : { obstacle: 'no-network' }) }
}

/**
 * Returns the way to a container on bridge networks. It chooses the network of the label, else a
 * network within the reach, else the only network. Traefik picks at random instead.
 */
function wayTo(
  owner: ContainerInfo,
  container: ContainerInfo,
  bridges: ReadonlySet<string>,
  provider: ContainerProvider,
  reach: ContainerReach,
): ContainerWay {
  const networks = Object.entries(owner.NetworkSettings?.Networks ?? {})
  const addresses = new Map(
    networks.flatMap(([name, { IPAddress }]) =>
      IPAddress && bridges.has(name) ? [[name, IPAddress] as const] : [],
    ),
  )

  const label =
    labelOf(owner, 'traefik.docker.network') ?? labelOf(container, 'traefik.docker.network')
  const project = owner.Labels['com.docker.compose.project']
  const addressesOn = (names: readonly (string | undefined)[]): string[] =>
    names.flatMap(
      (name = '') => addresses.get(name) ?? addresses.get(name + besideSwarmSuffix) ?? [],
    )
  const shared = addressesOn(reach.networks)
  const chosen = [...addressesOn([label, `${project}_${label}`]), ...shared]
  const [address] = [...chosen, ...addresses.values()]

  // A container has no address between two restarts.
  if (address === undefined) {
    return {
      verdict: 'inside',
      ...(container.State !== 'restarting' && { obstacle: 'no-network' }),
    }
  }
  if (shared.includes(address)) return { address, verdict: 'inside' }

  const verdict = judgeElsewhere(container, provider, reach)
  if (verdict === 'outside' && !(routeLabel in container.Labels)) return { verdict }
  if (chosen.length > 0) return { address, verdict }
  const isElsewhere = Boolean(provider.Network) || reach.ofEnabled === 'outside'
  return {
    address,
    verdict,
    isElsewhere,
    needsLabel: isElsewhere && !reach.hasAllBridges,
    ...(addresses.size > 1 && { obstacle: 'several-networks' }),
  }
}

/** Judges a container that is dialled on none of the proxy's networks. */
function judgeElsewhere(
  container: ContainerInfo,
  provider: ContainerProvider,
  reach: ContainerReach,
): ReachVerdict {
  if (reach.hasAllBridges) return 'inside'
  const isDefault = provider.ExposedByDefault && labelOf(container, 'traefik.enable') === undefined
  return isDefault ? 'outside' : reach.ofEnabled
}
