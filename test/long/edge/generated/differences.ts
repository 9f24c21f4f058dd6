// The deliberate differences between Traefik and the edge, as a model that predicts who serves a request.
// Without any difference it must predict Traefik, and with all of them the edge. It reads only the set-up,
// so a fault of the edge cannot excuse itself.
import { isDeepStrictEqual } from 'node:util'
import {
  defaultHostOf,
  loginPassword,
  lookUp,
  ruleOf,
  traefikNetworks,
  type Router,
  type Setup,
  type SetupMiddleware,
  type SetupProbe,
  type Workload,
} from './setup.ts'

/** The case of each difference under "Deliberate differences" in `docs/reference/routes.md`. */
export const differenceCases = {
  localNames: 'Two stacks define a name differently',
  localBackends: 'Two stacks have a Traefik service of the same name',
  shortHosts: "A URL in a service's labels has a short name",
  missingMiddleware: 'A middleware is missing or invalid',
  brokenGuard: 'A guarded router cannot be built',
  guardedTasks: "A route leads to another stack's guarded tasks",
  serviceHosts: "A container's route has the host of a service",
  hiddenContainers: "A service's route names a container or its labels",
  hiddenServices: "A container's route or login leads to a service",
  defaultRoute: "A default route leads outside the proxy's networks",
  networkLabel: "A URL names a server whose network label is none of Traefik's networks",
} as const

/** A rule that the edge has, and Traefik does not. */
export type EdgeDifference = keyof typeof differenceCases

const allDifferences = Object.keys(differenceCases) as EdgeDifference[]

/** A router with the workload that declares it. The dynamic file has no holder. */
interface HeldRouter extends Router {
  readonly holder?: Workload
}

/** Where a name stands. */
interface Scope {
  readonly holder: Workload | undefined
  readonly seesContainers: boolean
}

/** A middleware, with the server that it asks if it is a login. */
type Step = SetupMiddleware & { readonly server?: Workload | undefined }

/** A router whose names are resolved. A string says why a name has no meaning. */
interface Route extends HeldRouter {
  readonly steps: readonly (Step | 'unusable')[]
  readonly targets: readonly Workload[] | 'missing' | 'unusable'
  readonly hasClash: boolean
}

/** Predicts the answers of both proxies for one set-up. */
export class Prediction {
  readonly #setup: Setup
  readonly #models = new Map<string, ProxyModel>()

  constructor(setup: Setup) {
    this.#setup = setup
  }

  /** Lists the names of the workloads that serve a request behind Traefik, sorted. */
  ofTraefik(probe: SetupProbe): string[] {
    return this.#serversOf(probe, [])
  }

  /** Lists the names of the workloads that serve a request behind the edge, sorted. */
  ofEdge(probe: SetupProbe): string[] {
    return this.#serversOf(probe, allDifferences)
  }

