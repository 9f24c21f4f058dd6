// What follows for trusted proxies from the new subnets that the Swarm's overlay networks get. It is pure.
import { preferredNetworkNames } from '#model/cluster/edge-network.ts'
import { isTrustedSubnet } from '#model/cluster/proxy-trust.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { EdgeSettings } from '#model/edge/settings.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import { engineRange } from '#model/task-addresses.ts'
import type { BothSides } from './plan.ts'
import { networksOf } from './swarm.ts'

const subnetsOf = ({ IPAM }: ApiNetwork): string[] =>
  (IPAM?.Config ?? []).flatMap(({ Subnet }) => Subnet ?? [])

/** Lists a service's overlay networks in the Swarm. */
const overlaysOf = (spec: ServiceSpec, { there }: BothSides): ApiNetwork[] =>
  there.networks.filter(({ Id, Driver }) => Driver === 'overlay' && networksOf(spec).includes(Id))

/** Lists the subnets that a network of the Swarm has among meshd's networks. Empty until it has moved. */
const newSubnetsOf = ({ Name }: ApiNetwork, created: readonly ApiNetwork[]): string[] =>
  created.filter((it) => it.Name === Name && it.Driver === 'overlay').flatMap(subnetsOf)

/** Lists Traefik's overlay networks that lie in `trust`, and whose new subnets `trust` does not name yet. */
function networksToTrust(
  traefik: ServiceSpec,
  sides: BothSides,
  trust: readonly string[],
): ApiNetwork[] {
  return overlaysOf(traefik, sides)
    .filter((network) => subnetsOf(network).some((subnet) => isTrustedSubnet(trust, subnet)))
    .filter(
      (network) =>
        !newSubnetsOf(network, sides.here.networks).some((subnet) => trust.includes(subnet)),
    )
}

/** Returns the plan's lines for `trustAfterMove`. */
export function describeTrust(traefik: ServiceSpec, sides: BothSides): string[] {
  const { Trust, ProxyProtocolTrust = [] } = sides.here.edge
  const networks = [Trust, ProxyProtocolTrust].flatMap((trust) =>
    networksToTrust(traefik, sides, trust),
  )
  return [...new Set(networks)].map(
    ({ Name }) => `trust proxies on the network ${Name}, as ${traefik.Name} does`,
  )
}

/**
 * Adds the new subnets of Traefik's trusted networks to the edge's trusted ranges. A tunnel there would
 * otherwise lose its trust, because the edge trusts an overlay network only if a range names it exactly.
 *
 * @param created - meshd's networks, with those that the move has created.
 */
export function trustAfterMove(
  traefik: ServiceSpec,
  sides: BothSides,
  created: readonly ApiNetwork[],
): Pick<EdgeSettings, 'Trust' | 'ProxyProtocolTrust'> {
  const { Trust, ProxyProtocolTrust = [] } = sides.here.edge
  const extend = (trust: readonly string[]): string[] => {
    const added = networksToTrust(traefik, sides, trust).flatMap((it) => newSubnetsOf(it, created))
    return [...new Set([...trust, ...added])]
  }
  return { Trust: extend(Trust), ProxyProtocolTrust: extend(ProxyProtocolTrust) }
}

/** Names the address from which the edge dials each of the services, in one sentence for each network. */
export function describeEdgeAddresses(
  specs: readonly ServiceSpec[],
  sides: BothSides,
  created: readonly ApiNetwork[],
): string[] {
  const byNetwork = Map.groupBy(specs, (spec) => dialledNetworkOf(spec, sides))
  return [...byNetwork].flatMap(([network, services]) => {
    const [subnet] = network ? newSubnetsOf(network, created) : []
    if (network === undefined || subnet === undefined) return []

    const names = services.map(({ Name }) => Name).join(', ')
    return `${names} will see the proxy at ${engineRange(subnet).gateway}, on the network ${network.Name}`
  })
}

/** Returns the network that the labels or the settings choose, else the first by name that is not internal. */
function dialledNetworkOf(spec: ServiceSpec, sides: BothSides): ApiNetwork | undefined {
  const overlays = overlaysOf(spec, sides).toSorted((a, b) => (a.Name < b.Name ? -1 : 1))
  const preferred = preferredNetworkNames(spec.Labels ?? {}, sides.here.edge.Network).flatMap(
    (name) => overlays.filter(({ Name }) => Name === name),
  )
  return preferred[0] ?? overlays.find(({ Internal }) => !Internal)
}
