// Resolves references to backends, and collects the upstreams that routes use.
import { formatHostPort, type HostPort } from '#mesh/base/host-port.ts'
import {
  fileOwner,
  hasSameItems,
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
import { hasOwnBindings, type NameReference, type NameScope } from './scope/name-scope.ts'
import { dockerHostName } from './settings.ts'

/** One port of one service behind an upstream. */
export interface UpstreamMember {
  readonly serviceId: string
  readonly serviceName: string
  readonly port: number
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

/** Identifies an upstream's counters: its oldest service or container, or else its name in the dynamic file. */
export const backendIdOf = ({ members, backend }: EdgeUpstream): string =>
  members[0]?.serviceId ?? backend.name.slice(-128)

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
  /** The services of `members`, or the dynamic file. */
  readonly owners: EdgeService[]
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
  readonly #scope: NameScope
  readonly #transports: ReadonlyMap<string, ServersTransport>
  readonly #defaultTransport: ServersTransport

  constructor(
    scope: NameScope,
    transports: ReadonlyMap<string, ServersTransport>,
    defaultTransport: ServersTransport,
  ) {
    this.#scope = scope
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
    const known = this.#backends.getOrInsertComputed(key, () => ({
      backend,
      members: [],
      owners: [],
    }))
    const [oldest] = known.members
    if (
      oldest !== undefined &&
      !isSameDeclaration(sharedPartOf(known.backend), sharedPartOf(backend))
    ) {
      this.#rejected.add(`${service.id} ${key}`)
      return `${backend.protocol} service ${backend.name} is defined differently by ${oldest.serviceName}; rename it`
    }
    known.owners.push(service)
    known.members.push({
      ...memberOf(service, backend.port),
      ...(backend.isIdle && { isIdle: true }),
    })
    return null
  }

  /** Registers a backend of the dynamic file. */
  addFromFile(backend: BackendDeclaration): void {
    this.#backends.set(upstreamKey(backend.protocol, backend.name), {
      backend,
      members: [],
      owners: [fileOwner],
    })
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
    const chosen = this.#choose({ user, kind: `${protocol} service`, name: reference }, keys)
    if (typeof chosen === 'string') return `its service ${chosen}`
    const { key = '' } = chosen ?? {}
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
   * Returns the upstream and the server for the address of a forward authentication, if its host is a service
   * or `host.docker.internal`.
   *
   * @param owner - The service that defines the middleware, or null for the dynamic file.
   * @returns Null if no service has that name, or a problem if several have it.
   */
  resolveAddress(
    { host, port, scheme }: HttpOrigin,
    owner: EdgeService | null,
    skipsVerification: boolean,
  ): { upstream: EdgeUpstream; server?: EdgeService } | string | null {
    const replicas = host === dockerHostName ? [] : this.#scope.findHost(host, owner ?? fileOwner)
    if (typeof replicas !== 'object') return replicas ?? null
    const [service] = replicas
    if (owner?.container && service && !service.container) return `${host} ${notForContainers}`

    const target = service?.container ? service.id : (service?.name ?? '')
    const name = `${scheme}://${host}:${port}/${target}${skipsVerification ? '?insecure' : ''}`
    const key = upstreamKey('http', name)
    const upstream = this.#used.getOrInsertComputed(key, () => ({
      key,
      backend: { protocol: 'http', name, port, scheme, passesHostHeader: true },
      transport: { skipsVerification, serverName: host },
      members: replicas.map((one) => memberOfUrl(one, port)),
      ...(service === undefined && { servers: [{ host, port }] }),
    }))
    return { upstream, ...(service && { server: service }) }
  }

  /** Picks one of the backends that a reference may mean, or returns a problem. */
  #choose(reference: NameReference, keys: readonly string[]): { key: string } | string | undefined {
    if (!hasOwnBindings(reference.user)) {
      return { key: keys.find((one) => this.#backends.has(one)) ?? '' }
    }
    const candidates = keys.flatMap(
      (key) => this.#backends.get(key)?.owners.map((owner) => ({ key, owner })) ?? [],
    )
    const chosen = this.#scope.choose(reference, candidates)
    const isOwn = candidates.some(({ owner }) => owner === reference.user)
    if (typeof chosen === 'object' && !isOwn) this.#scope.bind(reference, chosen)
    return chosen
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
      const replicas = this.#scope.findHost(server.host, fileOwner)
      if (typeof replicas === 'string') return replicas
      if (replicas === undefined) servers.set(formatHostPort(server), server)
      for (const one of replicas ?? []) members.set(one.id, memberOfUrl(one, server.port))
    }
    const found = { members: [...members.values()], servers: [...servers.values()] }
    // The routes of services keep the upstream without containers, so the two need different keys.
    const key = found.members.some((one) => one.container) ? `${upstream.key}@docker` : upstream.key
    return this.#used.getOrInsert(key, reuse({ ...upstream, ...found, key }))
  }

  #transportOf({ transport }: BackendDeclaration): ServersTransport | undefined {
    if (transport === undefined || transport === 'default@internal') return this.#defaultTransport
    return this.#transports.get(transport.replace(/@file$/, ''))
  }
}

/** What the services that are balanced together must agree on. The oldest decides on the health check. */
const sharedPartOf = ({
  port: _port,
  isIdle: _isIdle,
  healthCheck: _check,
  ...shared
}: BackendDeclaration): object => shared

const lastUpstreams = new WeakMap<BackendDeclaration, EdgeUpstream>()

/** Returns the upstream of the last compilation if it is equal, because results are cached by it. */
function reuse(upstream: EdgeUpstream): EdgeUpstream {
  const { key, backend, transport, members, servers } = upstream
  const last = lastUpstreams.get(backend)
  // A backend of labels always has its own service as the first member.
  const isSame =
    last?.transport === transport &&
    last.key === key &&
    last.members.length === members.length &&
    hasSameItems(last.servers ?? [], servers ?? []) &&
    ((members.length === 1 && !servers) || isSameDeclaration(last.members, members))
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

const memberOfUrl = (service: EdgeService, port: number): UpstreamMember => ({
  ...memberOf(service, port),
  ...(service.container && { isNamedByUrl: true }),
})
