// Reads what Traefik has as a stand-alone container, and judges what depends on that.
import type { ContainerInfo, ContainerInspectInfo, NetworkInspectInfo, PortMap } from 'dockerode'
import { posix } from 'node:path'
import { dockerHostName } from '#model/edge/settings.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import type { HttpClient } from '../../api-client/http-client.ts'
import { note, risk, type Concern } from '../migration/plan.ts'
import { getFromEngine } from './find-traefik.ts'

/** Traefik's container, with the rest of its engine. */
export interface TraefikContainer {
  readonly name: string
  readonly info: ContainerInspectInfo
  /** The other containers that run. */
  readonly neighbours: readonly ContainerInfo[]
  readonly networks: readonly NetworkInspectInfo[]
}

/** Reads a container by its name or id. Returns null if there is none, or if it is a service's task. */
export async function readContainer(
  engine: HttpClient,
  reference: string,
): Promise<TraefikContainer | null> {
  const path = `/containers/${encodeURIComponent(reference)}/json`
  const info = await getFromEngine<ContainerInspectInfo>(engine, path).catch(nullIfNotFound)
  if (info === null || info.Config.Labels?.['com.docker.swarm.service.id']) return null

  const running = await getFromEngine<ContainerInfo[]>(engine, '/containers/json')
  const networks = await getFromEngine<NetworkInspectInfo[]>(engine, '/networks')
  const neighbours = running.filter(({ Id }) => Id !== info.Id)
  return { name: info.Name.slice(1), info, neighbours, networks }
}

/** Reads the host's paths of a container's binds and volumes, by their paths in the container. It may be a task. */
export async function readMounts(engine: HttpClient, id: string): Promise<Record<string, string>> {
  const { Mounts } = await getFromEngine<ContainerInspectInfo>(engine, `/containers/${id}/json`)
  return Object.fromEntries(
    Mounts.filter(({ Source }) => Source).map(({ Destination, Source }) => [Destination, Source]),
  )
}

/** Inspects the running containers that share a network with Traefik. */
export async function readPeers(
  engine: HttpClient,
  { info, neighbours }: TraefikContainer,
): Promise<ContainerInspectInfo[]> {
  const networks = Object.keys(info.NetworkSettings.Networks ?? {})
  const peers: ContainerInspectInfo[] = []
  for (const { Id, NetworkSettings } of neighbours) {
    if (!networks.some((name) => NetworkSettings.Networks?.[name])) continue
    const path = `/containers/${Id}/json`
    const peer = await getFromEngine<ContainerInspectInfo>(engine, path).catch(nullIfNotFound)
    if (peer !== null) peers.push(peer)
  }
  return peers
}

/** Returns the container's first IPv4 address, or undefined if it is stopped or on the host's network. */
export const addressOfContainer = ({ info }: TraefikContainer): string | undefined =>
  Object.values(info.NetworkSettings.Networks ?? {}).find(({ IPAddress }) => IPAddress)?.IPAddress

/** Whether the container publishes a TCP port on all addresses of its host. */
export function isPublishedOn(
  { info }: TraefikContainer,
  innerPort: number,
  hostPort: number,
  addresses: readonly string[] = [],
): boolean {
  const ports: PortMap = info.HostConfig.PortBindings ?? {}
  return (ports[`${innerPort}/tcp`] ?? []).some(
    ({ HostIp = '', HostPort }) =>
      Number(HostPort) === hostPort && ['', '0.0.0.0', '::', ...addresses].includes(HostIp),
  )
}

const nameOf = ({ Names, Id }: ContainerInfo): string => Names.at(-1)?.slice(1) ?? Id

/** Lists what needs Traefik's container, and what the edge cannot replace. */
export function findStopObstacles({
  name,
  info,
  neighbours,
  networks,
}: TraefikContainer): string[] {
  const obstacles: string[] = []
  for (const { Name, Driver } of networks) {
    const endpoint = info.NetworkSettings.Networks?.[Name]
    if (endpoint === undefined || !['macvlan', 'ipvlan'].includes(Driver)) continue
    obstacles.push(
      `${name} has ${endpoint.IPAddress || 'an address'} on the ${Driver} network ${Name}, which the edge cannot take; after an import without --switch, stop Traefik, and make that a floating address with \`meshctl address add\``,
    )
  }

  for (const neighbour of neighbours) {
    const [, owner] = /^container:(.+)$/.exec(neighbour.HostConfig.NetworkMode) ?? []
    if (owner === undefined || (owner !== name && !info.Id.startsWith(owner))) continue
    obstacles.push(
      `${nameOf(neighbour)} uses the network stack of ${name}, and would lose it; replace its network_mode by a network of Traefik`,
    )
  }

  if (info.HostConfig.NetworkMode?.startsWith('container:')) {
    obstacles.push(
      `${name} listens in the network stack of another container, where the edge cannot; move that container's VPN or tunnel to the host, and publish Traefik's ports`,
    )
  }
  if (info.HostConfig.AutoRemove) {
    obstacles.push(
      `${name} was started with --rm, so stopping it would leave no way back; start it without that flag`,
    )
  }
  return obstacles
}

/** Reports Traefik's `extra_hosts`. An entry is a risk if the `dynamic` document or a label dials it. */
export function checkExtraHosts(
  { info, neighbours }: TraefikContainer,
  dynamic: unknown,
): Concern[] {
  const declared = JSON.stringify([dynamic, info.Config.Labels, neighbours.map((it) => it.Labels)])
  const targets = declared.toLowerCase().matchAll(/[".](?:url|address)":"(?:\w+:\/\/)?([\w.-]+)/g)
  const dialled = new Set([...targets].map(([, host]) => host))

  const entries: string[] = info.HostConfig.ExtraHosts ?? []
  return entries.flatMap((entry) => {
    const [host = ''] = entry.toLowerCase().split(/[:=]/)
    // The import has a setting for this name.
    if (host === dockerHostName) return []
    const text = `the edge lacks ${entry} of Traefik's extra_hosts`
    const remedy = `write the address where a route dials ${host}, or accept this if the nodes resolve that name alike`
    return dialled.has(host)
      ? risk('option', `extra_hosts.${host}`, `${text}; ${remedy}`)
      : note(text)
  })
}

const isWithin = (folder: string, path: string): boolean => `${path}/`.startsWith(`${folder}/`)

/** Returns a note for each other container that mounts one of Traefik's `acme.json` files. */
export function findCertificateReaders(
  { info, neighbours }: TraefikContainer,
  storages: Iterable<string>,
): string[] {
  const mounts = info.Mounts.toSorted((a, b) => b.Destination.length - a.Destination.length)
  // Several resolvers may share a file.
  return [...new Set(storages)].flatMap((storage) => {
    const path = posix.resolve(info.Config.WorkingDir || '/', storage)
    const mount = mounts.find(({ Destination }) => isWithin(Destination, path))
    if (mount === undefined) return []

    const onHost = posix.join(mount.Source, posix.relative(mount.Destination, path))
    // The engine's list may lack the path of a volume.
    const hasFile = ({ Name, Source }: ContainerInfo['Mounts'][number]): boolean =>
      Name ? Name === mount.Name : Source !== '' && isWithin(Source, onHost)
    return neighbours
      .filter(({ Mounts }) => Mounts.some(hasFile))
      .map(
        (reader) =>
          `${nameOf(reader)} mounts ${path}, which gets no renewals without Traefik; give it the files of \`meshctl cert export\``,
      )
  })
}
