// Chooses the sites and ports that a move asks. It is pure.
import { compileSpecs, type SwarmMove } from '#model/access/swarm-move.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isBuiltInEntryPoint, type EdgeSettings } from '#model/edge/settings.ts'
import { sitesOf, type SiteList, type SitePort } from '../migration/sites.ts'
import { routedHostsOf } from './links.ts'
import type { BothSides, MovingService } from './plan.ts'
import type { MoveSelection } from './selection.ts'
import { hostOf } from './swarm.ts'
import { traefikStateOf, type TraefikState } from './traefik-plan.ts'
import { hostsIn } from './volumes.ts'

/** A Traefik whose sites a move can affect, with its configuration in the edge's form. */
export interface AskedTraefik extends TraefikState {
  readonly settings: EdgeSettings
}

const portsOf = ({ EndpointSpec }: ServiceSpec) => EndpointSpec?.Ports ?? []

const isInHostMode = (spec: ServiceSpec): boolean =>
  portsOf(spec).some(({ PublishMode }) => PublishMode === 'host')

/** Lists the published ports of a service. A host-mode port is asked on each machine that had a task. */
function sitePortsOf({ Spec, Endpoint, places }: MovingService, { here }: BothSides): SitePort[] {
  const nodes = here.nodes.filter((node) => hostsIn(places).includes(hostOf(node)))
  return (Endpoint?.Ports ?? portsOf(Spec)).flatMap(
    ({
      PublishedPort: port,
      Protocol: protocol = 'tcp',
      TargetPort,
      PublishMode,
    }): SitePort | SitePort[] => {
      if (!port || places.length === 0) return []
      if (PublishMode !== 'host') return { port, protocol, targetPort: TargetPort }
      return nodes.map(({ Status }) => ({ port, protocol, address: Status.Addr }))
    },
  )
}

/** Lists the ports of the moving services, and all sites and ports of Traefik. */
export function sitesOfMove(
  sides: BothSides,
  services: readonly MovingService[],
  move: SwarmMove,
  traefik: AskedTraefik | null,
): SiteList {
  const ports = services.flatMap((it) => (it.ID === traefik?.id ? [] : sitePortsOf(it, sides)))
  if (traefik === null) {
    const { sites, unchecked } = sitesOf(null, ports)
    const hosts = services.flatMap(({ Spec }) => routedHostsOf(Spec, sides.here.edge))
    return {
      sites,
      unchecked: [
        ...unchecked,
        ...new Set(hosts.map((host) => `host ${host}: its proxy is not known`)),
      ],
    }
  }

  const published = portsOf(traefik.spec).flatMap(
    ({ PublishedPort: port, Protocol: protocol = 'tcp' }) => (port ? { port, protocol } : []),
  )
  const { routes } = compileSpecs(traefik.settings, [
    ...move.inCluster,
    ...move.inSwarm,
    ...move.moving.swarm,
  ])
  const entryPoints = routes.entryPoints.filter(({ port }) =>
    published.some((it) => it.port === port),
  )

  // The site of a TCP route knows that route's allow list, so a bare port must not replace it.
  const served = { ...routes, entryPoints }
  const dialled = sitesOf(served).sites.flatMap(({ kind, port }) => (kind === 'tcp' ? port : []))
  return sitesOf(served, [...published.filter(({ port }) => !dialled.includes(port)), ...ports])
}

/** Returns the address of a machine with Traefik, if Traefik does not answer on every machine. */
export function traefikAddressOf(
  { spec, servers }: TraefikState,
  { here }: BothSides,
): string | undefined {
  return isInHostMode(spec) && servers.length < here.nodes.length
    ? servers[0]?.Status.Addr
    : undefined
}

/**
 * Lists the ports that meshd takes over from the engine, so that a node's firewall begins to apply.
 * Without `nodeIds`, they are open on all nodes.
 */
export function portsTakenBy(
  { isBack, services, role }: MoveSelection,
  sides: BothSides,
): { readonly ports: readonly SitePort[]; readonly nodeIds?: readonly string[] }[] {
  if (isBack) return []
  const inMesh = services.flatMap((it) => sitePortsOf(it, sides)).filter(({ address }) => !address)
  if (role.kind === 'none' || role.kind === 'unaffected') return [{ ports: inMesh }]

  const { spec, servers, phase } = traefikStateOf(role.service, sides)
  const ports = sides.here.edge.EntryPoints.filter(({ Name }) =>
    isBuiltInEntryPoint(Name) ? !phase : role.kind === 'moves',
  )
    .filter(({ Port }) => portsOf(spec).some(({ PublishedPort }) => PublishedPort === Port))
    .map(({ Port, Protocol }) => ({ port: Port, protocol: Protocol }))
  return [
    { ports: inMesh },
    { ports, ...(isInHostMode(spec) && { nodeIds: servers.map(({ ID }) => ID) }) },
  ]
}
