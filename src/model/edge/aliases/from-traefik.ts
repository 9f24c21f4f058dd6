// Derives the aliases with which the edge takes the place of Traefik's container or service.
import { besideSwarmSuffix, overlayLabel } from '../../network.ts'
import { aliasNamePattern, type EdgeAlias } from './alias.ts'

/** Traefik's port inside its container, by the edge's name of the entry point. */
type InnerPorts = NonNullable<EdgeAlias['Ports']>

interface InspectedEndpoint {
  readonly Aliases?: readonly string[] | null
  readonly IPAMConfig?: { readonly IPv4Address?: string; readonly IPv6Address?: string } | null
}

/** The part of `GET /containers/ID/json` that says how a container is reached. */
interface NamedContainer {
  readonly Id: string
  readonly Name: string
  readonly Config: { readonly Hostname?: string }
  readonly NetworkSettings: {
    readonly Networks: Readonly<Record<string, InspectedEndpoint>> | null
  }
}

/** The part of an item of `GET /networks` that says what kind of network it is. */
interface NetworkKind {
  readonly Name: string
  readonly Driver: string
  readonly Labels?: Readonly<Record<string, string>> | null | undefined
}

type NamedAttachments = readonly { readonly Target: string; readonly Aliases?: readonly string[] }[]

/** The part of a service's spec that says how it is reached. */
interface NamedService {
  readonly Name: string
  readonly TaskTemplate: { readonly Networks?: NamedAttachments }
  readonly Networks?: NamedAttachments
}

const validNames = (names: readonly string[]): string[] =>
  [...new Set(names)].filter((name) => aliasNamePattern.test(name))

/**
 * Returns an alias for each bridge network of a container, which may be stopped. The default bridge
 * gets none, because it has neither names nor fixed addresses.
 *
 * @param networks - The networks of the container's engine.
 * @param node - The id of the container's node.
 */
export function aliasesOfContainer(
  { Id, Name, Config, NetworkSettings }: NamedContainer,
  networks: readonly NetworkKind[],
  node: string,
  Ports: InnerPorts,
): EdgeAlias[] {
  const endpoints = Object.entries(NetworkSettings.Networks ?? {})
  return endpoints.flatMap(([Network, { Aliases, IPAMConfig }]): EdgeAlias | [] => {
    const network = networks.find((it) => it.Name === Network)
    if (network?.Driver !== 'bridge' || Network === 'bridge') return []

    const all = [Name.slice(1), ...(Aliases ?? []), Config.Hostname ?? '']
    const Names = validNames(all).filter((name) => name !== Id.slice(0, 12))
    if (network.Labels?.[overlayLabel] !== undefined) {
      const end = Network.endsWith(besideSwarmSuffix) ? -besideSwarmSuffix.length : undefined
      return { Network: Network.slice(0, end), Names, Ports }
    }

    const Addresses = [IPAMConfig?.IPv4Address, IPAMConfig?.IPv6Address].flatMap((it) => it || [])
    return { Network, Node: node, Names, ...(Addresses.length > 0 && { Addresses }), Ports }
  })
}

/**
 * Returns an alias for each overlay network of a service.
 *
 * @param nameOf - Returns the name of the network with an id, or undefined to leave it out.
 */
export function aliasesOfService(
  { Name, TaskTemplate, Networks }: NamedService,
  nameOf: (id: string) => string | undefined,
  Ports: InnerPorts,
): EdgeAlias[] {
  return (TaskTemplate.Networks ?? Networks ?? []).flatMap(({ Target, Aliases = [] }) => {
    const Network = nameOf(Target)
    if (Network === undefined || ['host', 'bridge', 'ingress'].includes(Network)) return []
    return { Network, Names: validNames([Name, ...Aliases]), Ports }
  })
}
