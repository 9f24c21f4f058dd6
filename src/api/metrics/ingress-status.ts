// Handlers for `/mesh/ingress`, the data behind `meshctl ingress ls`.
import type { ApiIngress, IngressReport } from '#model/responses/extensions.ts'
import type { ApiContext } from '../server/api-context.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { ingressReportSchema, toIngressReport } from './ingress-report.ts'
import { closingSignal } from '../server/streaming.ts'

/** `GET /mesh/ingress/self`: the published ports of this node. Managers call it on every node. */
export function reportIngress({ deps }: ApiContext, request: RequestContext): void {
  sendJson<IngressReport>(request, 200, toIngressReport(deps.ingressPorts(), deps.routeCounts()))
}

/** `GET /mesh/ingress`: the published ports of all nodes. An unreachable one has an `Error`. */
export async function listIngress(context: ApiContext, request: RequestContext): Promise<void> {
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
  sendJson<ApiIngress[]>(request, 200, reports)
}
