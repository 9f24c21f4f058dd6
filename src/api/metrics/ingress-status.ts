// Handlers for `/mesh/ingress`, the data behind `meshctl ingress ls`.
import { nodeId } from '#mesh/base/ids.ts'
import type { Node } from '#model/docker.ts'
import type { ApiIngress, IngressReport } from '#model/responses/extensions.ts'
import type { ApiContext } from '../server/api-context.ts'
import { fetchFromNode } from '../server/api-dialer.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { ingressReportSchema, toIngressReport } from './ingress-report.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import { closingSignal } from '../server/streaming.ts'

/** `GET /mesh/ingress/self`: the published ports of this node. Managers call it on every node. */
export function reportIngress({ deps }: ApiContext, request: RequestContext): void {
  sendJson<IngressReport>(request, 200, toIngressReport(deps.ingressPorts(), deps.routeCounts()))
}

/** `GET /mesh/ingress`: the published ports of all nodes. An unreachable one has an `Error`. */
export async function listIngress(context: ApiContext, request: RequestContext): Promise<void> {
  context.requireManager()
  const signal = closingSignal(request.req, request.res)
  const nodes = listObjects(context.localView().catalog, 'node')
  const reports = nodes.map(async (node) => ({
    NodeID: node.id,
    NodeName: nodeNameOf(node),
    ...(await fetchReport(node, context, signal)),
  }))
  sendJson<ApiIngress[]>(request, 200, await Promise.all(reports))
}

async function fetchReport(
  { id }: Stored<Node>,
  { deps }: ApiContext,
  signal: AbortSignal,
): Promise<IngressReport> {
  if (id === deps.node.self) return toIngressReport(deps.ingressPorts(), deps.routeCounts())
  const options = { path: '/mesh/ingress/self', signal, clock: deps.clock }
  const result = await fetchFromNode(deps.dialApi(nodeId(id)), ingressReportSchema, options)
  return 'error' in result ? { Error: result.error, Ports: [] } : result.value
}
