// Resolves references to backends, and the addresses of logins, into upstreams.
import { formatHostPort, type HostPort } from '#mesh/base/host-port.ts'
import { jsonEqual } from '../../json-equal.ts'
import {
  fileOwner,
  hasSameItems,
  isSameDeclaration,
  type BackendDeclaration,
  type EdgeContainer,
  type EdgeService,
  type RouteProtocol,
  type ServersTransport,
} from '../declarations.ts'
import type { HttpOrigin } from '../http-url.ts'
import { isSameOwner, ownerKeyOf } from '../ownership.ts'
import type { Declared } from '../read/active-declarations.ts'
import { qualifyReference } from '../read/reference.ts'
import { dockerHostName, type EdgeSettings } from '../settings.ts'
import type { HostNames } from './hosts.ts'
import { describeClash, innerUserOf, NameTable, type Definitions, type NameUser } from './names.ts'

/** One port of one service behind an upstream. */
export interface UpstreamMember {
  readonly serviceId: string
  readonly serviceName: string
  readonly port: number
  /** The name of that port among the route ports of the service's tasks. */
  readonly portName: string
  readonly isOnHostNetwork: boolean
  /** Its weight is 0, so its tasks get no requests. */
  readonly isIdle?: true
  /** A URL names it. Traefik dials such a container whatever its health. */
  readonly isNamedByUrl?: true
  /** Set if it is no service but a stand-alone container. */
  readonly container?: EdgeContainer
}

/**
 * A backend that routes forward to, with the services or servers behind it, but without their
 * tasks.
 */
export interface EdgeUpstream {
  /** The upstream's identifier, `PROTOCOL/NAME`, followed by the owner for a backend of labels. */
  readonly key: string
  readonly backend: BackendDeclaration
  readonly transport: ServersTransport
  /** The services that declare the backend, or that the dynamic file names. */
  readonly members: readonly UpstreamMember[]
  /** The servers of the dynamic file that are outside the cluster. */
  readonly servers?: readonly HostPort[]
}

/** Joins a backend's protocol and name. The result names a task's route port, and begins an upstream's key. */
export const upstreamKey = (protocol: RouteProtocol, name: string): string => `${protocol}/${name}`

/** Identifies an upstream's counters: its first service or container, or else its name in the dynamic file. */
export const backendIdOf = ({ members, backend }: EdgeUpstream): string =>
  members[0]?.serviceId ?? backend.name.slice(-128)

/** Whether an upstream has the tasks of a service, and not only containers or servers. */
export const leadsToService = ({ members }: EdgeUpstream): boolean =>
  members.some(({ container }) => container === undefined)

/** Returns what backends must agree on to be balanced together. The first backend decides on the health check. */
export const sharedPartOf = ({
  name: _name,
  port: _port,
  isIdle: _isIdle,
  healthCheck: _check,
  ...shared
}: BackendDeclaration): object => shared

const notForContainers = "leads to the tasks of a service, which a container's labels cannot name"

const verifiedTransport = { skipsVerification: false }
const unverifiedTransport = { skipsVerification: true }

/** The backends of all exposed services and of the dynamic file. */
export class UpstreamRegistry {
  readonly names: NameTable<BackendDeclaration>
  /** The upstreams so far. Only those of the dynamic file differ for a user that sees containers. */
  readonly #resolved = new Map<Definitions<BackendDeclaration>, EdgeUpstream | string>()
  readonly #withContainers = new Map<Definitions<BackendDeclaration>, EdgeUpstream | string>()
  readonly #hosts: HostNames
  readonly #transports: ReadonlyMap<string, ServersTransport>
  readonly #defaultTransport: ServersTransport

  constructor(
    settings: EdgeSettings,
    backends: readonly Declared<BackendDeclaration>[],
    transports: ReadonlyMap<string, ServersTransport>,
    hosts: HostNames,
  ) {
    this.names = new NameTable(settings)
    this.#hosts = hosts
    this.#transports = transports
    this.#defaultTransport = settings.InsecureSkipVerify ? unverifiedTransport : verifiedTransport
    for (const backend of backends) {
      this.names.add(qualifyReference(backend.declaration.name, 'swarm'), backend)
    }
  }

  /** Returns the upstream that a reference of `user` names, a problem, or undefined if nothing has the name. */
  resolve(
    user: NameUser,
    protocol: RouteProtocol,
    reference: string,
  ): EdgeUpstream | string | undefined {
    const definitions = this.names.find(user, protocol, reference)
    if (definitions === undefined) return undefined

    const [{ service, declaration: backend }] = definitions
    const transport = this.#transportOf(backend)
    if (transport === undefined) {
      return `the servers transport ${backend.transport} does not exist; define it with \`meshctl edge apply\``
    }

    const cache =
      service === fileOwner && user.seesContainers ? this.#withContainers : this.#resolved
    const upstream = cache.getOrInsertComputed(definitions, () =>
      service === fileOwner
        ? this.#resolveServers(backend, transport, innerUserOf(user, fileOwner))
        : balanceTogether(definitions, transport),
    )
    const isRefused =
      user.service.container && typeof upstream !== 'string' && leadsToService(upstream)
    return isRefused ? `${reference} ${notForContainers}` : upstream
  }

