// Keeps one stack from taking the requests of another, or from reaching its tasks past their guard.
import { isTlsCatchAll, withoutRequests, withRefused, type LinkedRouter } from './build-routes.ts'
import { fileOwner, type EdgeService } from './declarations.ts'
import { isGuard } from './middleware.ts'
import {
  ageOrderOf,
  describeOwner,
  isConfined,
  isKept,
  isSameStack,
  isSharedWith,
  shareLabelFor,
  type AgeOrder,
} from './ownership.ts'
import { RivalIndex } from './rival-index.ts'
import { isRedirect, reachOf, takenBy, type RouteReach } from './route-reach.ts'
import type { Matcher } from './route-model.ts'
import { overlapOf, type RuleTerm } from './rule-overlap.ts'
import { hasGuardsOf } from './scope/guard-strength.ts'
import { belongsToService } from './service-hosts.ts'
import type { EdgeSettings } from './settings.ts'
import { coversClientAuth } from './tls-requirement.ts'
import { keysOfReference, upstreamKey } from './upstreams.ts'

/**
 * The budget for comparisons that protect no guard: each route gets this many, and all
 * share a reserve.
 */
const comparisonsPerRoute = 16
const maxFurtherComparisons = 10_000
/** The most conflicts that are reported for one router. */
const maxConflicts = 3
/** The most guards whose requests are taken out of one route. Each makes its rule longer. */
const maxRefusals = 32

/** Counts the comparisons beyond those that each route gets. */
class Budget {
  #left = maxFurtherComparisons

  /** Returns whether one route may be compared with `count` others. */
  take(count: number): boolean {
    if (count <= comparisonsPerRoute) return true
    this.#left -= count - comparisonsPerRoute
    return this.#left >= 0
  }
}

/**
 * Returns the routers with the conflicts between stacks resolved or reported.
 *
 * @param services - Oldest first.
 * @param locks - The routers that must be inactive, with their problems. Their TLS options would close
 *   another stack's site, or they belong to a container and would take the requests of a service.
 */
export function resolveTakeovers(
  settings: EdgeSettings,
  services: readonly EdgeService[],
  routers: readonly LinkedRouter[],
  locks: ReadonlyMap<LinkedRouter, string>,
): readonly LinkedRouter[] {
  const routes = routers.flatMap((linked) => reachOf(linked, settings) ?? [])
  const changed = new TakeoverCheck(services, routes).run(locks)
  return changed.size === 0 ? routers : routers.map((linked) => changed.get(linked) ?? linked)
}

const describe = ({ linked }: RouteReach): string =>
  `${linked.router.name} of ${describeOwner(linked.service)}`

const serviceOf = ({ linked }: RouteReach): EdgeService => linked.service

/** Ends a sentence with the way to allow what `rival` does. */
function remedy(route: RouteReach, rival: RouteReach): string {
  if (serviceOf(route) === fileOwner) return ''
  return `; if that is intended, give ${serviceOf(route).name} the label ${shareLabelFor(serviceOf(rival))}`
}

const withoutProvider = (name: string): string => name.replace(/@(?:swarm|docker)$/, '')

const isNewcomer = ({ linked }: RouteReach): boolean => isConfined(linked.service, linked.router)

const isNewCatchAll = (route: RouteReach): boolean =>
  isNewcomer(route) && isTlsCatchAll(route.linked.router)

/** Whether both routes can lead to the tasks of one service. */
function reachesSameTasks(closed: RouteReach, { linked: { target } }: RouteReach): boolean {
  if (target.kind !== 'forward') return false
  const { service, router } = closed.linked
  const { members, backend } = target.upstream
  if (members.some(({ serviceId }) => serviceId === service.id)) return true
  const isKeptApart =
    service.isScoped &&
    service.traefik.backends.some(
      ({ name }) => withoutProvider(name) === withoutProvider(backend.name),
    )
  return !isKeptApart && withoutProvider(router.backend) === withoutProvider(backend.name)
}

const hostsIn = ({ sites }: RouteReach) => sites.map(([term]) => term?.host ?? null)

/** Whether both routes forward, and to the same upstream. */
const hasSameTarget = ({ linked: left }: RouteReach, { linked: right }: RouteReach): boolean =>
  left.target.kind === 'forward' &&
  right.target.kind === 'forward' &&
  left.target.upstream.key === right.target.upstream.key

