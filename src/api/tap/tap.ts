// Handlers for `/mesh/tap`: the requests of all nodes as they end. Neither needs a leader.
import { randomUUID } from 'node:crypto'
import { sleep } from '#mesh/base/clock.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { asData } from '#mesh/base/mesh-error.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { TapBatch } from '#model/responses/tap.ts'
import type { MissingNode } from '#model/stats/stats-api.ts'
import { selectEarlier, type TapFilter, type TapPoll, type TapReport } from '#wire/tap.ts'
import { escapeTapText, maxTapLines } from '#wire/tap-limits.ts'
import { tapPollSchema, tapReportSchema } from '#wire/tap-schema.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import type { NodeReports } from '../server/fan-out.ts'
import { sendJson } from '../server/request-context.ts'
import { closingSignal } from '../server/streaming.ts'
import { renderRequests } from './request-names.ts'
import { parseTapQuery, tapWarnings } from './tap-query.ts'

const pollIntervalMs = 500
/** Bounds the requests of one batch, and so the manager's work. The nodes have equal shares. */
const maxBatchLines = 1000

/** Each text completes a sentence about a node. */
const gapTexts: Readonly<Record<NonNullable<TapReport['gap']>, string>> = {
  'no-ingress': 'has no running ingress',
  'old-ingress': 'still serves connections with the ingress of an earlier release',
  silent: 'has an ingress that did not report in time',
  'too-many-taps': 'has too many open taps',
}

/** `GET /mesh/tap`: streams a `TapBatch` for each poll of the nodes, until the client leaves. */
export const streamTap: ApiHandler<'GET /mesh/tap'> = async (context, { req, res, query }) => {
  context.requireManager()
  const { clock, routeTable } = context.deps
  const filter = parseTapQuery(context.localView(), query)
  const warnings = tapWarnings(context.localView(), routeTable(), filter)
  context.taps.acquire(res)
  const closed = closingSignal(req, res)
  res.writeHead(200, { 'content-type': 'application/json' }).flushHeaders()

  const tap = randomUUID()
  let dropped = 0
  while (!closed.aborted) {
    const batch = await readBatch(context, tap, filter)
    dropped += batch.Dropped
    if (res.writableNeedDrain) dropped += batch.Requests.length
    else {
      const sent: TapBatch = { ...batch, Dropped: dropped, Warnings: warnings.splice(0) }
      res.write(`${JSON.stringify(sent)}\n`)
      dropped = 0
    }
    await sleep(clock, pollIntervalMs, closed)
  }

  await pollNodes(context, { tap, filter, maxLines: 0 })
}

/** `GET /mesh/tap/self`: polls this node's ingress. Managers call it. */
export const reportTap: ApiHandler<'GET /mesh/tap/self'> = async ({ deps }, request) => {
  const poll = decode(tapPollSchema, parseJsonObject(request.query.get('poll') ?? ''), 'poll')
  sendJson(request, 200, await deps.pollTap(poll))
}

const pollNodes = ({ fanOut, deps }: ApiContext, poll: TapPoll): Promise<NodeReports<TapReport>> =>
  fanOut.collect({
    path: `/mesh/tap/self?poll=${encodeURIComponent(JSON.stringify(poll))}`,
    schema: tapReportSchema,
    local: () => deps.pollTap(poll),
  })

async function readBatch(
  context: ApiContext,
  tap: string,
  filter: TapFilter,
): Promise<Omit<TapBatch, 'Warnings'>> {
  const view = context.localView()
  const maxLines = Math.min(maxTapLines, Math.ceil(maxBatchLines / nodesOf(view.catalog).length))
  const polledAtMs = context.deps.clock.nowMs()
  const polled = await pollNodes(context, { tap, filter, maxLines })

  const reports = [...polled.reports].map(([node, report]) => ({ node, ...report }))
  const live = reports.flatMap(({ node, lines }) =>
    lines.slice(0, maxLines).map((line) => ({ ...line, node, isEarlier: false })),
  )
  const past = reports.flatMap(({ node, earlier }) =>
    earlier.map((line) => ({ ...line, node, isEarlier: true })),
  )
  const shown = [...selectEarlier(past), ...live].sort((left, right) => right.ageMs - left.ageMs)
  const matched = reports.reduce((sum, { lines, dropped }) => sum + lines.length + dropped, 0)

  return {
    Requests: renderRequests(view, shown, polledAtMs),
    Dropped: matched - live.length,
    Missing: missingNodes(view, polled),
  }
}

function missingNodes({ catalog }: ClusterView, polled: NodeReports<TapReport>): MissingNode[] {
  const silent = polled.missing.map((node) => ({
    ...node,
    Error: asData(escapeTapText(node.Error)),
  }))
  const incomplete = [...polled.reports].flatMap(([NodeID, { gap }]) => {
    const Name = nodeById(catalog, NodeID)?.name ?? NodeID
    return gap === null ? [] : [{ NodeID, Name, Error: gapTexts[gap] }]
  })
  return [...silent, ...incomplete]
}
