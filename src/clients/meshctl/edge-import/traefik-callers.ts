// Finds the containers that reach Traefik in a way that the edge's aliases do not replace. It is pure.
import type { ContainerInspectInfo } from 'dockerode'
import type { EdgeAlias } from '#model/edge/aliases/alias.ts'
import type { ApiAliasStatus } from '#model/responses/extensions.ts'
import { hostsInText, portsInTexts, textsOfProcess } from '../migration/named-hosts.ts'
import { note, risk, type Concern } from '../migration/plan.ts'
import type { TraefikContainer } from './traefik-container.ts'

/** Checks each of Traefik's networks, and the `peers` that share a network with it. */
export function checkContainerCallers(
  traefik: TraefikContainer,
  peers: readonly ContainerInspectInfo[],
  aliases: readonly EdgeAlias[],
): Concern[] {
  const { name, info, networks } = traefik
  const endpoints = info.NetworkSettings.Networks ?? {}

  // This engine does not list the members of an overlay network on other machines.
  const overlays = networks
    .filter(({ Name, Driver }) => Driver === 'overlay' && Name in endpoints)
    .map(({ Name }) => {
      const text = `the edge cannot join the Swarm's overlay network ${Name}, so nothing there reaches ${name} any more; connect its callers to a bridge network of Traefik`
      return risk('network', Name, text)
    })

  const fixed = aliases.flatMap(({ Addresses = [] }) => Addresses)
  const dynamic = Object.values(endpoints)
    .map(({ IPAddress }) => IPAddress)
    .filter((address) => address && !fixed.includes(address))
  const changing = note(
    `the edge may not get Traefik's dynamic address ${dynamic.join(', ')}; a container on that network that trusts it must trust the subnet instead`,
  )

  return [
    ...overlays,
    ...(dynamic.length > 0 ? [changing] : []),
    ...peers.flatMap((peer) => checkPeer(peer, name, aliases, dynamic)),
  ]
}

/**
 * Names the edge's address on each bridge where it is not Traefik's former address. The engine chooses it
 * only after Traefik has stopped. Without an alias of its own, the edge dials from the bridge's gateway.
 *
 * @param statuses - The aliases on Traefik's node.
 */
export function describeNewAddresses(
  { info, networks }: TraefikContainer,
  statuses: readonly ApiAliasStatus[],
): string[] {
  const endpoints = Object.entries(info.NetworkSettings.Networks ?? {})
  return endpoints.flatMap(([network, { IPAddress: former, Gateway }]) => {
    const isBridge = networks.some(({ Name, Driver }) => Name === network && Driver === 'bridge')
    const address = statuses.find(({ Network }) => Network === network)?.Addresses[0] ?? Gateway
    if (!isBridge || !address || address === former) return []
    return `On the network ${network}, applications now see the proxy at ${address}${former ? `, and not at ${former}` : ''}.`
  })
}

/** Returns the risks of one container. They quote no value, because a URL may have a password. */
function checkPeer(
  { Name, Config, Args, HostConfig, NetworkSettings }: ContainerInspectInfo,
  traefik: string,
  aliases: readonly EdgeAlias[],
  dynamicAddresses: readonly string[],
): Concern[] {
  const problems: string[] = []
  const links: string[] = HostConfig.Links ?? []
  const isLinked = links.some((link) => link.startsWith(`/${traefik}:`))
  if (isLinked && NetworkSettings.Networks['bridge']) {
    problems.push(
      `has a --link to ${traefik} on the default bridge, and cannot start without it; put both on another network, and remove the link`,
    )
  }

  const names = aliases.flatMap(({ Names, Addresses = [] }) => [...Names, ...Addresses])
  const served = aliases.flatMap(({ Ports = {} }) => Object.values(Ports))
  for (const { where, text } of textsOfProcess(Config.Env ?? [], Args ?? [])) {
    const lost = portsInTexts([text], names).filter((port) => !served.includes(port))
    if (lost.length > 0) {
      problems.push(
        `names port ${lost.join(', ')} of ${traefik} in ${where}, which the edge does not serve`,
      )
    }

    const address = hostsInText(text).find((host) => dynamicAddresses.includes(host))
    if (address !== undefined) {
      problems.push(
        `names ${address} in ${where}, which the edge may not get; make that a fixed address of ${traefik}`,
      )
    }
  }

  const caller = Name.slice(1)
  return problems.map((text) => risk('link', `${caller}:${traefik}`, `${caller} ${text}`))
}