/**
 * Whether `rival` takes what a new owner must leave to `route`: all its requests for a host, or some
 * requests of a guarded site. A new owner may add a guard, a path that has the guards of its site,
 * and a host under a wildcard.
 */
export function displaces(rival: RouteReach, route: RouteReach): boolean {
  const taken = takenBy(rival, route, true)
  if (taken === 'none' || isRedirect(route)) return false
  if (hasSameTarget(rival, route) && hasGuardsOf(rival.linked, route.linked)) return false
  if (taken === 'all') return true
  if (!route.isGuarded) return false
  const addsPath = rival.hasExactHosts && rival.pathStart.length > route.pathStart.length
  if (addsPath && !route.isClosed && hasGuardsOf(rival.linked, route.linked)) return false

  const coversHost = (host: RuleTerm['host']): boolean =>
    hostsIn(rival).some(
      (own) => own === null || overlapOf(own, { conditions: [], host, path: null }) === 'all',
    )
  return hostsIn(route).some(coversHost)
}

/** Whether a route answers in place of a task without a middleware, which is how operators block a path. */
const isBlock = ({ linked: { router, middlewares } }: RouteReach): boolean =>
  router.backend === 'noop@internal' && middlewares.length === 0

/**
 * Whether the first route has a guard that lets it lead to the tasks of the guarded `route`. Only
 * the same CAs stand for a required certificate. A certificate that is not verified is no guard,
 * because a client can sign its own.
 */
function hasGuardFor({ linked }: RouteReach, route: RouteReach): boolean {
  const isNewer =
    linked.service.container !== undefined && serviceOf(route).container && isNewcomer(route)
  if (isNewer || isConfined(linked.service, linked.router)) {
    return !route.isClosed && hasGuardsOf(linked, route.linked)
  }
  // 0.8 has served such a route beside a closed route.
  if (route.isClosed) return true
  const { requiredCertificate: has, middlewares } = linked
  const wanted = route.linked.requiredCertificate
  if (!coversClientAuth(has, wanted)) return false
  // The guards of an entry point do not stand for those that a router adds to them.
  const isWeaker = linked.hasOnlyInheritedGuards && !route.linked.hasOnlyInheritedGuards
  if (has?.isVerified === true || (middlewares.some(isGuard) && !isWeaker)) return true
  return wanted !== undefined && !route.linked.middlewares.some(isGuard)
}

/** Whether the routes are those of a service and a container, which `service-hosts.ts` keeps apart. */
const isSettled = ({ linked: left }: RouteReach, { linked: right }: RouteReach): boolean =>
  (belongsToService(left) && right.service.container !== undefined) ||
  (belongsToService(right) && left.service.container !== undefined)

class TakeoverCheck {
  readonly #services: readonly EdgeService[]
  /** The served routes: first those of the dynamic file, and then by the age of their services. */
  readonly #routes: readonly RouteReach[]
  readonly #index: RivalIndex
  readonly #changed = new Map<LinkedRouter, LinkedRouter>()
  readonly #inactive = new Set<RouteReach>()
  readonly #refusals = new Map<RouteReach, number>()
  readonly #ageOrder: AgeOrder
  #byId: ReadonlyMap<string, EdgeService> | undefined
  #withTls: ReadonlySet<EdgeService> | undefined

  constructor(services: readonly EdgeService[], routes: readonly RouteReach[]) {
    this.#services = services
    this.#ageOrder = ageOrderOf(services)
    this.#routes = routes
    this.#index = new RivalIndex(routes)
  }

