import type { NodeId } from '#mesh/base/ids.ts'
import type { DialFailure } from '#platform/io/byte-stream.ts'
import { isServerError, OutlierDetector, type HostFailure } from '../balancing/outlier-detector.ts'
import { PeakEwma } from '../balancing/peak-ewma.ts'
import { RetryBudget } from '../balancing/retry-budget.ts'
import type { Endpoint, RouteOptions } from '#wire/tables/route-table.ts'
import { LoadBalancer, type HostStats, type LoadBalancerDeps } from '../upstream/load-balancer.ts'
import type { RouteIndex, Upstream } from '../upstream/route-index.ts'
import { viaOf } from '../http/message/forwarding.ts'
import { ConnectionPool } from './connection-pool.ts'
import { HttpCounters } from '../stats/counters.ts'
import type { ClientAffinity } from '../http/message/client-affinity.ts'

/** The lowest latency that load balancing counts, because differences below it are noise. */
const latencyFloorMs = 5

/** One task of an upstream, with its idle connections, its health and its statistics. */
export class UpstreamHost {
  readonly task: string
  readonly node: NodeId
  readonly generation: number
  readonly network: string | undefined
  readonly latency = new PeakEwma()
  readonly outlierDetector = new OutlierDetector()
  readonly counters = new HttpCounters()
  /** The task is draining or has left the table. An idle connection would delay its shutdown. */
  isDraining = false
  /**
   * The monotonic time at which the task's node announced that the task is about to stop, or the task
   * began to linger. Null for a task that has only left the table, as when it is paused.
   */
  drainStartedAtMs: number | null = null
  /** See `Endpoint.drainMs`. */
  drainMs: number | undefined
  readonly #sharedPool = new ConnectionPool(false)
  /**
   * The pools by the client that owns them; the shared pool is under null. A connection never
   * leaves the pool for which it was dialled.
   */
  readonly #pools = new Map<ClientAffinity | null, ConnectionPool>([[null, this.#sharedPool]])

  constructor({ task, node, generation, network, drainMs }: Endpoint) {
    this.drainMs = drainMs
    this.network = network
    this.task = task
    this.node = node
    this.generation = generation
  }

