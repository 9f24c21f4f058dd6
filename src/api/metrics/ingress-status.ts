// Handlers for `/mesh/ingress`, the data behind `meshctl ingress ls`.
import type { ApiHandler } from '../server/api-context.ts'
import { sendJson } from '../server/request-context.ts'
import { ingressReportSchema, toIngressReport } from './ingress-report.ts'
import { closingSignal } from '../server/streaming.ts'

/** `GET /mesh/ingress/self`: the published ports of this node. Managers call it on every node. */
export const reportIngress: ApiHandler<'GET /mesh/ingress/self'> = ({ deps }, request) => {
  sendJson(request, 200, toIngressReport(deps.ingressPorts(), deps.routeCounts()))
}

/** `GET /mesh/ingress`: the published ports of all nodes. An unreachable one has an `Error`. */
export const listIngress: ApiHandler<'GET /mesh/ingress'> = async (context, request) => {
  context.requireManager()
  const outcomes = await context.fanOut.queryAll({
    path: '/mesh/ingress/self',
    schema: ingressReportSchema,
    local: () => toIngressReport(context.deps.ingressPorts(), context.deps.routeCounts()),
    signal: closingSignal(request.req, request.res),
  })
  const reports = outcomes.map(([{ id, name }, outcome]) => ({
    NodeID: id,
    NodeName: name,
    ...('value' in outcome ? outcome.value : { Error: outcome.error, Ports: [] }),
  }))
  sendJson(request, 200, reports)
}
