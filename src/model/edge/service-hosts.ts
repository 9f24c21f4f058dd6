// Keeps stand-alone containers away from the hosts and the guards of services. A node reports its own
// containers, so no label lifts these rules.
import { memoize } from '../catalog-object.ts'
import { hostsOf, isTlsCatchAll, withoutRequests, type LinkedRouter } from './build-routes.ts'
import { fileOwner } from './declarations.ts'
import { describeOwner, isSharedWith } from './ownership.ts'
import type { Matcher } from './route-model.ts'
import { reachOf, takenBy } from './route-reach.ts'
import { matchesName, overlapOf, termsOf, type RuleTerm } from './rule-overlap.ts'
import {
  bindsService,
  isSuccessorOf,
  orderOnSite,
  routeOwnerOf,
  type HostBinding,
} from './scope/bindings.ts'
import { isBuiltInEntryPoint, type EdgeSettings } from './settings.ts'
import { hostMatchersOf, type HostMatcher } from './tls-requirement.ts'
import type { EdgeUpstream } from './upstreams.ts'

/** The routers of a compilation, with the upstreams that they use. */
export interface LinkedEdge {
  readonly settings: EdgeSettings
  readonly routers: readonly LinkedRouter[]
  readonly upstreams: readonly EdgeUpstream[]
}

/** Whether a service declares the router, or the dynamic file does for the tasks of a service. */
export function belongsToService({ service, target, isWaiting }: LinkedRouter): boolean {
  if (isWaiting) return true
  if (service !== fileOwner) return service.container === undefined
  return target.kind === 'forward' && target.upstream.members.some((one) => !one.container)
}

/** Whether a router keeps containers from its hosts. That of a new service does not while it is inactive. */
export const claimsHosts = (linked: LinkedRouter): boolean =>
  belongsToService(linked) && !(linked.isInactive && linked.service.isScoped)

/**
 * Names the sites that one alternative of a router's rule occupies: its host or pattern, or for any host
 * its path. TCP and UDP on other ports than those of HTTP add `:ENTRYPOINT`. A redirect for any host
 * occupies nothing.
 */
export function siteNamesOf(linked: LinkedRouter, { host, path }: RuleTerm): string[] {
  const { router, entryPoints } = linked
  const name = host === null ? '' : host.kind === 'host' ? host.name : host.pattern
  if (router.protocol !== 'http') {
    return entryPoints.map((one) => (name && isBuiltInEntryPoint(one) ? name : `${name}:${one}`))
  }
  return host === null && redirectsScheme(linked) ? [] : [name || path?.path || '/']
}

const redirectsScheme = ({ router, middlewares }: LinkedRouter): boolean =>
  router.tls === 'none' && middlewares[0]?.kind === 'redirect-scheme'

const cachedTermsOf = memoize(termsOf)
const termsIn = ({ router: { matcher } }: LinkedRouter): RuleTerm[] =>
  matcher === null ? [] : cachedTermsOf(matcher)

/** Lists the sites that a router occupies; see `siteNamesOf`. */
export const sitesOf = (linked: LinkedRouter): string[] => [
  ...new Set(termsIn(linked).flatMap((term) => siteNamesOf(linked, term))),
]

/** Lists the sites of those alternatives of a router's rule that are for all hosts. */
export const hostlessSitesOf = (linked: LinkedRouter): string[] =>
  termsIn(linked).flatMap((term) => (term.host === null ? siteNamesOf(linked, term) : []))

/** Whether the owner of a container's router had all its sites before the service of `other` was created. */
export function isHeldAgainst(
  linked: LinkedRouter,
  other: LinkedRouter,
  held: ReadonlyMap<string, HostBinding>,
): boolean {
  const isOlder = (site: string): boolean => {
    const binding = held.get(site)
    const order = binding && orderOnSite(binding, linked.service)
    return order !== undefined && order < other.service.order
  }
  return termsIn(linked).every((term) => hasOnly(siteNamesOf(linked, term), isOlder))
}

const hasOnly = (sites: readonly string[], test: (site: string) => boolean): boolean =>
  sites.length > 0 && sites.every(test)

/** Returns the exact name of a host condition, or an empty string for a wildcard or a pattern. */
const exactNameOf = (host: HostMatcher): string =>
  host.kind === 'host' && !host.name.startsWith('*') ? host.name : ''

/** Whether two conditions can hold for one host. Only an exact name rules that out for a pattern. */
function mayOverlap(left: HostMatcher, right: HostMatcher): boolean {
  if (left.kind === 'host') {
    if (right.kind !== 'host') return mayOverlap(right, left)
    return overlapOf(left, { conditions: [], host: right, path: null }) !== 'none'
  }
  const name = exactNameOf(right)
  // A pattern sees the trailing dot of a name, which `Host` ignores.
  return name === '' || matchesName(left, name) || matchesName(left, `${name}.`)
}

/**
 * Whether two routers can compete for a host. Two HTTP routers do so across all entry points, and a
 * TCP or UDP router only on its own entry points.
 */
const competes = (left: LinkedRouter, right: LinkedRouter): boolean =>
  (left.router.protocol === 'http' && right.router.protocol === 'http') ||
  left.entryPoints.some((name) => right.entryPoints.includes(name))

/**
 * Whether a container's router would take requests from a service's router that has no host. Such a
 * router may be a site or a fallback, and only its own `priority` says that it is a fallback.
 */
function outranks(linked: LinkedRouter, hostless: LinkedRouter, settings: EdgeSettings): boolean {
  const ours = reachOf(linked, settings)
  const theirs = reachOf(hostless, settings)
  if (ours === null || theirs === null) return false
  const { priority, rule } = hostless.router
  if (linked.router.protocol !== 'http' && linked.router.tls === 'none') {
    return competes(linked, hostless)
  }
  const isFallback = priority !== rule.length || redirectsScheme(hostless)
  return !(isFallback && ours.hasExactHosts) && takenBy(ours, theirs, true) !== 'none'
}