  get isUnused(): boolean {
    return this.counters.inFlight === 0 && [...this.#pools.values()].every((pool) => pool.isEmpty)
  }

  /** Counts a request as in flight, and returns the private pool of `owner`, or else the shared one. */
  beginAttempt(owner: ClientAffinity | null): ConnectionPool {
    this.counters.inFlight += 1
    this.outlierDetector.recordAttempt()
    return owner === null ? this.#sharedPool : this.#pools.getOrInsertComputed(owner, privatePool)
  }

  closeIdle(nowMs: number): void {
    for (const pool of this.#pools.values()) pool.closeIdle(nowMs)
  }

  /** Applies the timeouts, and closes the private connections of clients that have left. */
  sweep(nowMs: number): void {
    for (const [owner, pool] of this.#pools) {
      if (owner?.isClosed) pool.closeIdle(nowMs)
      pool.sweep(nowMs)
      if (owner?.isClosed && pool.isEmpty) this.#pools.delete(owner)
    }
  }

  resetIdle(): void {
    for (const pool of this.#pools.values()) pool.resetIdle()
  }

  resetAll(): void {
    for (const pool of this.#pools.values()) pool.resetAll()
  }
}

const privatePool = (): ConnectionPool => new ConnectionPool(true)

/**
 * One worker's HTTP state for an upstream: its hosts with their pools and outlier detection, the retry
 * budget and the counters. All routes to the upstream share it.
 */
export class HttpUpstream implements HostStats {
  readonly key: string
  /** The pseudonym in Via. A request that already carries it is looping. */
  readonly via: Uint8Array
  readonly balancer: LoadBalancer
  readonly retryBudget = new RetryBudget()
  readonly counters = new HttpCounters()
  /**
   * What the clients got that came without a route of the edge: through a published port, an
   * internal port or a subrequest. Null until the first such request.
   */
  downstreamCounters: HttpCounters | null = null
  /** The hosts by task id. A host is created when it is first picked. */
  readonly #hosts = new Map<string, UpstreamHost>()
  readonly #routes: RouteIndex
  readonly #nowMs: () => number

  /**
   * Creates the state of an upstream, without hosts.
   *
   * @param nowMs - Returns the monotonic time.
   */
  constructor({ key, serviceId, port }: Upstream, deps: LoadBalancerDeps, nowMs: () => number) {
    this.key = key
    this.via = viaOf({ serviceId, port })
    this.balancer = new LoadBalancer(deps, this)
    this.#routes = deps.routes
    this.#nowMs = nowMs
  }

  get hosts(): Iterable<UpstreamHost> {
    return this.#hosts.values()
  }

  /** It has no request in flight and no connection. */
  get isUnused(): boolean {
    return this.counters.inFlight === 0 && [...this.hosts].every((host) => host.isUnused)
  }

  /** Returns the host of an endpoint. A new generation or network of a task starts as a new host. */
  hostOf(endpoint: Endpoint): UpstreamHost {
    const known = this.#hosts.get(endpoint.task)
    if (known?.generation === endpoint.generation && known.network === endpoint.network) {
      return known
    }
    if (known !== undefined) this.#drainHost(known)
    const host = new UpstreamHost(endpoint)
    this.#hosts.set(endpoint.task, host)
    return host
  }

  ejectionOf(task: string): HostFailure | null {
    return this.#hosts.get(task)?.outlierDetector.ejectionAt(this.#nowMs()) ?? null
  }

  /**
   * Returns a task's load for the balancer: peak EWMA × requests in flight, or only the requests
   * for `least`.
   */
  costOf(task: string, balance: RouteOptions['balance']): number {
    const host = this.#hosts.get(task)
    if (host === undefined) return 0
    const { inFlight } = host.counters
    if (balance === 'least') return inFlight
    return Math.max(latencyFloorMs, host.latency.estimateMs(this.#nowMs())) * (inFlight + 1)
  }

  /** Updates the latency estimate and outlier detection for a response head. */
  observeResponse(host: UpstreamHost, status: number, latencyMs: number): void {
    if (isServerError(status)) {
      host.latency.observeError(latencyMs, this.#nowMs())
      this.recordHostFailure(host, 'error')
    } else {
      host.latency.observe(latencyMs, this.#nowMs())
      host.outlierDetector.recordSuccess()
    }
  }

  /** Counts a 404 that the 200 of another version replaces. Only its host shows the 404. */
  recordRepeat(host: UpstreamHost, latencyMs: number): void {
    host.counters.recordResponse(404, latencyMs)
    host.outlierDetector.recordSuccess()
    host.counters.retries += 1
    this.counters.retries += 1
  }

  /** Reports a failure to outlier detection, and counts the ejection if it causes one. */
  recordHostFailure(host: UpstreamHost, failure: HostFailure): void {
    if (!host.outlierDetector.recordFailure(this.#nowMs(), failure)) return
    host.counters.ejections += 1
    this.counters.ejections += 1
  }

  /**
   * Reports a failed dial to outlier detection. It counts against the host only if the task did not
   * accept.
   */
  recordDialFailure(host: UpstreamHost, { kind }: DialFailure): void {
    if (kind !== 'failed') return host.outlierDetector.recordCancel()
    host.counters.recordFailure('connect')
    this.recordHostFailure(host, 'refusal')
  }

  /** Closes the idle connections of tasks that are draining, lingering, removed or replaced. */
  updateHosts(): void {
    const { endpoints = [], lingering = [] } = this.#routes.upstream(this.key) ?? {}
    // A deploy reports the responses that a drain cuts off, and may end before a lingering task drains.
    for (const { node, task } of lingering) this.onTaskDrain(node, task)

    const byTask = new Map(endpoints.map((endpoint) => [endpoint.task, endpoint]))
    for (const [task, host] of this.#hosts) {
      const endpoint = byTask.get(task)
      const isRouted = endpoint?.generation === host.generation
      if (isRouted) host.drainMs = endpoint.drainMs
      if (isRouted && !this.#routes.isDraining(task)) {
        host.isDraining = false
        host.drainStartedAtMs = null
      } else this.#drainHost(host)
      if (!isRouted && host.isUnused) this.#hosts.delete(task)
    }
  }

  /** Notes that a task is about to stop. It is ignored unless `node` runs that task. */
  onTaskDrain(node: NodeId | undefined, task: string): void {
    const host = this.#hosts.get(task)
    if (host !== undefined && host.node === node) host.drainStartedAtMs ??= this.#nowMs()
  }

  /** Whether the upstream has a task or a server that is not draining. */
  get hasServingHost(): boolean {
    const endpoints = this.#routes.upstream(this.key)?.endpoints ?? []
    return endpoints.some(({ task }) => !this.#routes.isDraining(task))
  }

  #drainHost(host: UpstreamHost): void {
    host.isDraining = true
    host.closeIdle(this.#nowMs())
  }
}
