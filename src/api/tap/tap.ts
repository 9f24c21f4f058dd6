// Handlers for `/mesh/tap`: the requests of all nodes as they end. Neither needs a leader.
import { randomUUID } from 'node:crypto'
import { sleep } from '#mesh/base/clock.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { asData } from '#mesh/base/mesh-error.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { TapBatch } from '#model/responses/tap.ts'
import type { MissingNode } from '#model/stats/stats-api.ts'
import {
  selectEarlier,
  type HistoryQuery,
  type HistoryReport,
  type TapFilter,
  type TapPoll,
  type TapReport,
} from '#wire/tap.ts'
import { escapeTapText, maxEarlierPerKind, maxHistoryLines, maxTapLines } from '#wire/tap-limits.ts'
import { historyQuerySchema, tapPollSchema, tapReportSchema } from '#wire/tap-schema.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { decode } from '../server/decode.ts'
import type { NodeReports } from '../server/fan-out.ts'
import { sendJson } from '../server/request-context.ts'
import { closingSignal } from '../server/streaming.ts'
import { renderRequests, type ReportedLine } from './request-names.ts'
import { parseTapPeriod, parseTapQuery, tapWarnings, type TapPeriod } from './tap-query.ts'

const pollIntervalMs = 500
/** Bounds the requests of one batch, and so the manager's work. The nodes have equal shares. */
const maxBatchLines = 1000
const maxLookupLines = 3000
/** What a live tap takes of each node's history, to begin with. */
const firstSample = { minAgeMs: 0, maxAgeMs: 3_600_000, maxLines: 4 * maxEarlierPerKind }

type NodeGap = NonNullable<TapReport['gap'] | HistoryReport['gap']> | 'no-history'

/** Each text completes a sentence about a node. */
const gapTexts: Readonly<Record<NodeGap, string>> = {
  'no-ingress': 'has no running ingress',
  'old-ingress': 'still serves connections with the ingress of an earlier release',
  silent: 'has an ingress that did not report in time',
  'too-many-taps': 'has too many open taps',
  'no-history': 'runs an earlier release, which keeps no requests',
  'history-off': 'keeps no requests, because the edge has --forget-requests',
  'history-unreadable': 'cannot read the requests that it has kept',
}

