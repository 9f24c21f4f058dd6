// A handshake precedes all requests, so the TLS options of a router apply to its whole host. This
// reports what follows from that for the host's other routers. The ingress enforces it.
import { isServed, type LinkedRouter } from './build-routes.ts'
import {
  fileOwner,
  type EdgeService,
  type FileDeclarations,
  type RouterDeclaration,
} from './declarations.ts'
import {
  ageOrderOf,
  describeOwner,
  isKept,
  isSameStack,
  isSharedWith,
  shareLabelFor,
  type AgeOrder,
} from './ownership.ts'
import { closedHandshake } from './route-model.ts'
import { matchesName, type PatternMatcher } from './rule-overlap.ts'
import { canonicalEntryPoint, httpsEntryPoint, type EdgeSettings } from './settings.ts'
import {
  coversClientAuth,
  hostMatchersOf,
  type ClientAuth,
  type HostMatcher,
} from './tls-requirement.ts'

/**
 * Returns the client certificate that a router requires of every client, if any. TLS options that
 * are missing admit no client, because they may be meant to require a certificate.
 */
export function requiredCertificateOf(
  router: RouterDeclaration,
  file: FileDeclarations,
  settings: EdgeSettings,
): ClientAuth | undefined {
  const options = file.tlsOptions.get(router.tlsOptions ?? 'default')
  if (options === undefined) {
    return router.tlsOptions === undefined ? undefined : closedHandshake.clientAuth
  }
  const { clientAuth } = options
  return clientAuth?.isRequired && terminatesTls(router, settings) ? clientAuth : undefined
}

function terminatesTls(
  { tls, protocol, entryPoints }: RouterDeclaration,
  { TlsDefault }: EdgeSettings,
): boolean {
  if (tls !== 'none') return tls !== 'passthrough'
  if (!TlsDefault || protocol !== 'http') return false
  return entryPoints.length === 0 || entryPoints.map(canonicalEntryPoint).includes(httpsEntryPoint)
}

/**
 * The hosts of the HTTPS routers on all entry points. The leaders of a host are those of its routers
 * that name TLS options or require a certificate.
 */
export class TlsHosts {
  readonly #settings: EdgeSettings
  readonly #routers: readonly LinkedRouter[]
  readonly #isOlder: AgeOrder
  readonly #hasLeaders: boolean
  /**
   * The routers that decide the TLS options of a host, by exact name or wildcard. A host without
   * such leaders has an empty list.
   */
  readonly #byName = new Map<string, LinkedRouter[]>()
  readonly #byPattern = new Map<string, readonly [PatternMatcher, LinkedRouter[]]>()

