// Records the routes and guards that containers have on a host, and keeps later containers from them.
import { hash32 } from '#mesh/base/hash.ts'
import type { LinkedRouter } from '../build-routes.ts'
import { isGuard } from '../middleware.ts'
import { describeOwner, isSameStack, isSharedWith, shareLabelFor } from '../ownership.ts'
import { isRedirect, reachOf, type RouteReach } from '../route-reach.ts'
import { overlapOf, type RuleTerm } from '../rule-overlap.ts'
import { siteNamesOf, sitesOf } from '../service-hosts.ts'
import type { EdgeSettings } from '../settings.ts'
import { displaces } from '../takeover.ts'
import {
  describeRouteOwner,
  isLoneOwner,
  ownerKey,
  ownerKeyOf,
  releaseCommand,
  routeOwnerOf,
  type HostBinding,
} from './bindings.ts'

/** The most claims of absent routes that a host keeps. */
const maxAbsentClaims = 16
/** The most routes of a host with which a new route is compared here. */
const maxComparisons = 64

/** Groups routes by the sites that they occupy. */
export function bySite(routes: readonly RouteReach[]): Map<string, RouteReach[]> {
  const found = new Map<string, RouteReach[]>()
  for (const route of routes) {
    for (const site of sitesOf(route.linked)) found.getOrInsert(site, []).push(route)
  }
  return found
}

/** Groups the served routes of containers by their sites. */
export const containerRoutesOf = (
  routers: readonly LinkedRouter[],
  settings: EdgeSettings,
): Map<string, RouteReach[]> =>
  bySite(routers.flatMap((one) => (one.service.container && reachOf(one, settings)) ?? []))

/** The alternatives of a rule that are for one site. */
export const termsFor = ({ sites, linked }: RouteReach, site: string): RuleTerm[] =>
  sites.flat().filter((term) => siteNamesOf(linked, term).includes(site))

/** Whether `wider` can get the requests of another route of its stack while that route is inactive. */
export const standsIn = (wider: RouteReach, route: RouteReach): boolean =>
  isSameStack(wider.linked.service, route.linked.service) &&
  route.inputs.some((input) => wider.inputs.includes(input)) &&
  route.sites.flat().some((term) => overlapOf(wider.matcher, term) !== 'none')

/** Hashes which requests of a site have which guards. */
export function digestGuards(routes: readonly RouteReach[], site: string): number {
  const describe = (route: RouteReach): string => {
    const { middlewares, requiredCertificate } = route.linked
    const guards = middlewares
      .filter(isGuard)
      .map((step) => (step.kind === 'basic-auth' ? step.users : step))
    const openInputs = route.isGuarded ? [] : route.inputs
    const terms = termsFor(route, site)
    return JSON.stringify([terms, route.priority, guards, requiredCertificate, openInputs])
  }
  const texts = new Set(routes.filter((one) => !isRedirect(one)).map(describe))
  return hash32([...texts].sort().join())
}

const ownerOf = ({ linked }: RouteReach): string => ownerKeyOf(linked.service)

const claimOf = (route: RouteReach): number =>
  hash32(`${ownerOf(route)} ${route.priority} ${route.linked.router.rule}`)

/** Whether a container's route has been served on a bound site. Another owner may have bound that site. */
export const hasClaim = (route: RouteReach, bindings: ReadonlyMap<string, HostBinding>): boolean =>
  sitesOf(route.linked).some((site) => bindings.get(site)?.Claims?.includes(claimOf(route)))

/** Returns a binding with the claims and guards of the routes that serve its host now. */
export function withClaims(binding: HostBinding, routes: readonly RouteReach[]): HostBinding {
  const { Guards: last, Claims: known = [], ...rest } = binding
  const [first] = routes
  if (first === undefined) return binding
  const present = new Set(routes.map(claimOf))
  const absent = known.filter((claim) => !present.has(claim)).slice(-maxAbsentClaims)
  const Claims = [...absent, ...[...present].sort((left, right) => left - right)]

  const Containers = [...new Set(routes.map(({ linked }) => hash32(linked.service.id)))]
  const Guards = { Digest: digestGuards(routes, binding.Name), Containers }
  if (!routes.some((one) => ownerOf(one) === ownerKey(binding.Owner))) {
    const isReplaced = Guards.Digest === last?.Digest && isLoneOwner(binding.Owner)
    return { ...binding, Claims, ...(isReplaced && { Owner: routeOwnerOf(first.linked.service) }) }
  }

  // `compose down` removes containers one by one, and the guards of a closed route are not known.
  const isShrinking =
    last !== undefined &&
    Containers.length < last.Containers.length &&
    Containers.every((id) => last.Containers.includes(id))
  const isUnknown = last !== undefined && routes.some(({ isClosed }) => isClosed)
  if (isShrinking || isUnknown) return { ...binding, Claims }

  const hasGuard = routes.some(({ isGuarded, isClosed }) => isGuarded && !isClosed)
  return { ...rest, Claims, ...(hasGuard && { Guards }) }
}

/** Says that a host is bound to an absent owner, and how to release it. */
export const describeAbsence = ({ Name, Owner }: HostBinding): string =>
  `${Name} stays with ${describeRouteOwner(Owner)}, which does not serve it now; to move it, run ${releaseCommand(Name)}`

/** Finds the routers of containers that come too late for a host, each with its problem. */
export function findLateClaims(
  routers: readonly LinkedRouter[],
  held: ReadonlyMap<string, HostBinding>,
  settings: EdgeSettings,
): Map<LinkedRouter, string> {
  const locks = new Map<LinkedRouter, string>()
  for (const [site, routes] of containerRoutesOf(routers, settings)) {
    const binding = held.get(site)
    if (binding === undefined) continue
    const claims = new Set(binding.Claims)
    const isOwners = (route: RouteReach): boolean => ownerOf(route) === ownerKey(binding.Owner)
    const earlier = routes.filter((one) => claims.has(claimOf(one)) || isOwners(one))
    const isReserved = binding.Guards !== undefined && !routes.some(isOwners)

    const late = routes.filter((one) => !claims.has(claimOf(one)))
    for (const own of Map.groupBy(late, ownerOf).values()) {
      const mustWait = isReserved && !isReplacement(own, binding)
      for (const route of own) {
        const problem = mustWait ? describeAbsence(binding) : findDisplaced(route, earlier)
        if (problem !== undefined) locks.set(route.linked, problem)
      }
    }
  }
  return locks
}

/** Whether a container outside of projects has come back under another name, with the same guards. */
const isReplacement = (routes: readonly RouteReach[], binding: HostBinding): boolean =>
  isLoneOwner(binding.Owner) &&
  routes.every(({ linked }) => isLoneOwner(routeOwnerOf(linked.service))) &&
  digestGuards(routes, binding.Name) === binding.Guards?.Digest

/** Describes the route of another owner that `route` would displace. */
function findDisplaced(route: RouteReach, earlier: readonly RouteReach[]): string | undefined {
  const { service } = route.linked
  const victim = earlier
    .slice(0, maxComparisons)
    .filter((one) => ownerOf(one) !== ownerOf(route) && !isSharedWith(one.linked.service, service))
    .find((one) => displaces(route, one))
  if (victim === undefined) return undefined
  const { router, service: owner } = victim.linked
  return `it would take the requests of the ${victim.isGuarded ? 'guarded ' : ''}route ${router.name} of ${describeOwner(owner)}; if that is intended, give ${owner.name} the label ${shareLabelFor(service)}`
}
