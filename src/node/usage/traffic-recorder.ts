import type { Clock } from '#mesh/base/clock.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { maxFailingBackends, type BackendVerdicts, type ClusterView } from '#model/observed.ts'
import { LoadHistory } from '#model/stats/load-history.ts'
import {
  addLoad,
  loadField,
  loadOf,
  loadWidth,
  rounded,
  sumLoads,
  sumTrends,
  type Load,
} from '#model/stats/load.ts'
import { routeOwnersOf, type CountOwner } from '#model/stats/route-owners.ts'
import {
  keepsFailing,
  keepsLosingClients,
  maxErrorAgeMs,
  type OutcomeTrend,
} from '#model/stats/serving.ts'
import { isSwitchedOff } from '#model/service.ts'
import { taskById } from '#model/task.ts'
import type { DownstreamCount } from '#wire/ingress-counts.ts'
import { maxSeries, othersId, parseListenerKey, unroutedId } from '#wire/ingress-series.ts'
import { downstreamLoadOf, hostLoadOf, trafficLoadOf } from './count-loads.ts'
import type { CountIncreases, CountInterval, IngressCounters } from './ingress-counters.ts'
import { historySteps, LoadWindows, stepMs, type LoadSummary } from './load-windows.ts'

/**
 * Current rates are means over this time. A report is up to a second old, so the error of a rate
 * stays below a twelfth.
 */
const rateWindowMs = 12_000
/** If no report has arrived for this long, the time since then counts as without traffic. */
const maxReportDelayMs = 2000
/** The longest time over which the increase in one report is spread. */
const maxReportSpanMs = 5000

/** The time between two searches for failing backends, and for histories that can be freed. */
const verdictIntervalMs = 15_000
/** A backend's failures have paused if there was none for this long. */
const minPauseMs = 20_000

/** The time over which replicas are compared. It is long, because a slow replica gets few requests. */
const comparisonSpanMs = 120_000

const currentSpanMs = rateWindowMs + maxReportDelayMs

export interface TrafficRecorderDeps {
  readonly clock: Clock
  readonly view: () => ClusterView
  readonly counters: IngressCounters
}

/** Loads per second by id, without the idle ones. */
export interface CurrentLoads {
  readonly services: ReadonlyMap<string, Load>
  readonly tasks: ReadonlyMap<string, Load>
}

/** The last 5 minutes of what this node's clients got. Field names are wire names. */
interface ClientSummaries {
  /** The keys are `clients` and `internal`. */
  readonly Totals: [string, LoadSummary][]
  /** By the name of the router. */
  readonly Routes: [string, LoadSummary][]
  /** By `listenerKey`. */
  readonly Ports: [string, LoadSummary][]
  /** By service id. */
  readonly Outcomes: [string, OutcomeTrend][]
}

/**
 * Keeps this node's part of the traffic of the last 15 minutes.
 * Requests count on the node that accepted them, and a service's connections and bytes on the task's
 * node, so nothing counts twice. It takes up to 23 KiB for each service, router and port with traffic,
 * and has no timer.
 */