/** `GET /mesh/tap`: streams a `TapBatch` for each poll of the nodes, until the client leaves. A look-up has one. */
export const streamTap: ApiHandler<'GET /mesh/tap'> = async (context, { req, res, query }) => {
  context.requireManager()
  const { clock, routeTable } = context.deps
  const filter = parseTapQuery(context.localView(), query)
  const period = parseTapPeriod(query, clock.nowMs())
  const warnings = tapWarnings(context.localView(), routeTable(), filter)
  context.taps.acquire(res)
  const closed = closingSignal(req, res)
  res.writeHead(200, { 'content-type': 'application/json' }).flushHeaders()

  const tap = randomUUID()
  if (period !== null) {
    const batch: TapBatch = { ...(await lookUp(context, tap, filter, period)), Warnings: warnings }
    res.end(`${JSON.stringify(batch)}\n`)
  }

  let dropped = 0
  for (let isFirst = true; period === null && !closed.aborted; isFirst = false) {
    const batch = await readBatch(context, tap, filter, isFirst)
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

/** `GET /mesh/tap/self`: polls this node's ingress, and perhaps searches its history. Managers call it. */
export const reportTap: ApiHandler<'GET /mesh/tap/self'> = async ({ deps }, request) => {
  const { query } = request
  const poll = decode(tapPollSchema, parseJsonObject(query.get('poll') ?? ''), 'poll')
  const text = query.get('history')
  const history =
    text === null
      ? undefined
      : decode(historyQuerySchema, { ...parseJsonObject(text), filter: poll.filter }, 'history')
  sendJson(request, 200, await pollSelf(deps, poll, history))
}

async function pollSelf(
  deps: ApiContext['deps'],
  poll: TapPoll,
  query?: HistoryQuery,
): Promise<TapReport> {
  const [report, history] = await Promise.all([
    deps.pollTap(poll),
    query && deps.queryHistory(query),
  ])
  return { ...report, ...(history && { history }) }
}

/** Polls all nodes. With `history`, they search their kept requests with the poll's filter too. */
function pollNodes(
  { fanOut, deps }: ApiContext,
  poll: TapPoll,
  history?: Omit<HistoryQuery, 'filter'>,
): Promise<NodeReports<TapReport>> {
  const query = new URLSearchParams({
    poll: JSON.stringify(poll),
    ...(history && { history: JSON.stringify(history) }),
  })
  return fanOut.collect({
    path: `/mesh/tap/self?${query}`,
    schema: tapReportSchema,
    local: () => pollSelf(deps, poll, history && { ...history, filter: poll.filter }),
  })
}

const oldestFirst = (lines: readonly ReportedLine[]): ReportedLine[] =>
  lines.toSorted((left, right) => right.ageMs - left.ageMs)

/** Lists the nodes' requests from before the poll. One that is both kept and in memory appears once. */
const earlierLinesOf = ({ reports }: NodeReports<TapReport>, maxKept: number): ReportedLine[] =>
  [...reports].flatMap(([node, { earlier, history }]) => {
    const kept = history?.lines.slice(0, maxKept) ?? []
    const keptIds = new Set(kept.map(({ requestId }) => requestId))
    const others = earlier.filter(({ requestId }) => !keptIds.has(requestId))
    return [...kept, ...others].map((line) => ({ ...line, node, isEarlier: true }))
  })

async function readBatch(
  context: ApiContext,
  tap: string,
  filter: TapFilter,
  isFirst: boolean,
): Promise<Omit<TapBatch, 'Warnings'>> {
  const view = context.localView()
  const maxLines = Math.min(maxTapLines, Math.ceil(maxBatchLines / nodesOf(view.catalog).length))
  const polledAtMs = context.deps.clock.nowMs()
  const polled = await pollNodes(
    context,
    { tap, filter, maxLines },
    isFirst ? firstSample : undefined,
  )

  const reports = [...polled.reports].map(([node, report]) => ({ node, ...report }))
  const live = reports.flatMap(({ node, lines }) =>
    lines.slice(0, maxLines).map((line) => ({ ...line, node, isEarlier: false })),
  )
  const earlier = selectEarlier(earlierLinesOf(polled, firstSample.maxLines))
  const matched = reports.reduce((sum, { lines, dropped }) => sum + lines.length + dropped, 0)

  return {
    Requests: renderRequests(view, oldestFirst([...earlier, ...live]), polledAtMs),
    Dropped: matched - live.length,
    Missing: missingNodes(view, polled, ({ gap }) => gap),
  }
}

/** Searches the nodes' histories, and the samples in memory, which also have refused requests. */
async function lookUp(
  context: ApiContext,
  tap: string,
  filter: TapFilter,
  period: TapPeriod,
): Promise<Omit<TapBatch, 'Warnings'>> {
  const view = context.localView()
  const maxLines = Math.min(
    maxHistoryLines,
    Math.ceil(maxLookupLines / nodesOf(view.catalog).length),
  )
  const polledAtMs = context.deps.clock.nowMs()
  const polled = await pollNodes(context, { tap, filter, maxLines: 1 }, { ...period, maxLines })

  const { requestId: id } = filter
  const found = earlierLinesOf(polled, maxLines).filter(
    ({ ageMs, requestId }) =>
      ageMs >= period.minAgeMs && ageMs <= period.maxAgeMs && requestId === (id ?? requestId),
  )
  const histories = [...polled.reports.values()].flatMap(({ history }) => history ?? [])

  return {
    Requests: renderRequests(view, oldestFirst(found), polledAtMs),
    Dropped: histories.reduce((sum, { dropped }) => sum + dropped, 0),
    LeftOut: histories.reduce((sum, { leftOut }) => sum + leftOut, 0),
    Missing: missingNodes(view, polled, ({ history }) => (history ? history.gap : 'no-history')),
  }
}

function missingNodes(
  { catalog }: ClusterView,
  polled: NodeReports<TapReport>,
  gapOf: (report: TapReport) => NodeGap | null,
): MissingNode[] {
  const silent = polled.missing.map((node) => ({
    ...node,
    Error: asData(escapeTapText(node.Error)),
  }))
  const incomplete = [...polled.reports].flatMap(([NodeID, report]) => {
    const gap = gapOf(report)
    const Name = nodeById(catalog, NodeID)?.name ?? NodeID
    return gap === null ? [] : [{ NodeID, Name, Error: gapTexts[gap] }]
  })
  return [...silent, ...incomplete]
}
