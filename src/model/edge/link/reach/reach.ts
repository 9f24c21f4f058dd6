// Judges whether the edge may dial a service, a container or an address.
import type { HostPort } from '#mesh/base/host-port.ts'
import { isInRanges, leadsToLoopback, lenientIp, parseIpRange } from '#mesh/base/ip-address.ts'
import { memoize } from '../../../catalog-object.ts'
import type { ContainerProvider, ReachVerdict } from '../../container-record.ts'
import type { EdgeService, NetworkNames } from '../../declarations.ts'
import { dockerHostName, type EdgeSettings } from '../../settings.ts'

/** The target of `--reach-add` that lifts the limit. */
const unlimited = 'unlimited'
/** The target of `--reach-add` for the host's loopback. A port may follow it. */
const loopback = 'localhost'

/** Matches a target of `--reach-add`: a network's name, `localhost[:PORT]` or `unlimited`. */
export const reachTargetPattern: RegExp = /^(?:\w[\w.-]{0,254}|localhost:[1-9]\d{0,4})$/

/** Returns Traefik's networks, and the targets that an operator has added. */
export const reachOf: (settings: EdgeSettings) => ReadonlySet<string> = memoize(
  ({ TraefikReach, Reach = [] }: EdgeSettings) => {
    const targets = new Set([...(TraefikReach?.Networks ?? []), ...Reach])
    return targets.has('host') || targets.has(unlimited) ? targets.add(loopback) : targets
  },
)

/** Judges a port of the host's loopback. Without an import, an operator has named it for the edge. */
export function judgeLoopback(settings: EdgeSettings, port: number): ReachVerdict {
  const reach = reachOf(settings)
  if (reach.has(loopback) || reach.has(`${loopback}:${port}`)) return 'inside'
  return settings.TraefikReach === undefined ? 'inside' : 'outside'
}

const parseServer = memoize(({ host }: HostPort) => ({
  isLoopback: leadsToLoopback(host),
  ip: lenientIp(host) ?? '',
}))

/**
 * Judges a server of the dynamic file, or the address of a forward authentication.
 *
 * @returns The verdict, and the target of `--reach-add` that admits the address.
 */
export function judgeAddress(
  settings: EdgeSettings,
  server: HostPort,
): { readonly verdict: ReachVerdict; readonly target: string } {
  const { host, port } = server
  const dockerHost = host === dockerHostName && settings.TraefikReach?.DockerHost?.Address
  const { isLoopback, ip } = parseServer(dockerHost ? { host: dockerHost, port } : server)
  if (isLoopback) {
    return { verdict: judgeLoopback(settings, port), target: `${loopback}:${port}` }
  }

  // The engine isolates its bridges from each other, but a gateway is the host itself.
  const bridge = settings.TraefikReach?.OtherBridges.find(
    ({ Subnet, Gateway }) => ip !== Gateway && isInRanges(ip, [parseIpRange(Subnet) ?? []].flat()),
  )
  const reach = reachOf(settings)
  const isInside = !bridge || [bridge.Name, 'host', unlimited].some((it) => reach.has(it))
  return { verdict: isInside ? 'inside' : 'outside', target: bridge?.Name ?? '' }
}

/** Judges a service or a container as the target of Traefik's labels or files. */
export function judgeService(
  settings: EdgeSettings,
  service: EdgeService,
  networkNames: NetworkNames,
): ReachVerdict {
  if (service.container) return service.container.reach ?? 'inside'
  const isImported = settings.TraefikReach?.Providers.includes('swarm') === true
  const isDefault = settings.ExposedByDefault && service.isEnabled === null
  const reach = reachOf(settings)
  const mayBeLimited = isImported || isDefault
  if (reach.has(unlimited) || !mayBeLimited) return 'inside'

  // A service without any network was written for the edge. An import names such a route as a risk.
  if (service.isEnabled && service.networks.length === 0) return 'inside'

  const names = service.networks.map((id) => networkNames.get(id) ?? id)
  const named = (name = ''): string | undefined =>
    names.find((it) => it === name || it === `${service.stack}_${name}`)
  const labelled = named(networkLabelOf(service))
  const dialled = labelled === undefined ? names : [labelled]
  if (dialled.some((name) => reach.has(name === 'host' ? loopback : name))) return 'inside'
  return !isImported && named(settings.Network) !== undefined ? 'inside' : 'outside'
}

const networkLabelOf = ({ traefik }: EdgeService): string | undefined =>
  Object.entries(traefik.ruleFields?.Labels ?? {})
    .find(([label]) => /^traefik\.(?:swarm|docker)\.network$/i.test(label))?.[1]
    .trim()

/** What a node needs to judge its stand-alone containers. */
export interface ContainerReach {
  /** The networks within the reach, the preferred first. */
  readonly networks: readonly string[]
  /** The id of the imported Traefik's container, which is not exposed. */
  readonly traefikId?: string
  /** Every bridge is within the reach, as for a Traefik on the host's network. */
  readonly hasAllBridges: boolean
  /** The verdict on a container of another network that has `traefik.enable=true`. */
  readonly ofEnabled: ReachVerdict
  /** The verdict on dialling a container on the host's network at 127.0.0.1. */
  readonly ofLoopback: ReachVerdict
  /** The gateway at which Traefik has dialled the containers on this node's host network. */
  readonly hostGateway?: string
}

/** Returns the reach of the edge on the node of `provider`. */
export function containerReachOf(
  settings: EdgeSettings,
  { Node, Network = '' }: ContainerProvider,
): ContainerReach {
  const reach = reachOf(settings)
  const isImported = settings.TraefikReach?.Providers.includes('docker') === true
  const traefikId = settings.TraefikReach?.Container
  const networks = [...Network.split(','), ...(isImported ? reach : (settings.Reach ?? []))]
  const dockerHost = settings.TraefikReach?.DockerHost
  return {
    ...(dockerHost?.Node === Node && { hostGateway: dockerHost.Address }),
    networks: networks.filter(Boolean),
    ...(traefikId && { traefikId }),
    hasAllBridges: networks.includes('host') || reach.has(unlimited),
    ofEnabled: isImported ? 'outside' : 'inside',
    ofLoopback: reach.has(loopback) ? 'inside' : 'outside',
  }
}
