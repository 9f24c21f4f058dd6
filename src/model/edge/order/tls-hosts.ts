// A handshake precedes all requests, so the TLS options of a router apply to its whole host. This
// reports what follows from that for the host's other routers. The ingress enforces it.
import { hasGuard } from '../link/guards.ts'
import {
  belongsToService,
  closeRouter,
  isServed,
  isTlsInput,
  warn,
  type LinkedRouter,
} from '../link/linked-router.ts'
import { isSameOwner } from '../ownership.ts'
import { matchesName, type PatternMatcher } from '../rule-overlap.ts'
import { hostMatchersOf, type HostMatcher } from '../tls-requirement.ts'
import { byPrecedence } from './precedence.ts'

/** Closes or warns each router that conflicts with the TLS options of another router for its host. */
export function applyTlsOptions(routers: readonly LinkedRouter[]): readonly LinkedRouter[] {
  if (!routers.some(isLeader)) return routers
  const hosts = new TlsHosts(routers.toSorted(byPrecedence))
  return routers.map((linked) =>
    linked.target.kind === 'forward' ? hosts.review(hosts.withHostCertificate(linked)) : linked,
  )
}

const terminatesTls = ({ inputs }: LinkedRouter): boolean => inputs.some(isTlsInput)

/**
 * The hosts of the HTTPS routers on all entry points. The leaders of a host are those of its routers
 * that name TLS options or require a certificate.
 */
class TlsHosts {
  /**
   * The routers that decide the TLS options of a host, by exact name or wildcard. A host without
   * such leaders has an empty list.
   */
  readonly #byName = new Map<string, LinkedRouter[]>()
  readonly #byPattern = new Map<string, readonly [PatternMatcher, LinkedRouter[]]>()

  /** @param routers - In order of precedence. */
  constructor(routers: readonly LinkedRouter[]) {
    for (const linked of routers) {
      if (!terminatesTls(linked)) continue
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

  /** Notes the certificate that other routers require for every host of a router, because it guards this router too. */
  withHostCertificate(linked: LinkedRouter): LinkedRouter {
    if (linked.requiredCertificate?.isVerified) return linked
    const verifiers = servedHostsOf(linked).map((host) =>
      this.#leadersOfHost(host).find((it) => isStrict(it) && it.requiredCertificate?.isVerified),
    )
    const hostCertificate = verifiers[0]?.requiredCertificate
    if (hostCertificate === undefined || verifiers.includes(undefined)) return linked
    const guarded = { ...linked, hostCertificate }
    return { ...guarded, isGuarded: hasGuard(guarded) }
  }

  review(linked: LinkedRouter): LinkedRouter {
    const leaders = servedHostsOf(linked).flatMap((host) => this.#leadersOfHost(host))
    const broken = leaders.find((one) => lacksOptions(one) && mayClose(one, linked))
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
    if (linked.onlyRedirects) return linked
    const effect = terminatesTls(linked)
      ? 'its clients need a certificate too'
      : 'its requests have no TLS and get 403'
    const problem = `${effect}, because router ${strict.name} requires a client certificate for the host; to keep it open, use another host`
    return warn(linked, problem, { isConflict: !isSameOwner(strict.service, linked.service) })
  }

  /**
   * Warns a router whose exact host name escapes the client certificate that a wildcard or a
   * pattern requires.
   */
  #reviewExemption(linked: LinkedRouter): LinkedRouter {
    if (!terminatesTls(linked)) return linked
    for (const host of servedHostsOf(linked)) {
      if (host.kind !== 'host' || host.name === '*') continue
      const strict = this.#widerLeadersOf(host.name).find(isStrict)
      if (strict === undefined) continue
      if (linked.tlsOptions !== undefined && isSameOwner(strict.service, linked.service)) continue
      const problem = `its host ${host.name} needs no client certificate, although router ${strict.name} matches it and requires one; name the TLS options that it should have`
      return warn(linked, problem, { isConflict: true })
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
}

/** Whether the mistake of `leader` may close `site`. No container closes the route of a service. */
const mayClose = (leader: LinkedRouter, site: LinkedRouter): boolean =>
  leader.service.container === undefined || !belongsToService(site)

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

/**
 * Whether two routers of one host must verify clients with the same CAs. One stack may verify a
 * host with other CAs on another entry point.
 */
const mustAgree = (left: LinkedRouter, right: LinkedRouter): boolean =>
  !isSameOwner(left.service, right.service) ||
  left.entryPoints.some((name) => right.entryPoints.includes(name))

/**
 * Makes a router answer 503, and drops its TLS options, so that it no longer takes part in the
 * handshake of its host.
 */
function close(linked: LinkedRouter, problem: string): LinkedRouter {
  const { tlsOptions: _, ...rest } = closeRouter(linked, problem)
  return rest
}
