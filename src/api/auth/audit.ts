// Handlers for `/mesh/audit`, the data behind `meshctl audit`. Both take `since` in milliseconds
// since the epoch, and `tail`, the number of entries of each node.
import * as z from 'zod'
import type { ApiHandler } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { closingSignal } from '../server/streaming.ts'
import { auditEntrySchema } from '../recorders/audit-log.ts'

const querySchema = z.object({
  since: z.coerce.number().min(0).max(1e14).default(0),
  tail: z.coerce.number().int().min(1).max(5000).default(100),
})

const parseQuery = ({ query }: RequestContext) =>
  decode(querySchema, Object.fromEntries(query), 'audit query')

/** `GET /mesh/audit/self`: the entries of this node. Managers call it on every node. */
export const reportAudit: ApiHandler<'GET /mesh/audit/self'> = async ({ deps }, request) => {
  const { since, tail } = parseQuery(request)
  sendJson(request, 200, await deps.audit.read(since, tail))
}

/** `GET /mesh/audit`: the entries of all nodes. An unreachable one has an `Error`. */
export const listAudit: ApiHandler<'GET /mesh/audit'> = async (context, request) => {
  context.requireManager()
  const { since, tail } = parseQuery(request)
  const outcomes = await context.fanOut.queryAll({
    path: `/mesh/audit/self?since=${since}&tail=${tail}`,
    schema: z.array(auditEntrySchema),
    local: () => context.deps.audit.read(since, tail),
    signal: closingSignal(request.req, request.res),
  })
  const reports = outcomes.map(([{ name }, outcome]) => ({
    NodeName: name,
    ...('value' in outcome ? { Entries: outcome.value } : { Error: outcome.error, Entries: [] }),
  }))
  sendJson(request, 200, reports)
}
