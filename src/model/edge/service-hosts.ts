// Keeps stand-alone containers away from the hosts and the guards of services. A node reports its own
// containers, so no label lifts these rules.
import { hostsOf, type LinkedRouter } from './build-routes.ts'
import { fileOwner } from './declarations.ts'
import { describeOwner } from './ownership.ts'
import { reachOf, takenBy } from './route-reach.ts'
import { matchesName, overlapOf, termsOf } from './rule-overlap.ts'
import type { EdgeSettings } from './settings.ts'
import { hostMatchersOf, type HostMatcher } from './tls-requirement.ts'
import type { EdgeUpstream } from './upstreams.ts'

/** The routers of a compilation, with the upstreams that they use. */
export interface LinkedEdge {
  readonly settings: EdgeSettings
  readonly routers: readonly LinkedRouter[]
  readonly upstreams: readonly EdgeUpstream[]
}

/** Whether a service declares the router, or the dynamic file does for the tasks of a service. */
export function belongsToService({ service, target }: LinkedRouter): boolean {
  if (service !== fileOwner) return service.container === undefined
  return target.kind === 'forward' && target.upstream.members.some((one) => !one.container)
}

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
  const { priority, rule, tls } = hostless.router
  if (linked.router.protocol !== 'http' && linked.router.tls === 'none') {
    return competes(linked, hostless)
  }
  const isRedirect = tls === 'none' && hostless.middlewares[0]?.kind === 'redirect-scheme'
  const isFallback = priority !== rule.length || isRedirect
  return !(isFallback && ours.hasExactHosts) && takenBy(ours, theirs, true) !== 'none'
}

/**
 * Returns the routers of containers that must be inactive, each with its problem. A service keeps the hosts
 * that its routers name on all paths, also while those routers are not served.
 *
 * @param base - The compilation without containers.
 */
export function findIntruders(
  base: LinkedEdge,
  routers: readonly LinkedRouter[],
): [LinkedRouter, string][] {
  // A router of the file may lead to a service only with the middleware of a container.
  const all = [...base.routers, ...routers.filter(({ service }) => service === fileOwner)]
  const terms = all.filter(belongsToService).flatMap((owner) =>
    (owner.router.matcher ? termsOf(owner.router.matcher) : []).map(({ host }) => ({
      host,
      owner,
    })),
  )
  const byName = Map.groupBy(terms, ({ host }) => host && exactNameOf(host))
  const rivalsOf = (name: string) =>
    name === '' ? terms : [name, ''].flatMap((key) => byName.get(key) ?? [])

  return routers.flatMap((linked): [LinkedRouter, string][] => {
    const { matcher } = linked.router
    if (!linked.service.container || matcher === null) return []
    // A handshake goes by every name in a rule, also by one that no request can have.
    const named = hostsOf(matcher).map((name): HostMatcher => ({ kind: 'host', name }))
    const taken = [...hostMatchersOf(matcher), ...named].flatMap(
      (own) =>
        rivalsOf(exactNameOf(own)).find(
          ({ host, owner }) => host && competes(linked, owner) && mayOverlap(own, host),
        ) ?? [],
    )

    const rival =
      taken[0] ?? byName.get(null)?.find(({ owner }) => outranks(linked, owner, base.settings))
    if (rival === undefined) return []
    const route = `route ${rival.owner.router.name} of ${describeOwner(rival.owner.service)}`
    const problem = rival.host
      ? `a container cannot have a host of ${route}; name only other hosts in its rule`
      : `it would take requests of ${route}; if that route is a fallback, give it a low priority`
    return [[linked, problem]]
  })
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
