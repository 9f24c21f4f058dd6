// Handlers for `/mesh/disruptions`: what stopping tasks have cost the clients of each service. Neither
// needs a leader.
import * as z from 'zod'
import type { ClusterView } from '#model/observed.ts'
import { tasksOfService } from '#model/task.ts'
import { DisruptionTable, type Disruption } from '#model/traffic/disruption.ts'
import { disruptionsSchema } from '#wire/ingress-counts.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import { visibleTo } from '../server/releaser-scope.ts'
import { isNodeUp } from '../server/render.ts'
import { sendJson } from '../server/request-context.ts'

/** Longest wait for another node. Short, because a deploy that has finished waits for the answer. */
const timeoutMs = 1500

/** The period is a duration and no time, so that no two clocks are compared. */
const periodMsOf = (query: URLSearchParams): number =>
  decode(z.int().min(0), Number(query.get('period-ms') ?? NaN), 'period-ms')

/** `GET /mesh/disruptions`: the sums of the last `period-ms`, for the services that have any. */
export const listDisruptions: ApiHandler<'GET /mesh/disruptions'> = async (context, request) => {
  context.requireManager()
  const periodMs = periodMsOf(request.query)
  const { reports } = await context.fanOut.collect<readonly Disruption[]>({
    path: `/mesh/disruptions/self?period-ms=${periodMs}`,
    schema: disruptionsSchema,
    timeoutMs,
    local: () => context.deps.recentDisruptions(periodMs),
  })

  const view = context.localView()
  const isVisible = visibleTo(view.catalog, request.caller)
  const table = new DisruptionTable()
  for (const row of [...reports.values()].flat()) {
    const id = row.ServiceID
    if (view.catalog.get('service', id) && isVisible({ kind: 'service', id })) table.add(row)
  }

  const rows = table.rows.map((row) => ({
    ...row,
    HasStoppingTask: hasStoppingTask(view, row.ServiceID),
  }))
  sendJson(request, 200, rows)
}

/** `GET /mesh/disruptions/self`: this node's sums. Managers call it. */
export const reportDisruptions: ApiHandler<'GET /mesh/disruptions/self'> = ({ deps }, request) => {
  sendJson(request, 200, deps.recentDisruptions(periodMsOf(request.query)))
}

const hasStoppingTask = (view: ClusterView, serviceId: string): boolean =>
  tasksOfService(view.catalog, serviceId).some(
    ({ isRunnable, hasEnded, node }) =>
      !isRunnable && !hasEnded && isNodeUp(node ?? undefined, view),
  )
