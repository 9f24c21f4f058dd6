// Handlers for `/mesh/ingress`, the data behind `meshctl ingress ls` and `tap --errors`.
import type { IngressReport } from '#model/responses/extensions.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { queryFlag, sendJson } from '../server/request-context.ts'
import { ingressReportSchema, toIngressReport } from './ingress-report.ts'
import { closingSignal } from '../server/streaming.ts'

const reportOf = ({ deps }: ApiContext, hasErrors: boolean): IngressReport => ({
  ...toIngressReport(deps.ingressPorts()),
  ...(hasErrors && { Errors: deps.diagnostics.errors?.() ?? [] }),
})

/** `GET /mesh/ingress/self`: the published ports of this node. Managers call it on every node. */
export const reportIngress: ApiHandler<'GET /mesh/ingress/self'> = (context, request) => {
  sendJson(request, 200, reportOf(context, queryFlag(request.query, 'errors')))
}

/** `GET /mesh/ingress`: the published ports of all nodes. An unreachable one has an `Error`. */
export const listIngress: ApiHandler<'GET /mesh/ingress'> = async (context, request) => {
  context.requireManager()
  const hasErrors = queryFlag(request.query, 'errors')
  const outcomes = await context.fanOut.queryAll({
    path: hasErrors ? '/mesh/ingress/self?errors=true' : '/mesh/ingress/self',
    schema: ingressReportSchema,
    local: () => reportOf(context, hasErrors),
    signal: closingSignal(request.req, request.res),
  })
  const reports = outcomes.map(([{ id, name }, outcome]) => ({
    NodeID: id,
    NodeName: name,
    ...('value' in outcome ? outcome.value : { Error: outcome.error, Ports: [] }),
  }))
  sendJson(request, 200, reports)
}