  /** Lists differences that together turn Traefik's answer into the edge's answer. */
  differencesOf(probe: SetupProbe): EdgeDifference[] {
    const expected = this.ofEdge(probe)
    let needed = allDifferences
    // A difference may be needed only because of a later difference, so each is tried twice.
    for (const difference of [...allDifferences, ...allDifferences]) {
      const others = needed.filter((it) => it !== difference)
      if (isDeepStrictEqual(this.#serversOf(probe, others), expected)) needed = others
    }
    return needed
  }

  #serversOf(probe: SetupProbe, differences: readonly EdgeDifference[]): string[] {
    return this.#models
      .getOrInsertComputed(differences.join(), () => new ProxyModel(this.#setup, differences))
      .serversOf(probe)
  }
}

/** Traefik with some of the differences. */
class ProxyModel {
  readonly #setup: Setup
  readonly #differences: ReadonlySet<EdgeDifference>
  readonly #exposed: readonly Workload[]
  readonly #routes: readonly Route[]

  constructor(setup: Setup, differences: readonly EdgeDifference[]) {
    this.#setup = setup
    this.#differences = new Set(differences)
    this.#exposed = setup.workloads.filter((one) => one.enable ?? setup.isExposedByDefault)

    const routers = [...setup.file.routers, ...this.#exposed.flatMap(routersOf)]
    this.#routes = routers.map((router) => this.#resolve(router, routers))
  }

  serversOf(probe: SetupProbe): string[] {
    const matching = this.#routes.filter(
      (route) => matches(route, probe) && this.#hasPlace(route) && !this.#isReserved(route, probe),
    )

    // Only replicas have equal priorities.
    const highest = Math.max(...matching.map(priorityOf))
    const servers = matching
      .filter((route) => priorityOf(route) === highest)
      .filter((route) => !route.hasClash && !this.#borrowsGuardedTasks(route))
      .filter(({ steps }) => steps.every((step) => admits(step, probe)))
      .flatMap((route) => this.#reachedTargetsOf(route))
    return [...new Set(servers.map(({ name }) => name))].sort()
  }

  /** Whether a route keeps its requests from lower routes. Traefik drops a router that it cannot build. */
  #hasPlace(route: Route): boolean {
    const { steps, targets, hasClash } = route
    if (steps.includes('unusable')) return this.#differences.has('missingMiddleware')
    if (hasClash || targets === 'missing') {
      return this.#differences.has('brokenGuard') && isGuarded(route)
    }
    return !this.#isDeadDefault(route)
  }

  #isDeadDefault(route: Route): boolean {
    const isDead = route.holder?.routers.length === 0 && this.#reachedTargetsOf(route).length === 0
    return isDead && this.#differences.has('defaultRoute')
  }

  #reachedTargetsOf(route: Route): Workload[] {
    const [, provider] = split(route.backend, route)
    return targetsOf(route).filter((one) =>
      provider === 'file' ? this.#isReachedByUrl(one) : isInReach(one),
    )
  }

  #isReachedByUrl(server: Workload): boolean {
    if (this.#differences.has('networkLabel')) return isInReach(server)
    return server.networks.some((name) => traefikNetworks.includes(name))
  }

  /** Whether the route is a container's, and a service names the request's host without sharing it. */
  #isReserved({ holder }: Route, { host }: SetupProbe): boolean {
    if (!this.#differences.has('serviceHosts') || holder?.provider !== 'docker') return false
    return this.#routes
      .filter((other) => other.hosts.includes(host) && !this.#isDeadDefault(other))
      .flatMap((other) => other.holder ?? targetsOf(other))
      .some((one) => isService(one) && !isSharedWith(one, holder))
  }

  #borrowsGuardedTasks(route: Route): boolean {
    const { holder } = route
    if (!this.#differences.has('guardedTasks') || holder === undefined) return false
    const hasGuard = (target: Workload): boolean =>
      this.#routes
        .filter((other) => other.holder === undefined || other.holder.owner === target.owner)
        .some((other) => isGuarded(other) && targetsOf(other).includes(target))
    // The labels of a container count only if the container is exposed.
    const isLent = (target: Workload): boolean =>
      isOwn(target, holder) ||
      (isSharedWith(target, holder) && (isService(target) || this.#exposed.includes(target)))
    return this.#reachedTargetsOf(route).some((one) => !isLent(one) && hasGuard(one))
  }

  #resolve(router: HeldRouter, all: readonly HeldRouter[]): Route {
    const { holder, name, backend, middlewares } = router
    const hasClash = all
      .filter((other) => other.name === name && other.holder?.provider === holder?.provider)
      .filter((other) => !this.#differences.has('localNames') || isOwn(other.holder, holder))
      .some((other) => priorityOf(other) !== priorityOf(router))

    const everything = { holder, seesContainers: true }
    const served = holder ? [holder] : targetsOf({ targets: this.#backend(backend, everything) })
    const seesContainers = !(this.#differences.has('hiddenContainers') && served.some(isService))
    const scope = { holder, seesContainers }

    const steps = middlewares.map((reference) => this.#middleware(reference, scope))
    const targets = this.#backend(backend, scope)
    const isRefused = targetsOf({ targets }).some((one) => this.#isHiddenService(one, holder))
    return { ...router, hasClash, steps, targets: isRefused ? 'unusable' : targets }
  }

  #backend(reference: string, scope: Scope): Route['targets'] {
    const [name, provider] = split(reference, scope)
    if (provider === 'internal') return []
    if (provider === 'file') {
      const host = this.#setup.file.servers[name]
      return host === undefined ? 'missing' : this.#lookUp(host, { ...scope, holder: undefined })
    }

    const all = this.#visible(provider, scope).filter(({ backend }) => backend === name)
    if (all.length === 0) return 'missing'
    if (hasEqualOptions(all) && !this.#differences.has('localBackends')) return all
    if (!hasEqualOptions(all) && !this.#differences.has('localNames')) return 'missing'

    const meant = ownFirst(all, scope.holder)
    const isUnique = meant.every((one) => isOwn(one, meant[0]) || isReplica(one, meant[0]))
    return isUnique && hasEqualOptions(meant) ? meant : 'unusable'
  }

  #middleware(reference: string, scope: Scope): Step | 'unusable' {
    const [name, provider] = split(reference, scope)
    const all = this.#visible(provider, scope).filter((one) => name in one.middlewares)
    const meant = this.#differences.has('localNames') ? ownFirst(all, scope.holder) : all
    const definers = provider === 'file' ? [undefined] : meant

    const [first = 'unusable', ...others] = definers.map((holder): Step | 'unusable' => {
      const middleware = (holder ?? this.#setup.file).middlewares[name]
      if (middleware?.kind !== 'login') return middleware ?? 'unusable'
      const [server] = this.#lookUp(middleware.host, { ...scope, holder }).filter((one) =>
        this.#isReachedByUrl(one),
      )
      return { ...middleware, server }
    })
    return others.every((other) => isDeepStrictEqual(other, first)) ? first : 'unusable'
  }

  /** Lists the workloads of a provider whose labels count in a scope. */
  #visible(provider: string, { seesContainers }: Scope): Workload[] {
    return this.#exposed.filter(
      (one) => one.provider === provider && (seesContainers || isService(one)),
    )
  }

  /** Lists the workloads that the host of a URL means. A full name counts even if it cannot be dialled. */
  #lookUp(host: string, { holder, seesContainers }: Scope): Workload[] {
    const { workloads } = this.#setup
    const named = workloads.filter(({ name }) => name === host)
    const found = named.length > 0 ? named : this.#lookUpShortName(host, holder)
    const isForService = this.#differences.has('hiddenContainers') && isService(holder)
    return found.filter((one) =>
      isService(one) ? !this.#isHiddenService(one, holder) : seesContainers && !isForService,
    )
  }

  #lookUpShortName(host: string, holder: Workload | undefined): readonly Workload[] {
    const { workloads } = this.#setup
    const ofDns = lookUp(workloads, host)
    if (holder?.provider !== 'swarm' || !this.#differences.has('shortHosts')) return ofDns

    const near = workloads
      .filter((one) => isService(one) && one.shortName === host)
      .filter(
        (one) => isOwn(one, holder) || one.networks.some((it) => holder.networks.includes(it)),
      )
    const meant = ownFirst(near, holder)
    return meant.length === 1 ? meant : ofDns.filter((one) => !isService(one))
  }

  #isHiddenService(target: Workload, user: Workload | undefined): boolean {
    const isToService = user?.provider === 'docker' && isService(target)
    return isToService && this.#differences.has('hiddenServices')
  }
}

/** Lists the routers of a workload's labels, or else its default router. */
function routersOf(holder: Workload): HeldRouter[] {
  const { routers, backend } = holder
  if (routers.length > 0) return routers.map((router) => ({ ...router, holder }))
  const name = defaultHostOf(holder)
  const rule = { hosts: [name], path: '/', isTls: false, priority: undefined }
  return [{ name, ...rule, middlewares: [], backend, holder }]
}

const priorityOf = (router: Router): number => router.priority ?? ruleOf(router).length

const matches = ({ hosts, path, isTls }: Router, probe: SetupProbe): boolean =>
  isTls === probe.isTls &&
  probe.path.startsWith(path) &&
  (hosts.length === 0 || hosts.includes(probe.host))

function split(
  reference: string,
  { holder }: Partial<Pick<Scope, 'holder'>>,
): [name: string, provider: string] {
  const [name = '', provider = holder?.provider ?? 'file'] = reference.split('@')
  return [name, provider]
}

const isService = (one?: Workload): boolean => one?.provider === 'swarm'

const isOwn = (left?: Workload, right?: Workload): boolean => left?.owner === right?.owner

const isReplica = (left: Workload, right?: Workload): boolean =>
  isDeepStrictEqual([left.routers, left.middlewares], [right?.routers, right?.middlewares])

const hasEqualOptions = (definers: readonly Workload[]): boolean =>
  new Set(definers.map(({ passesHost }) => passesHost)).size === 1

const isSharedWith = (lender: Workload, user: Workload): boolean =>
  isOwn(lender, user) || lender.sharedWith === '*' || lender.sharedWith === user.owner

function ownFirst(all: readonly Workload[], holder?: Workload): readonly Workload[] {
  const own = all.filter((one) => isOwn(one, holder))
  return own.length > 0 ? own : all
}

const targetsOf = ({ targets }: Pick<Route, 'targets'>): readonly Workload[] =>
  typeof targets === 'string' ? [] : targets

/** Whether the network that a workload's labels choose is one of Traefik's networks. */
function isInReach({ networks, networkLabel = '' }: Workload): boolean {
  const dialled = networks.includes(networkLabel) ? [networkLabel] : networks
  return dialled.some((name) => traefikNetworks.includes(name))
}

const isGuard = (step: Step | 'unusable'): boolean =>
  step === 'unusable' || (step.kind !== 'everyone' && step.kind !== 'header')

const isGuarded = ({ steps }: Route): boolean => steps.some(isGuard)

function admits(step: Step | 'unusable', { password }: SetupProbe): boolean {
  if (step === 'unusable') return false
  if (step.kind === 'password') return password === step.password
  if (step.server) return step.server.admits || password === loginPassword
  return !isGuard(step)
}