export class TrafficRecorder {
  readonly #clock: Clock
  readonly #view: () => ClusterView
  readonly #counters: IngressCounters
  /** By backend id. Containers and outside servers have current rates, but no history. */
  readonly #services = new LoadWindows(maxSeries.routes, currentSpanMs)
  readonly #routes = new LoadWindows(maxSeries.routes, currentSpanMs)
  /** The service behind each router that has a history. Containers and outside servers have no entry. */
  readonly #serviceIdsByRouter = new Map<string, string>()
  readonly #ports = new LoadWindows(maxSeries.ports, currentSpanMs)
  readonly #totals = new LoadWindows(2, currentSpanMs)
  readonly #tasks = new LoadHistory({
    bucketMs: 1000,
    spanMs: currentSpanMs,
    width: loadWidth,
    maxKeys: maxSeries.tasks + maxSeries.httpTasks,
  })
  readonly #recentTasks = new LoadHistory({
    bucketMs: comparisonSpanMs / 8,
    spanMs: comparisonSpanMs,
    width: loadField.statuses,
    maxKeys: maxSeries.httpTasks,
  })
  /** When each backend last had an error or a client that left, in wall-clock time. Only these are judged. */
  readonly #failedAtMs = new Map<string, number>()
  /** The open connections are in the history up to this time. */
  #openUntilMs: number | null = null
  #expiredAtMs = -Infinity
  #lastVerdictMs = -Infinity
  #onVerdict: ((verdicts: BackendVerdicts) => void) | null = null

  constructor({ clock, view, counters }: TrafficRecorderDeps) {
    this.#clock = clock
    this.#view = view
    this.#counters = counters
    counters.onInterval((interval) => this.#record(interval))
  }

  /** Whether the ingress has more services or tasks than it counts one by one. */
  get overflow(): { readonly services: boolean; readonly tasks: boolean } {
    const all = this.#counters.totals
    return {
      services: all.some((counts) =>
        requestLists.some((name) => isFull(counts[name] ?? [], maxSeries[name])),
      ),
      tasks: all.some(({ httpTasks }) => isFull(httpTasks, maxSeries.httpTasks)),
    }
  }

  #record({ increases, toMs, ...interval }: CountInterval): void {
    const fromMs = Math.min(toMs - 1, Math.max(interval.fromMs, toMs - maxReportSpanMs))
    this.#recordOpen(toMs)
    this.#recordRequests(increases, fromMs, toMs)
    this.#recordConnections(increases, fromMs, toMs)

    if (toMs - this.#lastVerdictMs < verdictIntervalMs) return
    this.#lastVerdictMs = toMs
    this.#expire(toMs)
    this.#onVerdict?.(this.#judgeBackends())
  }

  /** Tells `listener` regularly which backends do not serve their clients. Returns a function that stops this. */
  watchFailures(listener: (verdicts: BackendVerdicts) => void): () => void {
    this.#onVerdict = listener
    return () => void (this.#onVerdict = null)
  }

  #recordRequests(increases: CountIncreases, fromMs: number, toMs: number): void {
    let owners: ReadonlyMap<string, CountOwner> | undefined
    for (const { id, ...count } of increases.routes) {
      owners ??= this.#routeOwners()
      const owner = owners.get(id)
      const load = this.#requestLoadOf(count, owner?.memberIds ?? [])
      this.#totals.add('clients', load, fromMs, toMs)
      if (id === unroutedId) this.#routes.add(id, load, fromMs, toMs)
      if (owner !== undefined) this.#addToRouter(owner, load, fromMs, toMs)
      this.#addToBackend(owner?.backendId, load, fromMs, toMs)
    }

    for (const { id, ...count } of increases.httpPorts) {
      const serviceId = parseListenerKey(id)?.serviceId ?? ''
      const load = this.#requestLoadOf(count, [serviceId])
      this.#totals.add('clients', load, fromMs, toMs)
      if (id !== othersId) this.#ports.add(id, load, fromMs, toMs)
      this.#addToBackend(serviceId, load, fromMs, toMs)
    }

    for (const { id, ...count } of increases.httpCalls) {
      const serviceId = parseListenerKey(id)?.serviceId ?? ''
      const load = this.#requestLoadOf(count, [serviceId])
      this.#totals.add('internal', load, fromMs, toMs)
      this.#addToBackend(serviceId, load, fromMs, toMs)
    }

    for (const { id, ...count } of increases.httpTasks) {
      const load = hostLoadOf(count)
      const task = parseListenerKey(id)?.task
      if (!task) continue
      this.#tasks.add(task, load, fromMs, toMs)
      this.#recentTasks.add(task, load, fromMs, toMs)
    }
  }

  /** Converts the requests to some services. If all of them are switched off, a 503 is intended, and no error. */
  #requestLoadOf(count: Omit<DownstreamCount, 'id'>, serviceIds: readonly string[]): Load {
    const { catalog } = this.#view()
    const isOff = serviceIds.length > 0 && serviceIds.every((id) => isSwitchedOff(catalog, id))
    return downstreamLoadOf(isOff ? { ...count, errors: 0 } : count)
  }

  #recordConnections(increases: CountIncreases, fromMs: number, toMs: number): void {
    for (const { id, ...count } of increases.tasks) {
      const load = trafficLoadOf(count)
      if (id === othersId) continue
      this.#tasks.add(id, load, fromMs, toMs)
      this.#addToBackend(this.#serviceOf(id), load, fromMs, toMs)
    }

    for (const { id, ...count } of increases.ports) {
      const load = trafficLoadOf(count)
      if (parseListenerKey(id)?.protocol === 'internal') continue
      this.#totals.add('clients', load, fromMs, toMs)
      if (id !== othersId) this.#ports.add(id, load, fromMs, toMs)
    }
  }

  #addToRouter({ router, backendId }: CountOwner, load: Load, fromMs: number, toMs: number): void {
    this.#routes.add(router, load, fromMs, toMs)
    if (this.#isService(backendId)) this.#serviceIdsByRouter.set(router, backendId)
    else this.#serviceIdsByRouter.delete(router)
  }

  #addToBackend(id: string | undefined, load: Load, fromMs: number, toMs: number): void {
    if (!id) return
    const hasFailures = Boolean(load[loadField.errors] || load[loadField.statuses])
    if (hasFailures) this.#failedAtMs.set(id, this.#clock.nowMs())
    if (this.#isService(id)) this.#services.add(id, load, fromMs, toMs)
    else this.#services.current.add(id, load, fromMs, toMs)
  }

  /** Returns the current rates, with the connections that are open now. */
  current(): CurrentLoads {
    const endMs = this.#settle()
    const fromMs = this.#rateWindowStartMs(endMs)
    const read = (history: LoadHistory): Map<string, Load> => {
      const loads = history.keys().map((id) => [id, history.perSecond(id, fromMs, endMs)] as const)
      return new Map(loads.filter(([, load]) => load.length > 0))
    }

    const services = read(this.#services.current)
    const tasks = read(this.#tasks)
    for (const counts of this.#counters.totals) {
      for (const { id, open } of counts.tasks) {
        if (open === 0) continue
        addLoad(tasks, id, openLoad(open))
        const serviceId = this.#serviceOf(id)
        if (serviceId !== undefined) addLoad(services, serviceId, openLoad(open))
      }
    }
    return { services, tasks }
  }

  /** Returns the sum of each task's requests in the last 2 minutes. */
  recentTasks(): Map<string, Load> {
    const endMs = this.#settle()
    const history = this.#recentTasks
    return new Map(
      history.keys().map((id) => [id, history.sum(id, endMs - comparisonSpanMs, endMs)]),
    )
  }

  /** Returns what the clients of the whole node, and of each router, port and service, have got. */
  summaries(): ClientSummaries {
    const endMs = this.#settle()
    const fromMs = this.#rateWindowStartMs(endMs)

    const ports = new Map(this.#ports.summaries(fromMs, endMs))
    for (const { id, open } of this.#counters.totals.flatMap((counts) => counts.ports)) {
      const summary = ports.get(id)
      if (summary === undefined) continue
      ports.set(id, { ...summary, Current: sumLoads([summary.Current, openLoad(open)]) })
    }

    return {
      Totals: this.#totals.summaries(fromMs, endMs),
      Routes: this.#routes.summaries(fromMs, endMs),
      Ports: [...ports],
      Outcomes: this.#services.history.keys().map((id) => [id, this.#services.outcomes(id, endMs)]),
    }
  }

  /**
   * Finds the backends that keep failing, as a whole or on one router, and those whose clients keep
   * leaving a router or a port. A service that gives up on its own call to another is no such client.
   */
  #judgeBackends(): BackendVerdicts {
    if (this.#failedAtMs.size === 0) return {}
    const endMs = this.#settle()
    const trendsOf = (windows: LoadWindows, backendOf: (key: string) => string | undefined) =>
      windows.history.keys().flatMap((key) => {
        const id = backendOf(key) ?? ''
        return this.#failedAtMs.has(id) ? { id, trend: windows.outcomes(key, endMs) } : []
      })
    const owners = this.#routeOwners()
    const services = trendsOf(this.#services, (id) => id)
    const routes = trendsOf(this.#routes, (name) => owners.get(name)?.backendId)
    const ports = trendsOf(this.#ports, (key) => parseListenerKey(key)?.serviceId)

    const failingBackends = idsWhere(keepsFailing, [...services, ...routes])
    const unansweredBackends = idsWhere(keepsLosingClients, [...routes, ...ports])
    const pausedBeforeMs = this.#clock.nowMs() - minPauseMs
    const failedUntil = [...new Set([...failingBackends, ...unansweredBackends])]
      .map((id) => ({ id, atMs: Math.round(this.#failedAtMs.get(id) ?? 0) }))
      .filter(({ atMs }) => atMs < pausedBeforeMs)
      .slice(0, maxFailingBackends)
    return {
      ...(failingBackends.length > 0 && { failingBackends }),
      ...(unansweredBackends.length > 0 && { unansweredBackends }),
      ...(failedUntil.length > 0 && { failedUntil }),
    }
  }

  /** Returns the requests and bytes per second in the last 5 minutes, for each service with a history. */
  trends(): [serviceId: string, { Requests: Load; Bytes: Load }][] {
    const endMs = this.#settle()
    return this.#services.history.keys().map((id) => {
      const ratesOf = (field: number): number[] => this.#services.rates(id, field, endMs)
      const Bytes = sumTrends([ratesOf(loadField.bytesIn), ratesOf(loadField.bytesOut)])
      return [id, { Requests: ratesOf(loadField.requests), Bytes }]
    })
  }

  /** Returns the load per second of a service in each of the last `steps` steps, oldest first. */
  history(serviceId: string, steps: number): Load[] {
    return this.#services.steps(serviceId, steps, this.#settle()).map((load) => load.map(rounded))
  }

  /** Returns the load per second of a router in each step of its history, oldest first. */
  routeHistory(router: string): Load[] {
    return this.#routes.steps(router, historySteps, this.#settle())
  }

  #rateWindowStartMs(endMs: number): number {
    const observedMs = endMs - this.#counters.firstReportMs
    return endMs - Math.max(1000, Math.min(rateWindowMs, observedMs))
  }

  /** Returns the time up to which the traffic is known, after bringing the history up to it. */
  #settle(): number {
    const latestMs = this.#clock.monotonicMs() - maxReportDelayMs
    const endMs = Math.max(this.#counters.lastReportMs, latestMs)
    this.#recordOpen(endMs)
    this.#expire(endMs)
    return endMs
  }

  /**
   * Adds the open connections to the services' history, up to `toMs`. The history holds open
   * connections multiplied by seconds, so their rate is their mean.
   */
  #recordOpen(toMs: number): void {
    const fromMs = (this.#openUntilMs ??= toMs)
    if (toMs - fromMs < 1) return
    this.#openUntilMs = toMs
    for (const { id, open } of this.#counters.totals.flatMap(({ tasks }) => tasks)) {
      const serviceId = open === 0 ? undefined : this.#serviceOf(id)
      if (serviceId === undefined) continue
      this.#services.history.add(serviceId, openLoad((open * (toMs - fromMs)) / 1000), fromMs, toMs)
    }
  }

  /**
   * Frees old histories, and the histories of a removed service, its ports and its routers.
   * A container's router keeps its history while it is absent, because Compose recreates a container
   * to update it.
   */
  #expire(nowMs: number): void {
    if (nowMs === this.#expiredAtMs) return
    this.#expiredAtMs = nowMs
    const isRemoved = (serviceId = ''): boolean => serviceId !== '' && !this.#isService(serviceId)

    this.#services.expire(nowMs, isRemoved)
    this.#ports.expire(nowMs, (id) => isRemoved(parseListenerKey(id)?.serviceId))
    this.#routes.expire(nowMs, (router) => isRemoved(this.#serviceIdsByRouter.get(router)))
    for (const router of this.#serviceIdsByRouter.keys()) {
      if (!this.#routes.history.has(router)) this.#serviceIdsByRouter.delete(router)
    }

    this.#totals.expire(nowMs)
    this.#tasks.expire(nowMs)
    this.#recentTasks.expire(nowMs)
    for (const [id, atMs] of this.#failedAtMs) {
      if (this.#clock.nowMs() - atMs > maxErrorAgeMs) this.#failedAtMs.delete(id)
    }
  }

  #isService(id: string): boolean {
    return this.#view().catalog.get('service', id) !== undefined
  }

  #routeOwners(): ReadonlyMap<string, CountOwner> {
    const edge = servedEdgeOf(this.#view())
    return edge === null ? new Map() : routeOwnersOf(edge)
  }

  #serviceOf(task: string): string | undefined {
    return taskById(this.#view().catalog, task)?.serviceId
  }
}

/** Returns the sorted ids of the backends with a trend that meets `rule`, as many as a record takes. */
function idsWhere(
  rule: (trend: OutcomeTrend, stepMs: number) => boolean,
  trends: readonly { readonly id: string; readonly trend: OutcomeTrend }[],
): string[] {
  const ids = trends.filter(({ trend }) => rule(trend, stepMs)).map(({ id }) => id)
  return [...new Set(ids)].sort().slice(0, maxFailingBackends)
}

const requestLists = ['routes', 'httpPorts', 'httpCalls'] as const

const isFull = (list: readonly { readonly id: string }[], limit: number): boolean =>
  list.length > limit

const openLoad = (open: number): Load => loadOf({ open })
