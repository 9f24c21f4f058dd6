import { versionSeriesId } from '#model/traffic/figures.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import type { IngressCounts, LoadCounts, RefusalCount } from '#wire/ingress-counts.ts'
import { ErrorTable } from '#wire/ingress-errors.ts'
import {
  edgeUpstreamKey,
  failingServersOf,
  maxSeries,
  listenerKey,
  listenerTaskKey,
  networkKey,
  routeKey,
  unknownNetworkId,
  unroutedId,
} from '#wire/ingress-series.ts'
import { CardinalityLimiter } from './cardinality-limiter.ts'
import { zeroGauges, sumById, type Series } from '#model/stats/sum-counts.ts'

type SeriesOf<List extends keyof typeof maxSeries> = NonNullable<IngressCounts[List]>[number]

/** Sums the counters of all workers, including the last reports of workers that have died. */
export class StatsAggregator {
  readonly #ports = new SeriesAggregator<SeriesOf<'ports'>>(maxSeries.ports)
  readonly #tasks = new SeriesAggregator<SeriesOf<'tasks'>>(maxSeries.tasks)
  readonly #http = new SeriesAggregator<SeriesOf<'http'>>(maxSeries.http)
  readonly #httpTasks = new SeriesAggregator<SeriesOf<'httpTasks'>>(maxSeries.httpTasks)
  readonly #routes = new SeriesAggregator<SeriesOf<'routes'>>(maxSeries.routes)
  readonly #peers = new SeriesAggregator<SeriesOf<'peers'>>(maxSeries.peers)
  readonly #networks = new SeriesAggregator<SeriesOf<'networks'>>(maxSeries.networks)
  readonly #versions = new SeriesAggregator<SeriesOf<'versions'>>(maxSeries.versions)
  readonly #loads = new SeriesAggregator<SeriesOf<'loads'>>(maxSeries.loads)
  readonly #failingServers = new Map<object, NonNullable<IngressCounts['failingServers']>>()
  readonly #refusals = new Map<object, readonly RefusalCount[]>()
  readonly #errors = new ErrorTable()
  #retiredRefusals: readonly RefusalCount[] = []
  /** Each worker reports the gauges of the whole node, so the last report counts. */
  #load: LoadCounts | undefined