  /**
   * Returns the upstream and the server for the address of a forward authentication, if its host is a service,
   * a container or `host.docker.internal`.
   *
   * @returns Null if nothing has that name, or a problem if several services have it.
   */
  resolveAddress(
    { host, port, scheme }: HttpOrigin,
    user: NameUser,
    skipsVerification: boolean,
  ): { upstream: EdgeUpstream; server?: EdgeService } | string | null {
    const replicas = host === dockerHostName ? [] : this.#hosts.find(host, user)
    if (typeof replicas !== 'object') return replicas ?? null
    const [server] = replicas
    if (user.service.container && server && !server.container) return `${host} ${notForContainers}`

    const target = server?.container ? ownerKeyOf(server) : (server?.name ?? '')
    const name = `${scheme}://${host}:${port}/${target}${skipsVerification ? '?insecure' : ''}`
    const key = upstreamKey('http', name)
    const upstream: EdgeUpstream = {
      key,
      backend: { protocol: 'http', name, port, scheme, passesHostHeader: true },
      transport: { skipsVerification, serverName: host },
      members: replicas.map((one) => memberOfUrl(one, port, key)),
      ...(server === undefined && { servers: [{ host, port }] }),
    }
    return { upstream, ...(server && { server }) }
  }

  /**
   * Builds the upstream of a backend of the dynamic file, or returns a problem. A server whose host
   * is the name of a service stands for the tasks of that service.
   */
  #resolveServers(
    backend: BackendDeclaration,
    transport: ServersTransport,
    user: NameUser,
  ): EdgeUpstream | string {
    const name = upstreamKey(backend.protocol, backend.name)
    const members = new Map<string, UpstreamMember>()
    const servers = new Map<string, HostPort>()
    for (const server of backend.servers ?? []) {
      const replicas = this.#hosts.find(server.host, user)
      if (typeof replicas === 'string') return replicas
      if (replicas === undefined) servers.set(formatHostPort(server), server)
      for (const one of replicas ?? []) members.set(one.id, memberOfUrl(one, server.port, name))
    }

    const found = { members: [...members.values()], servers: [...servers.values()] }
    // The routes of services keep the upstream without containers, so the two need different keys.
    const key = found.members.some((one) => one.container) ? `${name}@docker` : name
    return reuseUpstream({ key, backend, transport, ...found })
  }

  #transportOf({ transport }: BackendDeclaration): ServersTransport | undefined {
    if (transport === undefined || transport === 'default@internal') return this.#defaultTransport
    return this.#transports.get(transport.replace(/@file$/, ''))
  }
}

/** Builds one upstream of the definitions of a name, as Traefik does. They must be of one owner, or of replicas. */
function balanceTogether(
  definitions: Definitions<BackendDeclaration>,
  transport: ServersTransport,
): EdgeUpstream | string {
  const [{ service, declaration: backend }, ...others] = definitions
  const different = others.find(
    (it) => !isSameDeclaration(sharedPartOf(it.declaration), sharedPartOf(backend)),
  )
  if (different) return `its service ${backend.name} ${describeClash(service, different.service)}`

  const foreign = others.filter((it) => !isSameOwner(it.service, service))
  const stranger = foreign.find(
    (it) => !isSameDeclaration(routingOf(it.service), routingOf(service)),
  )
  if (stranger) {
    return `its service ${backend.name} may be that of ${service.name} or of ${stranger.service.name}; rename one of the services`
  }

  // The key has the owner also while no other owner has the name, so another stack's deploy never changes it.
  const name = upstreamKey(backend.protocol, backend.name)
  const key = `${name} ${foreign.length > 0 ? 'replicas' : ownerKeyOf(service)}`
  const members = definitions.map(({ service: member, declaration: { port, isIdle } }) =>
    isIdle ? { ...memberOf(member, port, name), isIdle } : memberOf(member, port, name),
  )
  return reuseUpstream({ key, backend, transport, members })
}

/** Returns what replicas have in common. A router with the default rule follows from the service's name. */
const routingOf = ({ traefik: { routers, middlewares } }: EdgeService): object => [
  routers.filter(({ hasDefaultRule }) => !hasDefaultRule),
  middlewares,
]

/** By backend and key: the last upstream. A backend has at most two keys. */
const lastUpstreams = new WeakMap<BackendDeclaration, Map<string, EdgeUpstream>>()

/** Returns the upstream of the last compilation if it is equal, because results are cached by it. */
function reuseUpstream(upstream: EdgeUpstream): EdgeUpstream {
  const { key, backend, transport, members, servers = [] } = upstream
  const byKey = lastUpstreams.getOrInsertComputed(backend, () => new Map())
  const last = byKey.get(key)
  const isSame =
    last?.transport === transport &&
    hasSameItems(last.servers ?? [], servers) &&
    jsonEqual(last.members, members)
  if (isSame) return last
  byKey.set(key, upstream)
  return upstream
}

const memberOf = (
  { id, name, isOnHostNetwork, container }: EdgeService,
  port: number,
  portName: string,
): UpstreamMember => ({
  serviceId: id,
  serviceName: name,
  isOnHostNetwork,
  port,
  portName,
  ...(container && { container }),
})

const memberOfUrl = (service: EdgeService, port: number, portName: string): UpstreamMember => ({
  ...memberOf(service, port, portName),
  ...(service.container && { isNamedByUrl: true }),
})
