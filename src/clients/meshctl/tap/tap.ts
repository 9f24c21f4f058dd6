import { once } from 'node:events'
import { isLookup, type TapBatch, type TapQuery, type TappedRequest } from '#model/responses/tap.ts'
import type { MissingNode } from '#model/stats/stats-api.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import { parseTimestamp } from '../flags/value-parsers.ts'
import { formatTable } from '../output/format.ts'
import { printListing } from '../output/listing.ts'
import { parseTemplate } from '../output/template.ts'
import { CommandError, conflictError, exitCodes, usageError } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'
import { Screen } from '../top/screen.ts'
import { ClientSummary } from './client-summary.ts'
import { listErrors } from './errors.ts'
import { PathSummary, summaryColumns } from './path-summary.ts'
import { formatRequest } from './request-line.ts'

/** The flags of `meshctl tap`. */
export interface TapFlags extends Pick<
  TapQuery,
  'status' | 'path' | 'client' | 'route' | 'since' | 'until' | 'id'
> {
  readonly minDuration?: string
  readonly errors?: boolean
  readonly summary?: boolean
  readonly stream: boolean
  readonly format?: string
}

/** A piped summary is printed after this many batches, which take 5 s. */
const batchesPerSummary = 10
const maxWarningLines = 6
const minPathLines = 4
const maxRefusedCalls = 5
const maxRefusalAgeMs = 3_600_000

/** `tap`: prints requests, or their summary, until the user interrupts. */
export async function showTap(
  session: Session,
  target: string | undefined,
  flags: TapFlags,
): Promise<void> {
  if (flags.errors === true) {
    if (target === undefined) return listErrors(session, flags)
    throw usageError('--errors covers all sites', `run \`meshctl tap ${target} --no-stream\``)
  }

  const { io } = session
  io.exitOnClosedOutput()
  const { status, path, client, route, minDuration, id } = flags
  if (id === '') throw usageError('--id needs a request id')
  const period = {
    since: parseTimestamp(io, 'since', flags.since),
    until: parseTimestamp(io, 'until', flags.until),
  }
  const query = { target, status, path, client, route, 'min-duration': minDuration, ...period, id }
  const quit = new AbortController()
  const signal = AbortSignal.any([io.watchInterrupt(), quit.signal])
  const batches = readBatches(session, query, signal)

  try {
    if (isLookup(query)) await printLookup(io, session.client.tap(query, signal), flags)
    else if (flags.summary === true) await showSummary(io, batches, flags, quit)
    else await printRequests(io, batches, flags, signal)
  } catch (error) {
    if (!signal.aborted) throw error
  } finally {
    quit.abort()
  }
}

/** Reads the stream, and adds the refused calls to the warnings of its first batch. */
async function* readBatches(
  session: Session,
  query: TapQuery,
  signal: AbortSignal,
): AsyncGenerator<TapBatch> {
  let refusals: string[] | undefined
  for await (const batch of session.client.tap(query, signal)) {
    refusals ??= await describeRefusedCalls(session, query)
    yield { ...batch, Warnings: [...batch.Warnings, ...refusals.splice(0)] }
  }
}

/** Describes the recent calls that the kernel has refused. They never become requests. */
async function describeRefusedCalls({ client }: Session, query: TapQuery): Promise<string[]> {
  if (query.route !== undefined) return []
  // The name may be that of a host or a container, which has no calls.
  const report = await client
    .call('GET /mesh/calls', { query: { service: query.target } })
    .catch(nullIfNotFound)
  if (report === null) return []

  const { At, Calls } = report
  return Calls.filter(({ WasRefused, IsAllowed }) => WasRefused && !IsAllowed)
    .filter(({ LastAt }) => Date.parse(At) - Date.parse(LastAt) < maxRefusalAgeMs)
    .filter(({ From, To }) => [undefined, From, To].includes(query.client))
    .slice(0, maxRefusedCalls)
    .map(
      ({ From, To, Port }) =>
        `calls from ${From} to ${To}:${Port} are refused before they send a request; see \`meshctl network calls --refused\``,
    )
}

const describeMissing = ({ Name, Error }: MissingNode): string =>
  `requests of node ${Name} are missing: it ${Error}`

async function printRequests(
  io: CliIo,
  batches: AsyncIterable<TapBatch>,
  { format, stream }: TapFlags,
  signal: AbortSignal,
): Promise<void> {
  const render = rendererOf(format)
  let isFirst = true
  let missing: readonly MissingNode[] = []

  for await (const { Requests, Dropped, Missing, Warnings } of batches) {
    const warnings = [...Warnings, ...without(Missing, missing).map(describeMissing)]
    for (const warning of warnings) io.err(`warning: ${warning}\n`)
    for (const { Name } of without(missing, Missing)) io.err(`Node ${Name} is no longer missing.\n`)
    missing = Missing

    if (isFirst) {
      io.err(`Earlier failed, refused and slow requests:${Requests.length === 0 ? ' none' : ''}\n`)
    }
    io.out(Requests.map((request) => `${render(request)}\n`).join(''))
    if (Dropped > 0) io.err(`warning: ${Dropped} more requests matched than could be shown\n`)
    if (!stream) return
    if (isFirst) io.err('Live requests (Ctrl-C ends):\n')
    isFirst = false

    // The daemon drops and counts what a slow reader misses, so nothing piles up here.
    const stdout = io.output('stdout')
    if (stdout.writableNeedDrain) await once(stdout, 'drain', { signal })
  }
}

