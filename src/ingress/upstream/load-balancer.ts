import { hash32 } from '#mesh/base/hash.ts'
import type { Random } from '#mesh/base/random.ts'
import { HostPicker, type HostCosts } from '../balancing/host-picker.ts'
import type { HostFailure } from '../balancing/outlier-detector.ts'
import { allEndpointsOf, type Endpoint } from '#wire/tables/route-table.ts'
import type { LimitPermit } from '../limits/request-limiter.ts'
import type { Dialer } from './dialer.ts'
import type { Route, RouteIndex } from './route-index.ts'

export interface LoadBalancerDeps {
  readonly routes: RouteIndex
  readonly random: Random
  readonly dialer: Pick<Dialer, 'isReachable'>
}

/** The load and the health of hosts, as this worker has observed them. */
export interface HostStats extends HostCosts {
  /** Returns why a host is ejected, or null. Without this method, none is ejected. */
  ejectionOf?(task: string): HostFailure | null
}

/**
 * The bucket of a preview request, which selects the canary at any share, and nothing else. Any
 * other bucket is a number below 100, and selects the canary while it is below the canary's share.
 */
export const previewBucket = -1

/** Picks a host of a route's upstream, from those that are reachable and not draining. */
export class LoadBalancer {
  readonly #deps: LoadBalancerDeps
  readonly #stats: HostStats
  readonly #picker: HostPicker

  constructor(deps: LoadBalancerDeps, stats: HostStats) {
    this.#deps = deps
    this.#stats = stats
    this.#picker = new HostPicker(stats, deps.random)
  }

  /**
   * Picks the host for a client. During a canary, it first chooses the version.
   *
   * @param excluded - The ids of tasks that were already tried.
   * @param source - The client's address, for `source-hash`.
   * @param stickyTask - It is picked if it is eligible. Only the client's own dial shows that it has failed.
   * @param bucket - Only for an upstream with a split; see `previewBucket`.
   * @param permit - Only for a request that counts against `mesh.max-requests`.
   * @param isLongLived - The default algorithm then compares only the numbers of open requests.
   * @returns Null if no host is eligible.
   */
  pick(
    route: Route,
    excluded: ReadonlySet<string>,
    source: string,
    stickyTask: string | null = null,
    bucket: number | null = null,
    permit: LimitPermit | null = null,
    isLongLived = false,
  ): Endpoint | null {
    const { control, endpoints } = route.upstream
    if (control?.split === undefined) {
      return this.#pickHost(route, excluded, source, stickyTask, null, permit, isLongLived)
    }
    // The version comes first. In one pool, the balancer would avoid a bad canary, and so hide it.
    const pickOf = (isCanary: boolean): Endpoint | null =>
      this.#pickHost(route, excluded, source, stickyTask, isCanary, permit, isLongLived)
    const { percent } = control.split
    if (bucket === previewBucket) return pickOf(true)
    if (percent === 0) return pickOf(false)
    const sticky = percent < 100 ? endpoints.find(({ task }) => task === stickyTask) : undefined
    const isSelected = sticky ? sticky.isCanary === true : (bucket ?? 99) < percent
    // A retry goes to the stable version.
    const isCanary = isSelected && excluded.size === 0
    return pickOf(isCanary) ?? pickOf(!isCanary)
  }

  /**
   * Picks a host of the same service as `first`, but of another version. It may be a lingering task.
   *
   * @returns Null if no such host is eligible, or if the upstream has a canary.
   */
  pickOtherVersion({ upstream, options }: Route, first: Endpoint, source: string): Endpoint | null {
    const { routes, dialer } = this.#deps
    const self = routes.table?.self
    if (self === undefined || upstream.control?.split !== undefined) return null

    // A pause or a rollback may have changed the versions since `first` was picked.
    const endpoints = allEndpointsOf(upstream)
    const own = (endpoints.find(({ task }) => task === first.task) ?? first).version
    if (own === undefined) return null

    this.#picker.begin(self, options, upstream.hasSites)
    for (const endpoint of endpoints) {
      const { task, version } = endpoint
      if (version?.serviceId !== own.serviceId || version.index === own.index) continue
      if (routes.isDraining(task) || !dialer.isReachable(endpoint)) continue
      this.#picker.offer(endpoint, this.#stats.ejectionOf?.(task) ?? null)
    }
    return this.#picker.pick(source, upstream.pickSequence)
  }

  /** Returns the bucket of a client that has none. With `source-hash`, an address keeps its version. */
  pickBucket({ options }: Route, source: string): number {
    return options.balance === 'source-hash' ? hash32(source) % 100 : this.#deps.random.below(100)
  }

  /**
   * Picks among the eligible hosts of one version, by the route's algorithm.
   *
   * @param isCanary - Null for hosts of any version.
   */
  #pickHost(
    { upstream, options }: Route,
    excluded: ReadonlySet<string>,
    source: string,
    stickyTask: string | null,
    isCanary: boolean | null,
    permit: LimitPermit | null,
    isLongLived: boolean,
  ): Endpoint | null {
    const { routes, dialer } = this.#deps
    const self = routes.table?.self
    if (self === undefined) return null
    this.#picker.begin(self, options, upstream.hasSites, isLongLived)
    for (const endpoint of upstream.endpoints) {
      const { task } = endpoint
      if (isCanary !== null && (endpoint.isCanary === true) !== isCanary) continue
      if (excluded.has(task) || routes.isDraining(task) || !dialer.isReachable(endpoint)) continue
      if (task === stickyTask) return endpoint
      const hasShare = permit?.hasShare(task, upstream.endpoints.length)
      this.#picker.offer(endpoint, this.#stats.ejectionOf?.(task) ?? null, hasShare)
    }
    const sequence = upstream.pickSequence
    if (options.balance === 'round-robin') upstream.pickSequence = (sequence + 1) % 2 ** 30
    return this.#picker.pick(source, sequence)
  }

  /** Whether `pick` would find a host if none were excluded. */
  hasHost({ upstream }: Route): boolean {
    const { routes, dialer } = this.#deps
    return upstream.endpoints.some((one) => !routes.isDraining(one.task) && dialer.isReachable(one))
  }

  /** Whether a host is on a node to which no tunnel answers. */
  hasSilentHost({ upstream }: Route): boolean {
    return upstream.endpoints.some((endpoint) => !this.#deps.dialer.isReachable(endpoint))
  }
}

/** Counts this worker's TCP connections and UDP flows to each task. They are balanced by this count. */
export class ActiveConnections implements HostStats {
  readonly #countByTask = new Map<string, number>()

  costOf(task: string): number {
    return this.#countByTask.get(task) ?? 0
  }

  add(task: string): void {
    this.#countByTask.set(task, this.costOf(task) + 1)
  }

  remove(task: string): void {
    const count = this.costOf(task) - 1
    if (count > 0) this.#countByTask.set(task, count)
    else this.#countByTask.delete(task)
  }
}
