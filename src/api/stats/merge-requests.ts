// Sums what the clients of all nodes got: for the whole cluster, for each router and for each port.
import { isClosedRouter } from '#model/edge/link/linked-router.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import {
  byStatus,
  httpRatesOf,
  latencyOf,
  latenciesOf,
  loadField,
  ratesOf,
  requestCountsOf,
  rounded,
  sumLoads,
  sumTrends,
  type Load,
} from '#model/stats/load.ts'
import { httpRoutersOf } from '#model/stats/route-owners.ts'
import { servingStateOf, type OutcomeTrend } from '#model/stats/serving.ts'
import type {
  PortStats,
  RequestStats,
  RouteHistory,
  RouteStats,
  ServiceStats,
  TotalStats,
} from '#model/stats/stats-api.ts'
import { historySteps, stepMs, type LoadSummary } from '#node/usage/load-windows.ts'
import { latencyBoundsMs, parseListenerKey, unroutedId } from '#wire/ingress-series.ts'
import type { NodeReports } from '../server/fan-out.ts'
import type { StatsReport } from './node-report.ts'

/** Merges the totals of the cluster. */
export function mergeTotals(reports: readonly StatsReport[]): TotalStats {
  const totals = groupById(reports.flatMap(({ Totals }) => Totals))
  const clients = totals.get('clients') ?? []
  const load = currentOf(clients)
  return {
    Clients: requestStatsOf(clients),
    Internal: requestStatsOf(totals.get('internal') ?? []),
    BytesPerSecond: rounded((load[loadField.bytesIn] ?? 0) + (load[loadField.bytesOut] ?? 0)),
  }
}

/** Merges the routers' figures. It drops the names that the edge lacks, because a worker can send any. */
export function mergeRoutes(
  reports: readonly StatsReport[],
  edge: CompiledEdge | null,
): RouteStats[] {
  const routes = groupById(reports.flatMap(({ Routes }) => Routes))
  return [...httpRoutersOf(edge).map(({ name }) => name), unroutedId].flatMap((Name) => {
    const summaries = routes.get(Name)
    return summaries === undefined ? [] : { Name, ...requestStatsOf(summaries) }
  })
}

/** Merges the figures of published ports and entry points. */
export function mergePorts(
  reports: readonly StatsReport[],
  isService: (id: string) => boolean,
): PortStats[] {
  return [...groupById(reports.flatMap(({ Ports }) => Ports))].flatMap(([id, summaries]) => {
    const key = parseListenerKey(id)
    if (key === null || (key.serviceId !== '' && !isService(key.serviceId))) return []
    const http = requestStatsOf(summaries)
    return {
      ServiceID: key.serviceId,
      Port: key.port,
      Protocol: key.protocol,
      ...ratesOf(currentOf(summaries), null),
      Http: http.Trend.length > 0 ? http : null,
    }
  })
}

type ServiceVerdict = Pick<ServiceStats, 'Serving' | 'HasClosedRoute'>

/** Returns whether the clients of each service are served, by service id. */
export function judgeServices(
  reports: readonly StatsReport[],
  routes: readonly RouteStats[],
  edge: CompiledEdge | null,
): Map<string, ServiceVerdict> {
  const verdicts = new Map<string, ServiceVerdict>()
  const note = (id: string, verdict: ServiceVerdict): void =>
    void verdicts.set(id, { ...verdicts.get(id), ...verdict })

  for (const [id, trends] of groupById(reports.flatMap(({ Outcomes }) => Outcomes))) {
    const Serving = servingStateOf(sumOutcomes(trends))
    if (Serving !== null) note(id, { Serving })
  }

  // A busy route must not hide that a quiet route of the same service fails.
  const failing = new Set(routes.filter((it) => it.Serving === 'failing').map(({ Name }) => Name))
  for (const linked of httpRoutersOf(edge)) {
    const { name, service, target } = linked
    if (isClosedRouter(linked)) note(service.id, { HasClosedRoute: true })
    if (target.kind !== 'forward' || !failing.has(name)) continue
    for (const { serviceId, isIdle } of target.upstream.members) {
      const { Serving = 'served' } = verdicts.get(serviceId) ?? {}
      if (Serving === 'served' && !isIdle) note(serviceId, { Serving: 'degraded' })
    }
  }
  return verdicts
}

/** Sums the histories of all nodes. Steps are matched by their age, never by a node's clock. */
export const sumSteps = ({ reports }: NodeReports<readonly Load[]>): Load[] =>
  Array.from({ length: historySteps }, (_, step) =>
    sumLoads([...reports.values()].map((steps) => steps[step] ?? [])),
  )

/** Merges the history of one router. */
export function mergeRouteHistory(
  reports: NodeReports<readonly Load[]>,
  Name: string,
): RouteHistory {
  const steps = sumSteps(reports)
  const rates = steps.map((load) => httpRatesOf(load, latencyBoundsMs))
  const StepSeconds = stepMs / 1000
  const total = sumLoads(steps).map((perSecond) => perSecond * StepSeconds)
  return {
    Name,
    StepSeconds,
    RequestsPerSecond: rates.map((step) => step.RequestsPerSecond),
    ErrorRate: rates.map((step) => step.ErrorRate),
    P50Ms: steps.map((load) => latencyOf(0.5, load, latencyBoundsMs)),
    P95Ms: rates.map((step) => step.P95Ms),
    Statuses: byStatus((field) => steps.map((load) => rounded(load[field] ?? 0))),
    Total: requestCountsOf(total),
    Latency: { BoundsMs: latencyBoundsMs, Counts: latenciesOf(total).map(Math.round) },
    Missing: reports.missing,
  }
}

function requestStatsOf(summaries: readonly LoadSummary[]): RequestStats {
  return {
    ...httpRatesOf(currentOf(summaries), latencyBoundsMs),
    Recent: requestCountsOf(sumLoads(summaries.map(({ Recent }) => Recent))),
    Trend: sumTrends(summaries.map(({ Requests }) => Requests)),
    Serving: servingStateOf(sumOutcomes(summaries.map(({ Outcomes }) => Outcomes))),
  }
}

const currentOf = (summaries: readonly LoadSummary[]): Load =>
  sumLoads(summaries.map(({ Current }) => Current))

const sumOutcomes = (trends: readonly OutcomeTrend[]): OutcomeTrend => ({
  Ended: sumLoads(trends.map(({ Ended }) => Ended)),
  Errors: sumLoads(trends.map(({ Errors }) => Errors)),
  Unanswered: sumLoads(trends.map(({ Unanswered }) => Unanswered)),
})

/** Collects the parts that the nodes have reported for each id. */
export function groupById<Value>(
  entries: readonly (readonly [string, Value])[],
): Map<string, Value[]> {
  const groups = new Map<string, Value[]>()
  for (const [id, value] of entries) groups.getOrInsert(id, []).push(value)
  return groups
}
