// Finds the TLS options for a server name. The handshake and each later request use the same rule.
import { hash } from 'node:crypto'
import { RE2JS } from 're2js'
import { closedHandshake, type EdgeRoutes, type HandshakeOptions } from '#model/edge/route-model.ts'
import { coversClientAuth, hostMatchersOf, type ClientAuth } from '#model/edge/tls-requirement.ts'
import { wildcardOf } from './credential-store.ts'

/** TLS options with an id, which is the same for all options that ask the same of a client. */
export interface TlsRequirement extends HandshakeOptions {
  readonly id: string
}

/** What applies without any TLS options. */
export const noRequirement: TlsRequirement = { id: '', isTls13Only: false }

function requirementOf({ isSniStrict, ...options }: HandshakeOptions): TlsRequirement {
  if (isSniStrict) return { ...requirementOf(options), isSniStrict }
  const { isTls13Only, clientAuth, alpnProtocols } = options
  if (!isTls13Only && clientAuth === undefined && alpnProtocols === undefined) return noRequirement

  const { isRequired, isVerified, caPem } = clientAuth ?? {}
  const id = hash(
    'sha256',
    JSON.stringify([isTls13Only, isRequired, isVerified, caPem, ...(alpnProtocols ?? [])]),
  )
  return {
    id,
    isTls13Only,
    ...(clientAuth && { clientAuth }),
    ...(alpnProtocols && { alpnProtocols }),
  }
}

/** Whether every handshake that meets `given` also meets `needed`. */
export function covers(given: HandshakeOptions, needed: HandshakeOptions): boolean {
  if (needed.isTls13Only && !given.isTls13Only) return false
  return coversClientAuth(given.clientAuth, needed.clientAuth)
}

/**
 * Merges two requirements, taking the stricter value of each option. If both verify or both
 * list protocols, the CAs or the protocols are those of `first`.
 */
function combine(first: TlsRequirement | undefined, second: TlsRequirement): TlsRequirement {
  if (first === undefined) return second
  const alpnProtocols = first.alpnProtocols ?? second.alpnProtocols
  const addsOption =
    (second.isSniStrict && !first.isSniStrict) || alpnProtocols !== first.alpnProtocols
  if (covers(first, second) && !addsOption) return first

  const all = [first, second].flatMap(({ clientAuth }) => clientAuth ?? [])
  const chosen = all.find(({ isVerified }) => isVerified) ?? all[0]
  const isRequired = all.some((one) => one.isRequired)
  return requirementOf({
    isTls13Only: first.isTls13Only || second.isTls13Only,
    ...((first.isSniStrict || second.isSniStrict) && { isSniStrict: true }),
    ...(alpnProtocols && { alpnProtocols }),
    ...(chosen && { clientAuth: { ...chosen, isRequired } }),
  })
}

const closed = requirementOf(closedHandshake)

/**
 * The options of some HTTPS routes, by host. A name has the strictest options of the routes that name it
 * exactly, or else by a wildcard, or else by a pattern.
 */
class HostOptions {
  readonly #named = new Map<string, TlsRequirement>()
  /** The requirements by exact name or wildcard. The key `*` stands for the routes for any host. */
  readonly #byHost = new Map<string, TlsRequirement>()
  readonly #byPattern: (readonly [RE2JS, TlsRequirement])[] = []

  /**
   * Indexes the options of the HTTPS routes of one entry point, or of all if `entryPoint` is null.
   *
   * @param entryPoint - Null for the routes of all.
   */
  constructor(edge: EdgeRoutes | undefined, entryPoint: string | null) {
    if (edge === undefined || !hasTlsOptions(edge)) return
    for (const one of edge.tlsOptions ?? []) this.#named.set(one.name, requirementOf(one))
    for (const route of edge.http) {
      if (!route.isTls || (entryPoint !== null && !route.entryPoints.includes(entryPoint))) continue
      const own = this.ofRoute(route)
      for (const one of hostMatchersOf(route.matcher)) {
        if (one.kind === 'host') {
          this.#byHost.set(one.name, combine(this.#byHost.get(one.name), own))
        } else this.#byPattern.push([RE2JS.compile(one.pattern), own])
      }
    }
  }

  get ofAnyHost(): TlsRequirement {
    return this.#byHost.get('*') ?? this.ofRoute({})
  }

  ofRoute({ tlsOptions }: RouteOptions): TlsRequirement {
    if (tlsOptions === undefined) return this.#named.get('default') ?? noRequirement
    return this.#named.get(tlsOptions) ?? closed
  }

  ofName(name: string): TlsRequirement | undefined {
    let found = this.#byHost.get(name) ?? this.#byHost.get(wildcardOf(name))
    if (found !== undefined) return found
    for (const [pattern, own] of this.#byPattern) {
      if (pattern.test(name)) found = combine(found, own)
    }
    return found
  }
}

type RouteOptions = { readonly tlsOptions?: string }

const ofAllEntryPoints = new WeakMap<EdgeRoutes, HostOptions>()
const indexAllEntryPoints = (edge: EdgeRoutes): HostOptions => new HostOptions(edge, null)

/**
 * Returns the certificate that a host requires on any entry point, and therefore on all of them.
 *
 * @param name - In lower case, without a trailing dot.
 */
export function requiredCertificateOfHost(edge: EdgeRoutes, name: string): ClientAuth | undefined {
  const { clientAuth } =
    ofAllEntryPoints.getOrInsertComputed(edge, indexAllEntryPoints).ofName(name) ?? noRequirement
  return clientAuth?.isRequired ? clientAuth : undefined
}

/** Whether a host may require a certificate. */
export const requiresCertificates = (edge: EdgeRoutes | undefined): boolean =>
  edge?.tlsOptions?.some(({ clientAuth }) => clientAuth?.isRequired) === true

/** The TLS options of one entry point. A name without routes has those of the routes for any host. */
export class TlsRequirements {
  readonly #own: HostOptions
  /** For a private entry point: the options of the public sites on its port. */
  readonly #public: HostOptions | undefined
  /** The routes of all entry points. Undefined unless a host may require a client certificate. */
  readonly #edge: EdgeRoutes | undefined

  constructor(edge: EdgeRoutes | undefined, entryPoint: string, publicEntryPoint?: string) {
    this.#own = new HostOptions(edge, entryPoint)
    this.#public =
      publicEntryPoint === undefined ? undefined : new HostOptions(edge, publicEntryPoint)
    this.#edge = requiresCertificates(edge) ? edge : undefined
  }

  /**
   * Returns the TLS options that a route needs. Options that a route names, but that do not exist,
   * admit no client.
   */
  ofRoute(route: RouteOptions): TlsRequirement {
    return this.#own.ofRoute(route)
  }

  /**
   * Returns the TLS options for a handshake with this server name.
   *
   * @param name - In lower case, without a trailing dot. Empty for a client that has sent none.
   */
  ofHost(name: string): TlsRequirement {
    const own = this.#own.ofName(name) ?? this.#public?.ofName(name) ?? this.#own.ofAnyHost
    const clientAuth = this.#edge && requiredCertificateOfHost(this.#edge, name)
    if (clientAuth === undefined || coversClientAuth(own.clientAuth, clientAuth)) return own
    return combine(own, requirementOf({ isTls13Only: false, clientAuth }))
  }
}

/**
 * Whether any TLS options are configured. If not, every name and every route has `noRequirement`.
 */
export const hasTlsOptions = ({ tlsOptions, http }: EdgeRoutes): boolean =>
  tlsOptions !== undefined || http.some((route) => route.tlsOptions !== undefined)
