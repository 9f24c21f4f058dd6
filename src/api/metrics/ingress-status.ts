// Handlers for `/mesh/ingress`, the data behind `meshctl ingress ls`.
import type { IncomingMessage } from 'node:http'
import { nodeId } from '../../../mesh/base/ids.ts'
import type { Node } from '../../model/docker.ts'
import type { ApiContext } from '../server/api-context.ts'
import { readErrorMessage, requestFromNode, withAbortTimeout } from '../server/api-dialer.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { ingressReportSchema, toIngressReport, type IngressReport } from './ingress-report.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import { closingSignal } from '../server/streaming.ts'

/** Enough for thousands of ports. */
const maxReportBytes = 4 * 1024 * 1024
/** Covers the whole request, including the response body. */
const reportTimeoutMs = 4_000

/** `GET /mesh/ingress/self`: the published ports of this node. Managers call it on every node. */
export function reportIngress({ deps }: ApiContext, request: RequestContext): void {
  sendJson(request, 200, toIngressReport(deps.ingressPorts()))
}

/** `GET /mesh/ingress`: the published ports of all nodes. An unreachable one has an `Error`. */
export async function listIngress(context: ApiContext, request: RequestContext): Promise<void> {
  context.requireManager()
  const signal = closingSignal(request.req, request.res)
  const nodes = listObjects<Node>(context.localView().catalog, 'node')
  const reports = nodes.map(async (node) => ({
    NodeID: node.id,
    NodeName: nodeNameOf(node),
    ...(await fetchReport(node, context, signal)),
  }))
  sendJson(request, 200, await Promise.all(reports))
}

async function fetchReport(
  { id }: Stored<Node>,
  { deps }: ApiContext,
  closed: AbortSignal,
): Promise<IngressReport> {
  if (id === deps.node.self) return toIngressReport(deps.ingressPorts())
  const fetchRemote = async (timeout: AbortSignal): Promise<IngressReport> => {
    const signal = AbortSignal.any([closed, timeout])
    const options = { path: '/mesh/ingress/self', signal, clock: deps.clock }
    const response = await requestFromNode(deps.dialApi(nodeId(id)), options)
    if (response.statusCode === 200) return readReport(response)
    return { Error: `rejected the request: ${await readErrorMessage(response)}`, Ports: [] }
  }
  const report = withAbortTimeout(deps.clock, reportTimeoutMs, fetchRemote)
  return report.catch((error: Error) => ({
    Error: `cannot be reached: ${error.message}`,
    Ports: [],
  }))
}

async function readReport(response: IncomingMessage): Promise<IngressReport> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > maxReportBytes) throw new Error('its response is too large')
    chunks.push(chunk)
  }
  return ingressReportSchema.parse(JSON.parse(Buffer.concat(chunks).toString()))
}
