// Handlers for `/mesh/stats`, the data behind `meshctl top` and the dashboard. None needs a leader.
import { historySteps } from '#node/usage/load-windows.ts'
import { routeKey } from '#wire/ingress-series.ts'
import { findService, findServiceIds } from '../server/lookup.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { queryFlag, sendJson } from '../server/request-context.ts'
import { mergeHistory, mergeStats } from './merge-reports.ts'
import { mergeRouteHistory } from './merge-requests.ts'
import {
  historyReportSchema,
  statsReportSchema,
  toStatsReport,
  type StatsReport,
} from './node-report.ts'

/** `GET /mesh/stats`: the current figures. `tasks` adds all tasks; `service` selects a service or stack. */
export const getClusterStats: ApiHandler<'GET /mesh/stats'> = async (context, request) => {
  context.requireManager()
  const reference = request.query.get('service')
  const serviceIds = reference === null ? null : findServiceIds(context.localView(), reference)
  const hasTasks = serviceIds !== null || queryFlag(request.query, 'tasks')
  const { Others = [], ...stats } = await context.fanOut.queryShared(
    { path: '/mesh/stats/self', schema: statsReportSchema, local: () => localReport(context) },
    (reports) => mergeStats(reports, context.localView(), context.deps.routeTable()),
  )
  const isSelected = ({ ServiceID }: { readonly ServiceID: string }): boolean =>
    serviceIds?.has(ServiceID) ?? true
  const selected = {
    ...(serviceIds === null ? stats : { Nodes: stats.Nodes, Missing: stats.Missing }),
    Services: stats.Services.filter(isSelected),
    Tasks: hasTasks ? stats.Tasks.filter(isSelected) : [],
    ...(hasTasks && serviceIds === null && { Others }),
  }

  const since = request.query.get('since')
  if (since === null) sendJson(request, 200, selected)
  else context.polled.send(request, since, selected)
}

/** `GET /mesh/stats/services/{id}`: the traffic of one service in the last 15 minutes. */
export const getServiceHistory: ApiHandler<'GET /mesh/stats/services/{}'> = async (
  context,
  request,
) => {
  context.requireManager()
  const id = findService(context.localView(), request.reference).id
  const { traffic, routeTable } = context.deps
  const local = () => traffic.history(id, historySteps)
  const history = await context.fanOut.queryShared(
    { path: `/mesh/stats/self/${id}`, schema: historyReportSchema, local },
    (reports) => mergeHistory(reports, id, context.localView(), routeTable()),
  )
  sendJson(request, 200, history)
}

/** `GET /mesh/stats/route?name=`: the requests of one router in the last 15 minutes. */
export const getRouteHistory: ApiHandler<'GET /mesh/stats/route'> = async (context, request) => {
  context.requireManager()
  const name = routeKey(request.query.get('name') ?? '')
  const path = `/mesh/stats/self/route?${new URLSearchParams({ name }).toString()}` as const
  const local = () => context.deps.traffic.routeHistory(name)
  const history = await context.fanOut.queryShared(
    { path, schema: historyReportSchema, local },
    (reports) => mergeRouteHistory(reports, name),
  )
  sendJson(request, 200, history)
}

/** `GET /mesh/stats/self`: this node's part of the current figures. Managers call it. */
export const reportStats: ApiHandler<'GET /mesh/stats/self'> = async (context, request) => {
  sendJson(request, 200, await localReport(context))
}

/** `GET /mesh/stats/self/{service id}`: this node's part of a service's history. */
export const reportHistory: ApiHandler<'GET /mesh/stats/self/{}'> = ({ deps }, request) => {
  sendJson(request, 200, deps.traffic.history(request.reference, historySteps))
}

/** `GET /mesh/stats/self/route?name=`: this node's part of a router's history. */
export const reportRouteHistory: ApiHandler<'GET /mesh/stats/self/route'> = ({ deps }, request) => {
  sendJson(request, 200, deps.traffic.routeHistory(request.query.get('name') ?? ''))
}

async function localReport({ deps }: ApiContext): Promise<StatsReport> {
  const [usage, connections] = await Promise.all([
    deps.sampler.read(),
    deps.reporter.overlayConnections(),
  ])
  return toStatsReport(deps.traffic, usage, connections)
}
