// Finds the applications on Traefik's own machine, such as Home Assistant. They saw Traefik at its address
// on a bridge, and see the edge at an address of the machine, which they may not trust. It is pure.
import { isIPv4 } from 'node:net'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { listOf } from '#model/formats/words.ts'
import { dockerHostName } from '#model/edge/settings.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { bridgeGatewayOf } from '#model/task-addresses.ts'
import { routerNameOf } from './route-sites.ts'
import type { SwitchFacts } from './switch-plan.ts'

/** A router that leads to the host, and what the operator must change in its application. */
export interface HostTarget {
  readonly router: ApiRouter
  readonly advice: string
}

/** Lists the HTTP routers whose application will see the proxy at an address of the machine. */
export function findHostTargets(facts: SwitchFacts, routers: readonly ApiRouter[]): HostTarget[] {
  if (facts.container.info.HostConfig.NetworkMode === 'host') return []

  return routers.flatMap((router) => {
    const { Protocol, State, Targets = [] } = router
    if (Protocol !== 'http' || State !== 'active') return []
    const sources = new Set(
      Targets.flatMap((it) => sourcesFor(parseHostPort(it)?.host ?? '', facts)),
    )
    if (sources.size === 0) return []

    const advice = `the application of route ${routerNameOf(router)} is on the host, and sees the edge at ${listOf([...sources])}; if it has a list of trusted proxies, add that there`
    return { router, advice }
  })
}

/** Lists the addresses from which the edge reaches a target. The list is empty unless the target is on the host. */
function sourcesFor(
  host: string,
  { container, node, edgeNodes, hostAddresses }: SwitchFacts,
): string[] {
  // The engine masquerades a connection to a bridge's gateway, and Linux picks the machine's first address for that.
  const masqueraded =
    hostAddresses.find((it) => isIPv4(it) && !isLoopbackIp(it)) ?? node.Status.Addr

  // A container is dialled by its own node, at a gateway.
  const named = container.neighbours.find(({ Names }) => Names.includes(`/${host}`))
  if (named !== undefined) return named.HostConfig.NetworkMode === 'host' ? [masqueraded] : []

  // A server of the dynamic file is dialled by each node of the edge.
  const otherNodes = edgeNodes.filter(({ ID }) => ID !== node.ID).map(({ Status }) => Status.Addr)
  const gateways = container.networks
    .filter(({ Driver }) => Driver === 'bridge')
    .flatMap(({ IPAM }) => IPAM?.Config?.map((config) => bridgeGatewayOf(config) || null) ?? [])
  if (host === dockerHostName || gateways.includes(host)) return [masqueraded, ...otherNodes]
  if (hostAddresses.includes(host)) return [host, ...otherNodes]

  const isNamedLikeNode = host.split('.')[0] === node.Description.Hostname.split('.')[0]
  return isNamedLikeNode ? [node.Status.Addr, ...otherNodes] : []
}