  /** @returns The replacements of the routers that have a conflict. */
  run(locks: ReadonlyMap<LinkedRouter, string>): ReadonlyMap<LinkedRouter, LinkedRouter> {
    const guarded = this.#routes.filter(({ isGuarded }) => isGuarded)
    const budget = new Budget()
    const contested = this.#routes.filter((route) => !this.#index.isAlone(route))
    for (const route of contested) {
      if (locks.has(route.linked)) continue
      if (route.isGuarded || budget.take(this.#index.rivalsOf(route).length)) {
        this.#protectRequests(route)
      }
    }
    this.#protectTasks(guarded)
    if (locks.size > 0) {
      for (const route of this.#routes) {
        const problem = locks.get(route.linked)
        if (problem !== undefined) this.#deactivate(route, problem)
      }
    }
    for (const route of guarded) if (route.isClosed) this.#confine(route)
    for (const route of this.#inactive) this.#protectInactive(route)
    for (const route of guarded) this.#protectYielded(route)

    let comparisons = 0
    for (const route of new Set([...guarded, ...contested])) {
      const rivals = this.#rivalsOf(route)
      for (const rival of rivals) this.#report(route, rival)
      comparisons += Math.max(0, rivals.length - comparisonsPerRoute)
      if (comparisons > maxFurtherComparisons) break
    }
    return this.#changed
  }

  /** The active routes of other stacks that `route` has not allowed. */
  #rivalsOf(route: RouteReach): RouteReach[] {
    if (this.#inactive.has(route)) return []
    const owner = serviceOf(route)
    return this.#index
      .rivalsOf(route)
      .filter(
        (rival) =>
          !isSameStack(owner, serviceOf(rival)) &&
          !this.#inactive.has(rival) &&
          !isSettled(route, rival) &&
          !isSharedWith(owner, serviceOf(rival)) &&
          !(isRedirect(rival) && this.#servesTls(owner)),
      )
  }

  #servesTls(service: EdgeService): boolean {
    this.#withTls ??= new Set(
      this.#routes
        .filter(({ inputs }) => inputs.some((one) => one.endsWith(' tls')))
        .map(serviceOf),
    )
    return this.#withTls.has(service)
  }

  #isOlder(route: RouteReach, rival: RouteReach): boolean {
    return this.#ageOrder(serviceOf(route), serviceOf(rival))
  }