/** One alternative of the rule of a service's router. */
interface ServiceTerm {
  readonly host: HostMatcher | null
  readonly owner: LinkedRouter
}

/** A router, with the problem for which it must be inactive. */
export type ConfinedRouter = readonly [linked: LinkedRouter, problem?: string]

/**
 * Keeps the routers of containers from the hosts of services. A service keeps the hosts that its routers
 * name on all paths, also while those routers are not served. A rule for many hosts yields only those,
 * because it may guard or serve other sites.
 *
 * @param base - The compilation without containers.
 * @param held - The hosts that containers had first, by name.
 */
export function confineContainers(
  base: LinkedEdge,
  routers: readonly LinkedRouter[],
  held: ReadonlyMap<string, HostBinding>,
): ConfinedRouter[] {
  // A router of the file may lead to a service only with the middleware of a container.
  const all = [...base.routers, ...routers.filter(({ service }) => service === fileOwner)]
  const terms = all.filter(claimsHosts).flatMap((owner) =>
    termsIn(owner)
      .filter(
        (term) =>
          !hasOnly(siteNamesOf(owner, term), (site) => bindsService(held.get(site), owner.service)),
      )
      .map(({ host }) => ({ host, owner })),
  )
  const byName = Map.groupBy(terms, ({ host }) => host && exactNameOf(host))
  const rivalsOf = (name: string): ServiceTerm[] =>
    name === '' ? terms : [name, ''].flatMap((key) => byName.get(key) ?? [])

  return routers.map((linked): ConfinedRouter => {
    const { matcher, protocol } = linked.router
    if (!linked.service.container || matcher === null) return [linked]

    // A handshake goes by every name in a rule, also by one that no request can have.
    const named = hostsOf(matcher).map((name): HostMatcher => ({ kind: 'host', name }))
    const hosts = [...hostMatchersOf(matcher), ...named]
    const excluded: Matcher[] = []
    for (const own of hosts) {
      for (const { host, owner } of rivalsOf(exactNameOf(own))) {
        if (!host || !competes(linked, owner) || !mayOverlap(own, host)) continue
        const isUnderWider = exactNameOf(host) === '' && held.has(exactNameOf(own))
        if (isUnderWider && isHeldAgainst(linked, owner, held)) continue
        const keepsOtherHosts =
          protocol === 'http'
            ? isWider(own, host, linked)
            : isTlsCatchAll(linked.router) && isHeldAgainst(linked, owner, held)
        if (!keepsOtherHosts) {
          return withoutHost(
            linked,
            owner,
            hosts.flatMap((one) => rivalsOf(exactNameOf(one))),
          )
        }
        excluded.push(host)
      }
    }

    const hostless = byName
      .get(null)
      ?.find(
        ({ owner }) =>
          outranks(linked, owner, base.settings) && !isHeldAgainst(linked, owner, held),
      )
    if (hostless === undefined) return [withoutRequests(linked, excluded)]
    return [
      linked,
      `it would take requests of ${describe(hostless.owner)}; if that route is a fallback, give it a low priority`,
    ]
  })
}

/** Explains why a container's router has lost a host to `winner`, which is no fault after a takeover. */
function withoutHost(
  linked: LinkedRouter,
  winner: LinkedRouter,
  rivals: readonly ServiceTerm[],
): ConfinedRouter {
  const isSuccessor = ({ owner: { service } }: ServiceTerm): boolean =>
    isSuccessorOf(service, routeOwnerOf(linked.service)) || isSharedWith(linked.service, service)
  const moved = new Set(rivals.filter(isSuccessor).flatMap(({ owner }) => sitesOf(owner)))
  if (hasOnly(sitesOf(linked), (site) => moved.has(site))) {
    return [{ ...linked, isTakenOver: true }, `${describe(winner)} has taken over its host`]
  }
  return [
    linked,
    `a container cannot have a host of ${describe(winner)}; name only other hosts in its rule`,
  ]
}

const describe = ({ router, service }: LinkedRouter): string =>
  `route ${router.name} of ${describeOwner(service)}`

/** Whether `own` is so much wider than `host` that it has no say in the handshakes for `host`. */
function isWider(own: HostMatcher, host: HostMatcher, { router }: LinkedRouter): boolean {
  if (own.kind === 'host' && own.name === '*') return true
  return exactNameOf(own) === '' && exactNameOf(host) !== '' && router.tlsOptions === undefined
}

/**
 * Joins the compilations without and with containers. Whatever belongs to a service comes from the first,
 * so no container can change a service's route, stand in for its middleware, or join its upstream.
 */
export function keepServiceRoutes(base: LinkedEdge, full: LinkedEdge): LinkedEdge {
  const kept = base.routers.map((linked, at) => {
    // Containers come last, so the other routers have the same positions.
    const relinked = full.routers[at] ?? linked
    return relinked.isInactive || [linked, relinked].some(belongsToService) ? linked : relinked
  })
  const routers = [...kept, ...full.routers.slice(kept.length).filter((one) => !one.isDuplicate)]
  const used = new Set(
    routers.flatMap(({ target, middlewares }) => [
      ...(target.kind === 'forward' ? [target.upstream.key] : []),
      ...middlewares.flatMap((step) => ('upstream' in step ? step.upstream : [])),
    ]),
  )
  const byKey = new Map([...full.upstreams, ...base.upstreams].map((one) => [one.key, one]))
  return { ...full, routers, upstreams: [...byKey.values()].filter(({ key }) => used.has(key)) }
}