  /** Indexes the routers by host. Both lists have the oldest first. */
  constructor(
    settings: EdgeSettings,
    services: readonly EdgeService[],
    routers: readonly LinkedRouter[],
  ) {
    this.#settings = settings
    this.#routers = routers
    this.#isOlder = ageOrderOf(services)
    this.#hasLeaders = routers.some(isLeader)
    if (!this.#hasLeaders) return

    for (const linked of routers) {
      if (!terminatesTls(linked.router, settings)) continue
      for (const host of servedHostsOf(linked)) {
        if (host.kind === 'host' && host.name === '*') continue
        const leaders =
          host.kind === 'host'
            ? this.#byName.getOrInsert(host.name, [])
            : this.#byPattern.getOrInsert(host.pattern, [host, []])[1]
        if (isLeader(linked)) leaders.push(linked)
      }
    }
  }

  /** Returns the routers that would lock clients out of an older stack's site, each with its problem. */
  findLocks(): ReadonlyMap<LinkedRouter, string> {
    const locks = new Map<LinkedRouter, string>()
    if (!this.#hasLeaders) return locks

    for (const site of this.#routers) {
      // A router of the file may forward only in the compilation with containers.
      const forwards = site.target.kind === 'forward'
      if ((!forwards && site.service !== fileOwner) || this.#isRedirect(site)) continue
      for (const leaders of servedHostsOf(site).map((host) => this.#leadersOfHost(host))) {
        const permitted = [site, ...leaders.filter((one) => this.#mayRestrict(one, site))]
        for (const leader of leaders) {
          const wanted = leader.requiredCertificate
          if (locks.has(leader) || lacksOptions(leader)) continue
          if (!forwards && !leader.service.isScoped) continue
          if (permitted.some((one) => coversClientAuth(one.requiredCertificate, wanted))) continue
          locks.set(leader, describeLock(leader, site))
        }
      }
    }
    return new Map([...this.#findLocksForAnyHost(), ...locks])
  }

  /** Finds the new routers for all hosts that would replace the CAs of the oldest such router. */
  #findLocksForAnyHost(): (readonly [LinkedRouter, string])[] {
    const [first, ...others] = this.#routers.filter(verifiesAnyHost)
    if (first === undefined) return []
    return others
      .filter((one) => one.service.isScoped && disputesAnyHost(one, first))
      .filter((one) => !this.#mayRestrict(one, first))
      .map((one) => [one, describeLock(one, first)])
  }

  /**
   * Returns all routers, after closing or warning each router that conflicts with the TLS options
   * of another router for its host.
   */
  review(): readonly LinkedRouter[] {
    if (!this.#hasLeaders) return this.#routers
    return this.#routers.map((one) => (one.target.kind === 'forward' ? this.#review(one) : one))
  }

  /** Whether every host of a router requires a certificate. */
  hasOnlyProtectedHosts(linked: LinkedRouter): boolean {
    const hosts = servedHostsOf(linked)
    return hosts.length > 0 && hosts.every((host) => this.#leadersOfHost(host).some(isStrict))
  }

  #review(linked: LinkedRouter): LinkedRouter {
    const leaders = servedHostsOf(linked).flatMap((host) => this.#leadersOfHost(host))
    const broken = leaders.find((one) => lacksOptions(one) && this.#mayRestrict(one, linked))
    if (broken !== undefined) {
      const cause = `router ${broken.name}, whose TLS options ${broken.router.tlsOptions} are missing`
      return close(linked, `it shares its host with ${cause} and may require a client certificate`)
    }

    const caPem = linked.tlsOptions && verifyingCaOf(linked)
    const first = leaders.find((one) => verifyingCaOf(one) && mustAgree(one, linked))
    if (caPem !== undefined && first !== undefined && verifyingCaOf(first) !== caPem) {
      const cause = `router ${first.name} verifies the clients of its host with other CAs`
      return close(linked, `${cause}; give both the same TLS options, or use another host`)
    }

    if (linked.requiredCertificate !== undefined) return linked
    const strict = leaders.find(isStrict)
    if (strict === undefined) return this.#reviewExemption(linked)
    if (this.#isRedirect(linked)) return linked
    const effect = terminatesTls(linked.router, this.#settings)
      ? 'its clients need a certificate too'
      : 'its requests have no TLS and get 403'
    const problem = `${effect}, because router ${strict.name} requires a client certificate for the host; to keep it open, use another host`
    return warn(linked, problem, !isSameStack(strict.service, linked.service))
  }

  /**
   * Warns a router whose exact host name escapes the client certificate that a wildcard or a
   * pattern requires.
   */
  #reviewExemption(linked: LinkedRouter): LinkedRouter {
    if (!terminatesTls(linked.router, this.#settings)) return linked
    for (const host of servedHostsOf(linked)) {
      if (host.kind !== 'host' || host.name === '*') continue
      const strict = this.#widerLeadersOf(host.name).find(isStrict)
      if (strict === undefined) continue
      if (linked.tlsOptions !== undefined && isSameStack(strict.service, linked.service)) continue
      const problem = `its host ${host.name} needs no client certificate, although router ${strict.name} matches it and requires one; name the TLS options that it should have`
      return warn(linked, problem, true)
    }
    return linked
  }

  #leadersOfHost(host: HostMatcher): readonly LinkedRouter[] {
    if (host.kind !== 'host') return this.#byPattern.get(host.pattern)?.[1] ?? []
    return host.name === '*' ? [] : (this.#byName.get(host.name) ?? this.#widerLeadersOf(host.name))
  }

  #widerLeadersOf(name: string): readonly LinkedRouter[] {
    const wildcard = name.replace(/^[^.]+/, '*')
    return (
      (wildcard === name ? undefined : this.#byName.get(wildcard)) ??
      [...this.#byPattern.values()].flatMap(([pattern, leaders]) =>
        leaders.length > 0 && matchesName(pattern, name) ? leaders : [],
      )
    )
  }

  #isRedirect({ router, middlewares }: LinkedRouter): boolean {
    const redirects = middlewares.some(({ kind }) => kind === 'redirect-scheme')
    return redirects && !terminatesTls(router, this.#settings)
  }

  /**
   * Whether a router's TLS options may apply to the host of `site`. Neither the options nor the
   * mistake of one stack may close the site of an older stack.
   */
  #mayRestrict({ service, router }: LinkedRouter, site: LinkedRouter): boolean {
    return (
      isSameStack(service, site.service) ||
      this.#isOlder(service, site.service) ||
      isSharedWith(site.service, service) ||
      isKept(service, router)
    )
  }
}

function servedHostsOf(linked: LinkedRouter): HostMatcher[] {
  const { protocol, matcher } = linked.router
  return protocol === 'http' && matcher !== null && isServed(linked) ? hostMatchersOf(matcher) : []
}

const isLeader = ({ router, requiredCertificate }: LinkedRouter): boolean =>
  router.tlsOptions !== undefined || requiredCertificate !== undefined

const lacksOptions = ({ router, tlsOptions }: LinkedRouter): boolean =>
  router.tlsOptions !== undefined && tlsOptions === undefined

const isStrict = (linked: LinkedRouter): boolean =>
  linked.requiredCertificate !== undefined && !lacksOptions(linked)

function verifyingCaOf({ tlsOptions, requiredCertificate }: LinkedRouter): string | undefined {
  const clientAuth = tlsOptions?.clientAuth ?? requiredCertificate
  return clientAuth?.isVerified ? clientAuth.caPem : undefined
}

const verifiesAnyHost = (linked: LinkedRouter): boolean =>
  verifyingCaOf(linked) !== undefined &&
  servedHostsOf(linked).some((host) => host.kind === 'host' && host.name === '*')

/** Whether two routers for all hosts need different CAs in the handshakes of one entry point. */
export const disputesAnyHost = (left: LinkedRouter, right: LinkedRouter): boolean =>
  verifiesAnyHost(left) &&
  verifiesAnyHost(right) &&
  verifyingCaOf(left) !== verifyingCaOf(right) &&
  left.entryPoints.some((name) => right.entryPoints.includes(name))

/**
 * Whether two routers of one host must verify clients with the same CAs. One stack may verify a
 * host with other CAs on another entry point.
 */
const mustAgree = (left: LinkedRouter, right: LinkedRouter): boolean =>
  !isSameStack(left.service, right.service) ||
  left.entryPoints.some((name) => right.entryPoints.includes(name))

function describeLock(leader: LinkedRouter, { router, service }: LinkedRouter): string {
  const remedy =
    service === fileOwner
      ? 'give that route the same TLS options'
      : `give ${service.name} the label ${shareLabelFor(leader.service)}`
  return `the clients of route ${router.name} of ${describeOwner(service)} would need its certificate too; if that is intended, ${remedy}`
}

/** Adds a problem to a router. `doctor` reports its first conflict. */
export const warn = (linked: LinkedRouter, problem: string, isConflict: boolean): LinkedRouter => ({
  ...(isConflict && { conflict: problem }),
  ...linked,
  problems: [...linked.problems, problem],
})

/**
 * Makes a router answer 503, and drops its TLS options, so that it no longer takes part in the
 * handshake of its host.
 */
function close(linked: LinkedRouter, problem: string): LinkedRouter {
  const { tlsOptions: _, ...rest } = warn(linked, problem, false)
  return { ...rest, middlewares: [], target: { kind: 'respond', status: 503 } }
}