  #mustYield(rival: RouteReach, route: RouteReach): boolean {
    return this.#isOlder(route, rival) && !isKept(serviceOf(rival), rival.linked.router)
  }

  #takesTooMuch(rival: RouteReach, route: RouteReach): boolean {
    if (!isNewcomer(rival)) return route.isGuarded && takenBy(rival, route, true) === 'all'
    if (displaces(rival, route)) return true

    // The guard may stand before any site, so a route to another owner's tasks must not outrank it.
    const isForeign = rival.linked.target.kind === 'forward' && !this.#ownsTarget(rival)
    const isOutranked = route.isGuarded && !route.isClosed && takenBy(rival, route) !== 'none'
    return isForeign && isOutranked && !hasGuardsOf(rival.linked, route.linked)
  }

  #protectRequests(route: RouteReach): void {
    for (const rival of this.#rivalsOf(route)) {
      if (!this.#mustYield(rival, route) || !this.#takesTooMuch(rival, route)) continue
      const problem = `it would take the requests of the ${route.isGuarded ? 'guarded ' : ''}route ${describe(route)}`
      // A guard for a path on all hosts stays for the other sites.
      const isWideGuard = rival.isGuarded && !rival.isClosed && !rival.hasExactHosts
      if (isWideGuard && takenBy(rival, route, true) === 'some') {
        this.#warn(
          rival,
          `it leaves out the requests of the guarded route ${describe(route)}`,
          false,
        )
        this.#exclude(rival, route.matcher)
      } else this.#deactivate(rival, problem + remedy(route, rival))
    }
  }

  /**
   * Deactivates or warns the routes of other stacks that reach the tasks of a guarded route without
   * a guard. A router can name the backend of any service.
   */
  #protectTasks(guarded: readonly RouteReach[]): void {
    const guards = new Map<string, RouteReach>()
    const closed = new Map<string, RouteReach[]>()
    for (const route of guarded) {
      const { target, service, router } = route.linked
      const keys = route.isClosed ? keysOfReference(service, router.protocol, router.backend) : []
      for (const key of keys) closed.getOrInsert(key, []).push(route)
      if (target.kind !== 'forward' || !this.#ownsTarget(route)) continue
      const { linked } = guards.getOrInsert(target.upstream.key, route)
      if (!linked.requiredCertificate && route.linked.requiredCertificate) {
        guards.set(target.upstream.key, route)
      }
    }
    if (guards.size + closed.size === 0) return

    for (const rival of this.#routes) {
      const { target, service } = rival.linked
      if (target.kind !== 'forward') continue
      const { key, backend } = target.upstream
      const route =
        guards.get(key) ??
        closed
          .get(upstreamKey(backend.protocol, backend.name))
          ?.find((one) => this.#ownsTarget(rival, serviceOf(one)))
      if (route === undefined || hasGuardFor(rival, route) || isRedirect(rival)) continue
      if (this.#ownsTarget(rival) || isSharedWith(serviceOf(route), service)) continue
      const guard = route.linked.requiredCertificate
        ? 'its client certificate'
        : rival.isGuarded
          ? 'its guards'
          : 'a guard'
      const tasks = `the tasks of the guarded route ${describe(route)} without ${guard}${remedy(route, rival)}`
      if (this.#mustLeaveTasks(rival, route)) {
        this.#deactivate(rival, `it would reach ${tasks}`)
      } else this.#warn(rival, `it reaches ${tasks}`, true)
    }
  }

  /** Whether `rival` may not lead to the tasks of `route`. A project's age gives it no right to them. */
  #mustLeaveTasks(rival: RouteReach, route: RouteReach): boolean {
    if (serviceOf(rival).container && serviceOf(route).container && isNewcomer(route)) return true
    return (serviceOf(route) !== fileOwner || isNewcomer(rival)) && this.#mustYield(rival, route)
  }

  /** Whether the stack of `service` declares the backend of a route. */
  #ownsTarget({ linked }: RouteReach, service = linked.service): boolean {
    const { target } = linked
    if (target.kind !== 'forward') return false
    if (target.upstream.servers !== undefined) return service === fileOwner
    const byId = (this.#byId ??= new Map(this.#services.map((one) => [one.id, one])))
    return target.upstream.members.some(({ serviceId }) =>
      isSameStack(byId.get(serviceId) ?? fileOwner, service),
    )
  }

  /**
   * Deactivates a route that answers 503 because it cannot be built, if it would close the site of
   * another stack. A route that only cannot reach its target keeps its requests, as it did in Traefik.
   */
  #confine(closed: RouteReach): void {
    if (this.#inactive.has(closed) || closed.linked.isOutOfReach) return
    const rivals = this.#index
      .rivalsOf(closed)
      .filter((route) => !this.#inactive.has(route) && !isSettled(closed, route))
    const others = rivals.filter((route) => !isSameStack(serviceOf(route), serviceOf(closed)))
    const victim = others.find(
      (route) =>
        !route.isClosed &&
        // No new owner lifts a guard of the dynamic file.
        !(serviceOf(closed) === fileOwner && serviceOf(route).isScoped) &&
        (this.#isOlder(route, closed) || !(closed.hasExactHosts || isNewCatchAll(route))) &&
        !isSharedWith(serviceOf(route), serviceOf(closed)) &&
        !reachesSameTasks(closed, route) &&
        takenBy(closed, route) === 'all',
    )
    if (victim !== undefined) {
      this.#deactivate(closed, `it would close the route ${describe(victim)}`)
    }
  }

  /**
   * Stops serving a route. If it is guarded, the unguarded routes of its stack that would pass its
   * requests to the same tasks are deactivated too.
   */
  #deactivate(route: RouteReach, problem: string): void {
    if (this.#inactive.has(route)) return
    this.#inactive.add(route)
    this.#change(route, problem, { middlewares: [], target: { kind: 'none' }, isInactive: true })
    for (const lower of this.#exposedBy(route)) {
      const isOwn = isSameStack(serviceOf(route), serviceOf(lower))
      if (!isOwn || lower.isGuarded || !reachesSameTasks(route, lower)) continue
      this.#deactivate(
        lower,
        `it could get the requests of the guarded route ${describe(route)}, which is inactive`,
      )
    }
  }

  /** Keeps the requests of an inactive guard from all other routes that lack its guards. */
  #protectInactive(guard: RouteReach): void {
    const problem = `it does not get the requests of the guarded route ${describe(guard)}, which is inactive`
    for (const lower of this.#exposedBy(guard)) this.#refuse(lower, guard.matcher, problem)
  }

  #exposedBy(guard: RouteReach): RouteReach[] {
    if (!guard.isGuarded && !isBlock(guard)) return []
    const rivals = new Set(this.#index.rivalsOf({ ...guard, isGuarded: true }))
    return [...rivals].filter((lower) => this.#wouldExpose(guard, lower))
  }

  /**
   * Whether `lower` would serve what the inactive `guard` is meant to keep from some clients. A site of
   * another stack that the guard had no right to displace keeps its requests.
   */
  #wouldExpose(guard: RouteReach, lower: RouteReach): boolean {
    const isLive = !this.#inactive.has(lower) && lower.linked.target.kind === 'forward'
    if (!isLive || isRedirect(lower) || takenBy(guard, lower) === 'none') return false
    if (guard.linked.router.protocol !== lower.linked.router.protocol) {
      return !lower.isGuarded && reachesSameTasks(guard, lower)
    }
    const isKnown = !guard.isClosed && !isBlock(guard)
    if (isKnown && hasGuardsOf(lower.linked, guard.linked)) return false

    // A guard that has only yielded some hosts has displaced `lower` on those hosts until then.
    if (!this.#inactive.has(guard)) return !this.#leavesOut(guard, lower)
    if (isSameStack(serviceOf(guard), serviceOf(lower))) return true
    if (!isNewcomer(guard) && !lower.isGuarded && reachesSameTasks(guard, lower)) return true
    const mayDisplace = isKnown && !this.#isOlder(lower, guard) && !isSettled(guard, lower)
    return mayDisplace || !displaces(guard, lower)
  }

  /** Keeps the file's routes from the requests that a container's guard has yielded with a service's host. */
  #protectYielded(guard: RouteReach): void {
    const { excluded, service } = guard.linked
    if (excluded === undefined || !service.container || this.#inactive.has(guard)) return
    const hosts: Matcher = { kind: 'or', operands: excluded }
    const yielded: Matcher = { kind: 'and', operands: [guard.matcher, hosts] }
    for (const lower of this.#exposedBy(guard)) {
      if (serviceOf(lower) !== fileOwner) continue
      if (lower.sites.flat().every((term) => overlapOf(hosts, term) === 'none')) continue
      this.#refuse(
        lower,
        yielded,
        `it does not get the requests of the guarded route ${describe(guard)}, which has yielded the host to a service`,
      )
    }
  }

  /** Makes a route refuse some requests. Beyond `maxRefusals`, it closes the route. */
  #refuse(route: RouteReach, requests: Matcher, problem: string): void {
    const { linked } = route
    const count = (this.#refusals.get(route) ?? 0) + 1
    this.#refusals.set(route, count)
    if (count <= maxRefusals) {
      this.#warn(route, problem, false)
      this.#changed.set(linked, withRefused(this.#changed.get(linked) ?? linked, [requests]))
    } else if (count === maxRefusals + 1) {
      this.#change(route, problem, { middlewares: [], target: { kind: 'respond', status: 503 } })
    }
  }

  #leavesOut({ linked }: RouteReach, other: RouteReach): boolean {
    return this.#changed.get(linked)?.excluded?.includes(other.matcher) === true
  }

  #exclude({ linked }: RouteReach, requests: Matcher): void {
    this.#changed.set(linked, withoutRequests(this.#changed.get(linked) ?? linked, [requests]))
  }

  #report(route: RouteReach, rival: RouteReach): void {
    const taken = takenBy(rival, route)
    if (taken === 'none' || this.#leavesOut(rival, route)) return
    const name = `the ${route.isGuarded ? 'guarded ' : ''}route ${describe(route)}`
    if (taken === 'all') {
      this.#warn(rival, `it takes the requests of ${name}${remedy(route, rival)}`, false)
      this.#warn(route, `route ${describe(rival)} takes its requests`, true)
      return
    }
    // A route for any host, such as a fallback, loses a part to every site.
    const hasSite = route.sites.some(([term]) => term?.host !== null)
    if (!hasSite || !(route.isGuarded || rival.isClosed)) return
    this.#warn(rival, `it takes some requests of ${name}${remedy(route, rival)}`, false)
    if (route.isGuarded && !this.#isOlder(route, rival)) {
      this.#warn(route, `route ${describe(rival)} takes some of its requests`, false)
    }
  }

  #warn(route: RouteReach, problem: string, isContested: boolean): void {
    const { problems } = this.#changed.get(route.linked) ?? route.linked
    const isFull = problems.length >= route.linked.problems.length + maxConflicts
    if (this.#inactive.has(route) || problems.includes(problem) || (isFull && !isContested)) return
    if (isContested && this.#changed.get(route.linked)?.conflict !== undefined) return
    this.#change(route, problem, isContested ? { conflict: problem } : {})
  }

  #change({ linked }: RouteReach, problem: string, fields: Partial<LinkedRouter>): void {
    const current = this.#changed.get(linked) ?? linked
    this.#changed.set(linked, { ...current, ...fields, problems: [...current.problems, problem] })
  }
}
