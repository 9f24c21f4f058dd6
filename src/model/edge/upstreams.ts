// Resolves references to backends, and collects the upstreams that routes use.
import { formatHostPort, type HostPort } from '#mesh/base/host-port.ts'
import {
  isSameDeclaration,
  type BackendDeclaration,
  type EdgeContainer,
  type EdgeService,
  type RouteProtocol,
  type ServersTransport,
} from './declarations.ts'
import type { HttpOrigin } from './http-url.ts'
import { labelProviderOf, stackKeyOf } from './ownership.ts'
import { meaningsOf, splitReference } from './reference.ts'

/** One port of one service behind an upstream. */
export interface UpstreamMember {
  readonly serviceId: string
  readonly serviceName: string
  readonly port: number
  readonly isOnHostNetwork: boolean
  /** Its weight is 0, so its tasks get no requests. */
  readonly isIdle?: true
  /** Set if it is no service but a stand-alone container. */
  readonly container?: EdgeContainer
}

/**
 * A backend that routes forward to, with the services or servers behind it, but without their
 * tasks.
 */
export interface EdgeUpstream {
  /** The upstream's identifier, `PROTOCOL/NAME`. A task's route port has the same name. */
  readonly key: string
  readonly backend: BackendDeclaration
  readonly transport: ServersTransport
  /** The services that declare the backend, oldest first, or that the dynamic file names. */
  readonly members: readonly UpstreamMember[]
  /** The servers of the dynamic file that are outside the cluster. */
  readonly servers?: readonly HostPort[]
}

/** The key of a backend's upstream. */
export const upstreamKey = (protocol: RouteProtocol, name: string): string => `${protocol}/${name}`

/** The keys of the upstreams that a reference of `user` may mean, the likeliest first. */
export const keysOfReference = (
  user: EdgeService,
  protocol: RouteProtocol,
  reference: string,
): string[] =>
  meaningsOf(reference, labelProviderOf(user)).map((one) =>
    upstreamKey(protocol, one.replace(/@swarm$/, '')),
  )

/** The key that a backend has for one stack, if it is kept apart from others with its name. */
const separateKey = (key: string, service: EdgeService): string =>
  `${key}@stack/${stackKeyOf(service)}`

const notForContainers = "leads to the tasks of a service, which a container's labels cannot name"

interface Backend {
  readonly backend: BackendDeclaration
  readonly members: UpstreamMember[]
}

/**
 * Registers the backends of all exposed services, and resolves references to them into upstreams.
 */
export class UpstreamRegistry {
  readonly #backends = new Map<string, Backend>()
  readonly #used = new Map<string, EdgeUpstream>()
  /** `SERVICE_ID KEY` of the backends that lost to an older service. */
  readonly #rejected = new Set<string>()
  #hasSeparate = false
  readonly #services: readonly EdgeService[]
  readonly #containers: readonly EdgeService[]
  readonly #transports: ReadonlyMap<string, ServersTransport>
  readonly #defaultTransport: ServersTransport

  /** @param services - All services, oldest first, including those that are not exposed. */
  constructor(
    services: readonly EdgeService[],
    transports: ReadonlyMap<string, ServersTransport>,
    defaultTransport: ServersTransport,
  ) {
    this.#services = services.filter(({ container }) => !container)
    this.#containers = services.filter(({ container }) => container)
    this.#transports = transports
    this.#defaultTransport = defaultTransport
  }

