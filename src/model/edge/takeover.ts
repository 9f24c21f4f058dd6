// Keeps one stack from taking the requests of another, or from reaching its tasks past their guard.
import type { LinkedRouter } from './build-routes.ts'
import { fileOwner, type EdgeService } from './declarations.ts'
import { isGuard } from './middleware.ts'
import {
  ageOrderOf,
  describeOwner,
  isKept,
  isSameStack,
  isSharedWith,
  shareLabelFor,
  type AgeOrder,
} from './ownership.ts'
import { RivalIndex } from './rival-index.ts'
import { reachOf, takenBy, type RouteReach } from './route-reach.ts'
import type { EdgeSettings } from './settings.ts'
import { coversClientAuth } from './tls-requirement.ts'

/**
 * The budget for comparisons that can only lead to a warning: each route gets this many, and all
 * share a reserve.
 */
const comparisonsPerRoute = 16
const maxFurtherComparisons = 10_000
/** The most conflicts that are reported for one router. */
const maxConflicts = 3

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

/** Whether both routes can lead to the tasks of one service. */
function reachesSameTasks(closed: RouteReach, { linked: { target } }: RouteReach): boolean {
  if (target.kind !== 'forward') return false
  const { service, router } = closed.linked
  const { members, backend } = target.upstream
  return (
    members.some(({ serviceId }) => serviceId === service.id) ||
    router.backend.replace(/@(?:swarm|docker)$/, '') === backend.name.replace(/@docker$/, '')
  )
}

/** Whether a route sends every client to HTTPS, and so passes no request to a task. */
const isRedirect = ({ linked: { middlewares }, inputs }: RouteReach): boolean =>
  middlewares[0]?.kind === 'redirect-scheme' &&
  middlewares[0].scheme === 'https' &&
  !inputs.some((input) => input.endsWith(' tls'))

/**
 * Whether the first route has a guard that lets it lead to the tasks of the guarded `route`. Only
 * the same CAs stand for a required certificate. A certificate that is not verified is no guard,
 * because a client can sign its own.
 */
function hasGuardFor({ linked }: RouteReach, route: RouteReach): boolean {
  const { requiredCertificate: has, middlewares } = linked
  const wanted = route.linked.requiredCertificate
  if (!coversClientAuth(has, wanted)) return false
  // The guards of an entry point do not stand for those that a router adds to them.
  const isWeaker = linked.hasOnlyInheritedGuards && !route.linked.hasOnlyInheritedGuards
  if (has?.isVerified === true || (middlewares.some(isGuard) && !isWeaker)) return true
  return wanted !== undefined && !route.linked.middlewares.some(isGuard)
}

class TakeoverCheck {
  readonly #services: readonly EdgeService[]
  /** The served routes: first those of the dynamic file, and then by the age of their services. */
  readonly #routes: readonly RouteReach[]
  readonly #index: RivalIndex
  readonly #changed = new Map<LinkedRouter, LinkedRouter>()
  readonly #inactive = new Set<RouteReach>()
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
    for (const route of guarded) this.#protectRequests(route)
    this.#protectTasks(guarded)
    if (locks.size > 0) {
      for (const route of this.#routes) {
        const problem = locks.get(route.linked)
        if (problem !== undefined) this.#deactivate(route, problem)
      }
    }
    for (const route of guarded) if (route.isClosed) this.#confine(route)

    let comparisons = 0
    for (const route of new Set([...guarded, ...this.#routes])) {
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

  #protectRequests(route: RouteReach): void {
    for (const rival of this.#rivalsOf(route)) {
      if (!this.#mustYield(rival, route) || takenBy(rival, route, true) !== 'all') continue
      const problem = `it would take the requests of the guarded route ${describe(route)}`
      this.#deactivate(rival, problem + remedy(route, rival))
    }
  }

  /**
   * Deactivates or warns the routes of other stacks that reach the tasks of a guarded route without
   * a guard. A router can name the backend of any service.
   */
  #protectTasks(guarded: readonly RouteReach[]): void {
    const guards = new Map<string, RouteReach>()
    for (const route of guarded) {
      const { target } = route.linked
      if (target.kind !== 'forward' || !this.#ownsTarget(route)) continue
      const { linked } = guards.getOrInsert(target.upstream.key, route)
      if (!linked.requiredCertificate && route.linked.requiredCertificate) {
        guards.set(target.upstream.key, route)
      }
    }
    if (guards.size === 0) return

    for (const rival of this.#routes) {
      const { target, service } = rival.linked
      const route = target.kind === 'forward' ? guards.get(target.upstream.key) : undefined
      if (route === undefined || hasGuardFor(rival, route) || isRedirect(rival)) continue
      if (this.#ownsTarget(rival) || isSharedWith(serviceOf(route), service)) continue
      const guard = route.linked.requiredCertificate ? 'its client certificate' : 'a guard'
      const tasks = `the tasks of the guarded route ${describe(route)} without ${guard}${remedy(route, rival)}`
      if (serviceOf(route) !== fileOwner && this.#mustYield(rival, route)) {
        this.#deactivate(rival, `it would reach ${tasks}`)
      } else this.#warn(rival, `it reaches ${tasks}`, true)
    }
  }

  /** Whether the stack of a route declares its backend. */
  #ownsTarget({ linked: { target, service } }: RouteReach): boolean {
    if (target.kind !== 'forward') return false
    if (target.upstream.servers !== undefined) return service === fileOwner
    const byId = (this.#byId ??= new Map(this.#services.map((one) => [one.id, one])))
    return target.upstream.members.some(({ serviceId }) =>
      isSameStack(byId.get(serviceId) ?? fileOwner, service),
    )
  }

  /**
   * Deactivates a route that answers 503 because it cannot be built, if it would close the site of
   * another stack.
   */
  #confine(closed: RouteReach): void {
    if (this.#inactive.has(closed)) return
    const rivals = this.#index.rivalsOf(closed).filter((route) => !this.#inactive.has(route))
    const others = rivals.filter((route) => !isSameStack(serviceOf(route), serviceOf(closed)))
    const victim = others.find(
      (route) =>
        !route.isClosed &&
        (!closed.hasExactHosts || this.#isOlder(route, closed)) &&
        !isSharedWith(serviceOf(route), serviceOf(closed)) &&
        !reachesSameTasks(closed, route) &&
        takenBy(closed, route) === 'all',
    )
    if (victim !== undefined) {
      this.#deactivate(closed, `it would close the route ${describe(victim)}`)
    }
  }

  /**
   * Stops serving a route. If it is guarded, the unguarded routes to the same tasks that would get
   * its requests are deactivated too.
   */
  #deactivate(route: RouteReach, problem: string): void {
    if (this.#inactive.has(route)) return
    this.#inactive.add(route)
    this.#change(route, problem, { middlewares: [], target: { kind: 'none' }, isInactive: true })
    if (!route.isGuarded) return
    for (const lower of this.#index.rivalsOf(route)) {
      if (lower.isGuarded || !reachesSameTasks(route, lower) || takenBy(route, lower) === 'none') {
        continue
      }
      this.#deactivate(
        lower,
        `it could get the requests of the guarded route ${describe(route)}, which is inactive`,
      )
    }
  }

  #report(route: RouteReach, rival: RouteReach): void {
    const taken = takenBy(rival, route)
    if (taken === 'none') return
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
