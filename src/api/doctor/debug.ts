// Handlers for `/mesh/debug`, the parts of `meshctl doctor --bundle`.
import * as z from 'zod'
import { redactObject } from '#model/diagnosis/redaction.ts'
import { kindsWhere } from '#model/kinds.ts'
import { collectNodeFiles } from '#node/doctor/node-files.ts'
import { nodeById } from '#model/node.ts'
import type { NodeFiles } from '#model/responses/extensions.ts'
import { formatNodeMetrics } from '../metrics/metrics.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { notFound } from '../server/api-error.ts'
import { sendJson, sendSlowJson } from '../server/request-context.ts'
import { sendList } from '../server/streaming.ts'
import { observedPartsOf, slowQueryLimits } from './node-access.ts'

const bundledKinds = kindsWhere(({ debug }) => debug === 'bundled')

/**
 * Validates another node's files for the debug bundle. Their names are checked, because they become
 * paths in an archive.
 */
const filesSchema = z.object({ Files: z.record(z.string().regex(/^\w[\w.-]{0,63}$/), z.string()) })

export const sendState: ApiHandler<'GET /mesh/debug/state'> = (context, request) => {
  const { catalog } = context.localView()
  const objects = bundledKinds.flatMap((kind) => catalog.list(kind))
  return sendList(request, objects, redactObject)
}

/**
 * Sends one node's files for the debug bundle, and fetches them first if it is another node.
 *
 * @throws ApiError 404 for an unknown node.
 */
export const sendNodeFiles: ApiHandler<'GET /mesh/debug/nodes/{}'> = async (context, request) => {
  const node = nodeById(context.localView().catalog, request.reference)
  if (node === undefined) throw notFound('node', request.reference)
  if (node.id === context.deps.node.self) {
    const files = collectNodeFiles(observedPartsOf(context), await formatNodeMetrics(context))
    return sendSlowJson(
      request,
      files.then((Files): NodeFiles => ({ Files })),
    )
  }
  const query = {
    ...slowQueryLimits,
    path: `/mesh/debug/nodes/${node.id}` as const,
    schema: filesSchema,
  }
  const result = await context.fanOut.queryRemote(node.id, query)
  sendJson(request, 200, 'value' in result ? result.value : { Error: result.error })
}