/**
 * Prints the kept requests that a look-up has found.
 *
 * @throws CommandError (not found) if no node has the request of `--id`.
 */
async function printLookup(
  io: CliIo,
  batches: AsyncIterable<TapBatch>,
  { format, id }: TapFlags,
): Promise<void> {
  const render = rendererOf(format, true)
  for await (const { Requests, Dropped, LeftOut, Missing, Warnings } of batches) {
    if (LeftOut === undefined) {
      throw conflictError(
        'this manager runs a release that keeps no requests',
        'upgrade it, or ask another manager',
      )
    }

    io.out(Requests.map((request) => `${render(request)}\n`).join(''))
    if (id !== undefined && Requests.length > 0) return

    const warnings = [
      ...Warnings,
      ...Missing.map(describeMissing),
      ...(Dropped > 0
        ? [`${Dropped} older requests matched too; narrow the search with --until or a filter`]
        : []),
      ...(LeftOut > 0
        ? [
            `up to ${LeftOut} requests were left out, because too many of one site failed or were slow`,
          ]
        : []),
    ]
    for (const warning of warnings) io.err(`warning: ${warning}\n`)
    if (id === undefined) {
      if (Requests.length === 0) io.err('No kept request matches.\n')
      return
    }

    throw new CommandError(exitCodes.notFound, {
      what: `request ${id} not found`,
      why: 'the nodes keep failed and slow requests for up to seven days, and only the last few refused ones',
      hint: 'list the requests of that time with `meshctl tap SITE --since TIME`',
    })
  }
}

const without = (nodes: readonly MissingNode[], others: readonly MissingNode[]): MissingNode[] =>
  nodes.filter(({ NodeID }) => !others.some((other) => other.NodeID === NodeID))

function rendererOf(format = '', hasDateAndId = false): (request: TappedRequest) => string {
  if (format === '' || format === 'table') return (request) => formatRequest(request, hasDateAndId)
  return format === 'json' ? JSON.stringify : parseTemplate(format).render
}

async function showSummary(
  io: CliIo,
  batches: AsyncIterable<TapBatch>,
  flags: TapFlags,
  quit: AbortController,
): Promise<void> {
  const isLive = io.isTerminal && flags.stream && flags.format === undefined
  using screen = isLive ? openScreen(quit) : null
  const paths = new PathSummary()
  const clients = new ClientSummary()
  const remarks: string[] = []
  let dropped = 0
  let batchCount = 0

  for await (const { Requests, Dropped, Missing, Warnings } of batches) {
    // The earlier requests are the worst, and would distort the figures.
    for (const request of Requests.filter(({ IsEarlier }) => !IsEarlier)) {
      paths.add(request)
      clients.add(request)
    }
    dropped += Dropped
    batchCount += 1
    remarks.push(...Warnings)
    const warnings = [
      ...remarks,
      ...Missing.map(describeMissing),
      ...(dropped > 0 ? [`this is a sample; ${dropped} more requests matched`] : []),
    ].map((warning) => `warning: ${warning}`)

    if (screen !== null) {
      drawSummary(screen, { paths, clients }, warnings)
    } else if (batchCount % batchesPerSummary === 0) {
      for (const warning of warnings) io.err(`${warning}\n`)
      printListing(io, summaryColumns, paths.rows(), flags)
      if ((flags.format ?? 'table') === 'table') io.out(clients.format())
      if (!flags.stream) return
    }
  }
}

/** Draws a compact table. The path comes last, because a narrow terminal cuts the lines. */
function drawSummary(
  screen: Screen,
  { paths, clients }: { paths: PathSummary; clients: ClientSummary },
  warnings: readonly string[],
): void {
  const above = [
    'requests by path, by total time   [q] quit',
    ...warnings.slice(0, maxWarningLines),
  ]
  if (warnings.length > maxWarningLines) above.push('for further warnings, add --no-stream')

  const headings = { ...summaryColumns, Requests: 'REQS' }
  const rows = [headings, ...paths.rows().map(({ fields }) => fields)]
  const cells = rows.map(({ Path, ...figures }) => [...Object.values(figures), Path])
  const table = formatTable(cells, { minWidth: 0, gap: 1 })

  // The paths give way to the clients, but keep their heading and a few rows.
  const below = clients.format().trimEnd().split('\n')
  const pathLines = Math.max(minPathLines, screen.rows - above.length - below.length)
  const shown = table.trimEnd().split('\n').slice(0, pathLines)
  screen.render([...above, ...shown, ...below], above.length)
}

const openScreen = (quit: AbortController): Screen =>
  new Screen({
    onKey: (name) => (name === 'q' ? quit.abort() : undefined),
    // The next batch draws the table again.
    onResize: () => {},
    onQuit: () => quit.abort(),
  })