  /** The lists whose series belong to the route table. */
  readonly #aggregators = [
    this.#ports,
    this.#tasks,
    this.#http,
    this.#httpTasks,
    this.#routes,
    this.#peers,
    this.#versions,
    this.#loads,
  ]

  /** Replaces the previous report of `worker`, which is any object that identifies it. */
  report(worker: object, counts: IngressCounts): void {
    this.#ports.report(worker, counts.ports)
    this.#tasks.report(worker, counts.tasks)
    this.#http.report(worker, counts.http)
    this.#httpTasks.report(worker, counts.httpTasks)
    this.#routes.report(worker, counts.routes ?? [])
    this.#peers.report(worker, counts.peers)
    this.#networks.report(worker, counts.networks ?? [])
    this.#versions.report(worker, counts.versions ?? [])
    this.#loads.report(worker, counts.loads ?? [])
    this.#failingServers.set(worker, counts.failingServers ?? [])
    this.#refusals.set(worker, counts.load?.refusals ?? [])
    for (const error of counts.errors ?? []) this.#errors.add(error)
    this.#load = counts.load ?? this.#load
  }

  /** Keeps a dead worker's counters and zeroes its gauges. */
  retire(worker: object): void {
    for (const aggregator of this.#aggregators) aggregator.retire(worker)
    this.#networks.retire(worker)
    this.#failingServers.delete(worker)
    this.#retiredRefusals = sumRefusals([this.#retiredRefusals, this.#refusals.get(worker) ?? []])
    this.#refusals.delete(worker)
  }

  /** Drops dead workers' counters once their series leave the routes, and not before. */
  setRoutes(table: RouteTable): void {
    if (this.#aggregators.every((aggregator) => !aggregator.hasRetired)) return
    const routedIds = seriesIdsOf(table)
    for (const aggregator of this.#aggregators) aggregator.retain(routedIds)
  }

  /** Like `setRoutes`, for the counters of networks. */
  setNetworks({ networks }: NetworkTable): void {
    this.#networks.retain(
      new Set([unknownNetworkId, ...networks.map(({ name }) => networkKey(name))]),
    )
  }

  /** Returns the totals, and the errors since the previous call. */
  sum(): IngressCounts {
    const networks = this.#networks.sum()
    const routes = this.#routes.sum()
    const versions = this.#versions.sum()
    const loads = this.#loads.sum()
    const refusals = sumRefusals([this.#retiredRefusals, ...this.#refusals.values()])
    return {
      ports: this.#ports.sum(),
      tasks: this.#tasks.sum(),
      http: this.#http.sum(),
      httpTasks: this.#httpTasks.sum(),
      peers: this.#peers.sum(),
      ...(routes.length > 0 && { routes }),
      ...(networks.length > 0 && { networks }),
      ...(versions.length > 0 && { versions }),
      ...(loads.length > 0 && { loads }),
      ...(this.#load && { load: { ...this.#load, refusals } }),
      ...this.#errors.take(),
      ...failingServersOf(new Map([...this.#failingServers.values()].flat())),
    }
  }
}

function sumRefusals(reports: readonly (readonly RefusalCount[])[]): RefusalCount[] {
  const byReason = Map.groupBy(reports.flat(), ({ reason }) => reason)
  return [...byReason.values()].map((refusals) =>
    refusals.reduce((left, right) => ({
      ...(right.lastAtMs > left.lastAtMs ? right : left),
      count: left.count + right.count,
    })),
  )
}

function seriesIdsOf(table: RouteTable): Set<string> {
  const { listeners, localTasks, peers, edge, edgeUpstreams = [] } = table
  return new Set([
    ...listeners.flatMap((listener) => [
      listenerKey(listener),
      ...listener.endpoints.map(({ task }) => listenerTaskKey(listener, task)),
    ]),
    ...edgeUpstreams.flatMap((upstream) => [
      edgeUpstreamKey(upstream),
      ...upstream.endpoints.map(({ task }) => `${edgeUpstreamKey(upstream)}/${task}`),
    ]),
    ...(edge === undefined ? [] : [unroutedId, ...edge.http.map(({ name }) => routeKey(name))]),
    ...[...listeners, ...edgeUpstreams].flatMap(({ control }) => {
      if (control === undefined) return []
      const id = control.split?.id ?? ''
      return [control.serviceId, versionSeriesId(id, 'stable'), versionSeriesId(id, 'canary')]
    }),
    ...localTasks.map(({ task }) => task),
    ...peers.map(({ node }) => node),
  ])
}

/** Aggregates one of the lists of `IngressCounts`. */
class SeriesAggregator<Count extends Series> {
  readonly #reports = new Map<object, readonly Count[]>()
  readonly #limiter: CardinalityLimiter<Count>
  #retired: readonly Count[] = []

  constructor(limit: number) {
    this.#limiter = new CardinalityLimiter(limit)
  }

  report(worker: object, counts: readonly Count[]): void {
    this.#reports.set(worker, counts)
  }

  retire(worker: object): void {
    const last = this.#reports.get(worker) ?? []
    this.#reports.delete(worker)
    this.#retired = sumById([...this.#retired, ...last.map(zeroGauges)])
  }

  get hasRetired(): boolean {
    return this.#retired.length > 0
  }

  retain(routedIds: ReadonlySet<string>): void {
    this.#retired = this.#retired.filter(({ id }) => routedIds.has(id))
  }

  sum(): Count[] {
    return this.#limiter.apply(sumById([...[...this.#reports.values()].flat(), ...this.#retired]))
  }
}
