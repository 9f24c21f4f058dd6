// Handlers for `meshctl cluster prune`.
import * as z from 'zod'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import type { NodeCleanup } from '#model/responses/extensions.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { queryFlag, sendJson, sendSlowJson } from '../server/request-context.ts'

const timeoutMs = 10 * 60_000
const text = z
  .string()
  .max(4096)
  .overwrite((value) => asData(printable(value)))

const cleanupSchema: z.ZodType<NodeCleanup> = z.object({
  Images: z.array(z.object({ Name: text, Size: z.number() })),
  Containers: z.array(text),
  ReclaimedBytes: z.number(),
  Error: text.exactOptional(),
})

/**
 * `POST /mesh/prune?dry-run=1`: removes unused images and containers on all nodes, or only lists
 * them. It needs no quorum, which full disks may have cost.
 */
export const pruneNodes: ApiHandler<'POST /mesh/prune'> = async (context, request) => {
  context.requireManager()
  const isDryRun = queryFlag(request.query, 'dry-run')
  const outcomes = await context.fanOut.queryAll({
    method: 'POST',
    path: `/mesh/prune/self?dry-run=${Number(isDryRun)}`,
    schema: cleanupSchema,
    timeoutMs,
    local: () => context.deps.cleanup.prune(isDryRun),
  })
  const reports = outcomes.map(([{ id, name }, outcome]) => ({
    NodeID: id,
    Name: name,
    ...('value' in outcome
      ? outcome.value
      : { Images: [], Containers: [], ReclaimedBytes: 0, Error: `it ${outcome.error}` }),
  }))
  sendJson(request, 200, reports)
}

export const pruneOwnNode: ApiHandler<'POST /mesh/prune/self'> = (context, request) => {
  return sendSlowJson(request, context.deps.cleanup.prune(queryFlag(request.query, 'dry-run')))
}
