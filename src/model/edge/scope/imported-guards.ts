// Keeps closed what a router of the imported Traefik has guarded, although that router is inactive here.
import { withRefused, type LinkedRouter } from '../build-routes.ts'
import { fileOwner } from '../declarations.ts'
import { describeOwner, isKept } from '../ownership.ts'
import { RivalIndex } from '../rival-index.ts'
import { isRedirect, reachOf, takenBy, type RouteReach } from '../route-reach.ts'
import { belongsToService, type LinkedEdge } from '../service-hosts.ts'
import type { EdgeSettings } from '../settings.ts'
import { hasGuardsOf } from './guard-strength.ts'

/** The most guards whose requests are taken out of one route. With more, the route is closed. */
const maxGuards = 32

/** Whether the imported Traefik has served a router beside those of containers. */
export function isImportedWithContainers(
  { service, router }: LinkedRouter,
  settings: EdgeSettings,
): boolean {
  const providers = settings.TraefikReach?.Providers ?? []
  if (!providers.includes('docker')) return false
  if (service.container) return !service.isScoped
  return service === fileOwner || (providers.includes('swarm') && isKept(service, router))
}

const keyOf = ({ service, router }: LinkedRouter): string =>
  `${service.id} ${router.protocol} ${router.name}`

/** Whether a route passes no request to a task, in Traefik as here. */
const blocks = ({ linked }: RouteReach): boolean =>
  linked.isOutOfReach === true || linked.router.backend === 'noop@internal'

/** Whether a route has restricted access in Traefik, which drops the routers that cannot be built. */
const restricts = (route: RouteReach): boolean =>
  !isRedirect(route) && (blocks(route) || (route.isGuarded && !route.isClosed))

/** Whether `lower` gets requests of the inactive `guard`, and must not serve them. */
function isExposed(lower: RouteReach, guard: RouteReach): boolean {
  const { service, router, target } = lower.linked
  const isAlike = router.protocol === guard.linked.router.protocol
  if (!isAlike || target.kind !== 'forward' || isRedirect(lower)) return false

  // No container closes the route of a service, or a guarded route of the file.
  const isProtected = belongsToService(lower.linked) || (service === fileOwner && lower.isGuarded)
  if (guard.linked.service.container && isProtected) return false
  return (
    takenBy(guard, lower) !== 'none' && (blocks(guard) || !hasGuardsOf(lower.linked, guard.linked))
  )
}

/**
 * Takes the requests of inactive imported guards out of the routes that those guards have outranked.
 *
 * @param declared - The routers before their conflicts were settled.
 */
export function keepImportedGuards(
  edge: LinkedEdge,
  declared: readonly LinkedRouter[],
): LinkedEdge {
  const { settings } = edge
  const routesOf = (all: readonly LinkedRouter[]) =>
    all.flatMap((it) => reachOf(it, settings) ?? [])
  const lost = edge.routers.filter((it) => it.isInactive && isImportedWithContainers(it, settings))
  if (lost.length === 0) return edge

  const keys = new Set(lost.map(keyOf))
  const guards = routesOf(declared.filter((it) => keys.has(keyOf(it)))).filter(restricts)
  const index = new RivalIndex([...routesOf(edge.routers), ...guards])
  const guardsOf = new Map<LinkedRouter, RouteReach[]>()
  for (const guard of guards) {
    for (const lower of new Set(index.rivalsOf({ ...guard, isGuarded: true }))) {
      const found = guardsOf.getOrInsert(lower.linked, [])
      if (found.length <= maxGuards && isExposed(lower, guard)) found.push(guard)
    }
  }
  return { ...edge, routers: edge.routers.map((it) => withoutGuarded(it, guardsOf.get(it) ?? [])) }
}

function withoutGuarded(linked: LinkedRouter, guards: readonly RouteReach[]): LinkedRouter {
  const first = guards[0]?.linked
  if (first === undefined) return linked
  const problem = `it does not get the requests of the guarded route ${first.router.name} of ${describeOwner(first.service)}, which is inactive`
  const warned = { ...linked, problems: [...new Set([...linked.problems, problem])] }
  if (guards.length > maxGuards) {
    return { ...warned, middlewares: [], target: { kind: 'respond', status: 503 } }
  }
  return withRefused(
    warned,
    guards.map(({ matcher }) => matcher),
  )
}