  /** The upstreams that references have been resolved to, in the order of their first use. */
  get used(): EdgeUpstream[] {
    return [...this.#used.values()]
  }

  /**
   * Registers a backend. As in Traefik, services that declare the same one are balanced together.
   *
   * @param isSeparate - Only the stack of the service gets it under its name.
   * @returns A problem if an older service declares it differently, otherwise null.
   */
  add(service: EdgeService, backend: BackendDeclaration, isSeparate: boolean): string | null {
    const common = upstreamKey(backend.protocol, backend.name)
    const key = isSeparate ? separateKey(common, service) : this.#keyFor(service, common)
    this.#hasSeparate ||= isSeparate
    const known = this.#backends.getOrInsertComputed(key, () => ({ backend, members: [] }))
    const [oldest] = known.members
    if (
      oldest !== undefined &&
      !isSameDeclaration(sharedPartOf(known.backend), sharedPartOf(backend))
    ) {
      this.#rejected.add(`${service.id} ${key}`)
      return `${backend.protocol} service ${backend.name} is defined differently by ${oldest.serviceName}; rename it`
    }
    known.members.push({
      ...memberOf(service, backend.port),
      ...(backend.isIdle && { isIdle: true }),
    })
    return null
  }

  /** Registers a backend of the dynamic file. */
  addFromFile(backend: BackendDeclaration): void {
    this.#backends.set(upstreamKey(backend.protocol, backend.name), { backend, members: [] })
  }

  /** Returns the upstream that a router of `user` names, or a problem. */
  resolve(user: EdgeService, protocol: RouteProtocol, reference: string): EdgeUpstream | string {
    const upstream = this.#resolve(user, protocol, reference)
    const isRefused =
      user.container &&
      typeof upstream !== 'string' &&
      upstream.members.some((one) => !one.container)
    return isRefused ? `${reference} ${notForContainers}` : upstream
  }

  #resolve(user: EdgeService, protocol: RouteProtocol, reference: string): EdgeUpstream | string {
    const { name } = splitReference(reference)
    const keys = keysOfReference(user, protocol, reference).map((one) => this.#keyFor(user, one))
    const key = keys.find((one) => this.#backends.has(one)) ?? ''
    const known = this.#backends.get(key)
    if (known === undefined) return `its service ${reference} does not exist`
    if (this.#rejected.size > 0 && this.#rejected.has(`${user.id} ${key}`)) {
      return `its service ${name} belongs to ${known.members[0]?.serviceName}`
    }
    const transport = this.#transportOf(known.backend)
    if (transport === undefined) {
      return `the servers transport ${known.backend.transport} does not exist; define it with \`meshctl edge apply\``
    }
    const { backend, members } = known
    if (backend.servers !== undefined) return this.#resolveServers({ key, backend, transport })
    return this.#used.getOrInsertComputed(key, () => reuse({ key, backend, transport, members }))
  }

  /**
   * Returns the upstream for the address of a forward authentication, if its host is a service.
   *
   * @param owner - The service that defines the middleware, or null for the dynamic file.
   * @returns Null if no service has that name, or a problem if several have it.
   */
  resolveAddress(
    { host, port, scheme }: HttpOrigin,
    owner: EdgeService | null,
    skipsVerification: boolean,
  ): EdgeUpstream | string | null {
    const service = this.#findService(host, owner)
    if (typeof service !== 'object') return service ?? null
    if (owner?.container && !service.container) return `${host} ${notForContainers}`
    const name = `${scheme}://${host}:${port}/${service.container ? service.id : service.name}${skipsVerification ? '?insecure' : ''}`
    const key = upstreamKey('http', name)
    return this.#used.getOrInsertComputed(key, () => ({
      key,
      backend: { protocol: 'http', name, port, scheme, passesHostHeader: true },
      transport: { skipsVerification, serverName: host },
      members: [memberOf(service, port)],
    }))
  }

  #keyFor(user: EdgeService, key: string): string {
    if (!this.#hasSeparate) return key
    const separate = separateKey(key, user)
    return this.#backends.has(separate) ? separate : key
  }

  /**
   * Builds the upstream of a backend of the dynamic file, or returns a problem. A server whose host
   * is the name of a service stands for the tasks of that service.
   */
  #resolveServers(
    upstream: Pick<EdgeUpstream, 'key' | 'backend' | 'transport'>,
  ): EdgeUpstream | string {
    const known = this.#used.get(upstream.key) ?? this.#used.get(`${upstream.key}@docker`)
    if (known !== undefined) return known
    const members = new Map<string, UpstreamMember>()
    const servers = new Map<string, HostPort>()
    for (const server of upstream.backend.servers ?? []) {
      const service = this.#findService(server.host, null)
      if (typeof service === 'string') return service
      if (service === undefined) servers.set(formatHostPort(server), server)
      else members.set(service.id, memberOf(service, server.port))
    }
    const found = { members: [...members.values()], servers: [...servers.values()] }
    // The routes of services keep the upstream without containers, so the two need different keys.
    const key = found.members.some((one) => one.container) ? `${upstream.key}@docker` : upstream.key
    return this.#used.getOrInsert(key, { ...upstream, ...found, key })
  }

  /**
   * Finds the service or container that a host name means. Returns a problem if several have the
   * name.
   */
  #findService(host: string, owner: EdgeService | null): EdgeService | string | undefined {
    const services = this.#findServices(host.replace(/^tasks\./, ''), owner)
    const containers =
      services.length > 0 && !owner?.container ? [] : this.#findContainers(host, owner)
    const found = containers.length > 0 ? containers : services
    if (found.length <= 1) return found[0]
    return `${host} may be ${found.map(({ name }) => name).join(' or ')}; use the full name`
  }

  /**
   * Lists the stand-alone containers that a host name may mean. A name with a dot is left to the
   * DNS. Of the replicas of a Compose service, only the oldest counts.
   */
  #findContainers(host: string, owner: EdgeService | null): EdgeService[] {
    if (/\.|^localhost$/.test(host) || (owner !== null && !owner.container)) return []
    const isNamed = ({ container }: EdgeService): boolean => container?.name.toLowerCase() === host
    const found = this.#containers
      .filter((one) => isNamed(one) || one.aliases.some((alias) => alias.toLowerCase() === host))
      .filter(({ stack }) => owner === null || stack === owner.stack)
    return [...Map.groupBy(found, ({ stack }) => stack).values()].flatMap((ofNode) => {
      const replicas = Map.groupBy(ofNode, ({ container }) => container?.defaultName)
      return ofNode.find(isNamed) ?? [...replicas.values()].flatMap((all) => all.slice(0, 1))
    })
  }

  /**
   * Lists the services that a host name may mean, by full name, alias or name within their stack. A
   * short name of an unrelated stack does not count: that service must not decide on access.
   */
  #findServices(host: string, owner: EdgeService | null): EdgeService[] {
    const isHost = (name: string): boolean => name.toLowerCase() === host
    const byShortName = this.#services.filter(
      (service) =>
        service.aliases.some(isHost) ||
        (service.name.startsWith(`${service.stack}_`) &&
          isHost(service.name.slice(service.stack.length + 1))),
    )
    const candidates = [
      byShortName.filter((service) => service.stack !== '' && service.stack === owner?.stack),
      this.#services.filter(({ name }) => isHost(name)),
      byShortName.filter(
        ({ networks }) => owner?.networks.some((id) => networks.includes(id)) ?? true,
      ),
    ]
    return candidates.find((services) => services.length > 0) ?? []
  }

  #transportOf({ transport }: BackendDeclaration): ServersTransport | undefined {
    if (transport === undefined || transport === 'default@internal') return this.#defaultTransport
    return this.#transports.get(transport.replace(/@file$/, ''))
  }
}

/** What the services that are balanced together must agree on. */
const sharedPartOf = ({ port: _port, isIdle: _isIdle, ...shared }: BackendDeclaration): object =>
  shared

const lastUpstreams = new WeakMap<BackendDeclaration, EdgeUpstream>()

/** Returns the upstream of the last compilation if it is equal, because results are cached by it. */
function reuse(upstream: EdgeUpstream): EdgeUpstream {
  const { key, backend, transport, members } = upstream
  const last = lastUpstreams.get(backend)
  // A backend always has its own service as the first member.
  const isSame =
    last?.transport === transport &&
    last.key === key &&
    last.members.length === members.length &&
    (members.length === 1 || isSameDeclaration(last.members, members))
  if (isSame) return last
  lastUpstreams.set(backend, upstream)
  return upstream
}

const memberOf = (
  { id, name, isOnHostNetwork, container }: EdgeService,
  port: number,
): UpstreamMember => ({
  serviceId: id,
  serviceName: name,
  isOnHostNetwork,
  port,
  ...(container && { container }),
})
