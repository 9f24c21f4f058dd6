// The requests of a route as they end, and its failed ones of the last days, each with where its time went.
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { TapBatch, TappedRequest } from '#model/responses/tap.ts'
import { formatQuery } from '../../../../api-client/endpoint-call.ts'
import { readStream } from '../../api.ts'
import { countOf, formatClock, formatLatency } from '../../logic/format.ts'
import { noticeableMs } from '../../logic/latency.ts'
import {
  addBatch,
  keyOfRequest,
  noRequests,
  type RecentRequests,
} from '../../logic/routes/recent-requests.ts'
import { repeatWhileVisible, useRepeated } from '../../polling.ts'
import {
  Choice,
  Empty,
  Legend,
  Loaded,
  Notice,
  Panel,
  RelativeTime,
  Status,
  Table,
  type TableColumn,
} from '../elements.tsx'

/** What a route's tap has delivered, and why it is not open. */
export interface RouteTap {
  readonly recent: RecentRequests
  readonly error?: string
}

/** Follows the requests of a route, unless that is null. */
export function useTap(route: string | null): RouteTap {
  const [tap, setTap] = useState<RouteTap>({ recent: noRequests })
  useEffect(() => {
    if (route === null) return undefined
    const run = (signal: AbortSignal): Promise<void> => {
      const decoder = new TextDecoder()
      let partialLine = ''
      const onChunk = (chunk: Uint8Array): void => {
        const lines = (partialLine + decoder.decode(chunk, { stream: true })).split('\n')
        partialLine = lines.pop() ?? ''
        const batches = lines.map((line) => JSON.parse(line) as TapBatch)
        setTap(({ recent }) => ({ recent: batches.reduce(addBatch, recent) }))
      }
      return readStream(`/mesh/tap${formatQuery({ route })}`, signal, {
        hasHeartbeat: true,
        onChunk,
      })
    }
    return repeatWhileVisible({
      delayMs: 5000,
      run,
      onError: (error) => setTap(({ recent }) => ({ recent, error })),
    })
  }, [route])
  return tap
}

/** The phases of a request, under their names in `meshctl tap`. */
const phases = [
  { key: 'GuardsMs', label: 'guards', color: '--violet' },
  { key: 'WaitMs', label: 'wait', color: '--text' },
  { key: 'ConnectMs', label: 'connect', color: '--teal' },
  { key: 'AnswerMs', label: 'answer', color: '--accent' },
  { key: 'SendMs', label: 'send', color: '--control-line' },
] as const

export function LiveRequests({ recent, error }: RouteTap): JSX.Element {
  const [chosen, choose] = useState('Latest')
  const [paused, setPaused] = useState<RecentRequests | null>(null)
  const { all, failed, slow } = paused ?? recent
  const options = [
    { name: 'Latest', items: all },
    { name: 'Failed', items: failed },
    { name: 'Slow', items: slow },
  ]
  const rows = options.find(({ name }) => name === chosen)?.items ?? []

  const controls = (
    <>
      <Choice label="Filter requests" options={options} chosen={chosen} onChoose={choose} />
      <button class="button" type="button" onClick={() => setPaused(paused ? null : recent)}>
        {paused ? 'Resume' : 'Pause'}
      </button>
    </>
  )
  return (
    <Panel title="Live requests" aside={controls}>
      {error !== undefined && (
        <Notice tone="warn" title="Cannot follow the requests.">
          {error}
        </Notice>
      )}
      <MissingNodes missing={recent.missing} />
      {rows.length > 0 && (
        <>
          <Legend entries={phases} />
          <Table
            label="Live requests"
            class="requests"
            columns={columnsFor(rows)}
            rows={rows}
            keyOf={keyOfRequest}
            pageSize={15}
          />
        </>
      )}
      {rows.length === 0 && error === undefined && (
        <Empty title="Waiting for requests">Requests from all nodes appear here as they end.</Empty>
      )}
      {recent.dropped > 0 && (
        <p class="note">
          This list has left out {countOf(recent.dropped, 'request')} to keep up.{' '}
          <code>meshctl tap</code> can filter on the nodes.
        </p>
      )}
    </Panel>
  )
}

/** Long, because every node searches its kept requests, and the live list has the new ones. */
const lookupRefreshMs = 5 * 60_000

/** Reads the requests of a route that the nodes have kept. */
async function lookUp(route: string, signal: AbortSignal): Promise<TapBatch> {
  const decoder = new TextDecoder()
  let text = ''
  const onChunk = (chunk: Uint8Array): void =>
    void (text += decoder.decode(chunk, { stream: true }))
  // All that the nodes keep is asked for, because the browser's clock may be wrong.
  const query = formatQuery({ route, since: '0' })
  await readStream(`/mesh/tap${query}`, signal, { hasHeartbeat: true, onChunk })
  return JSON.parse(text) as TapBatch
}

/** The panel with the failed requests that the nodes have kept, the newest first. */
export function FailedRequests({ route }: { route: string }): JSX.Element {
  const lookup = useRepeated(lookupRefreshMs, async (signal) => ({
    ...(await lookUp(route, signal)),
    atMs: Date.now(),
  }))
  const aside = lookup.data && `Up to seven days, until ${formatClock(lookup.data.atMs)}`
  return (
    <Panel title="Failed requests" aside={aside}>
      <Loaded from={lookup} what="the failed requests">
        {({ Requests, Missing, Dropped, LeftOut = 0 }) => {
          const rows = Requests.filter(({ IsFailed }) => IsFailed).reverse()
          return (
            <>
              <MissingNodes missing={Missing} />
              {rows.length === 0 ? (
                <Empty title="None found">
                  A node keeps its failed requests until it needs the room.
                </Empty>
              ) : (
                <Table
                  label="Failed requests"
                  class="paths"
                  columns={failureColumns}
                  rows={rows}
                  keyOf={keyOfRequest}
                  pageSize={10}
                />
              )}
              {Dropped + LeftOut > 0 && (
                <p class="note">
                  This list lacks up to {countOf(Dropped + LeftOut, 'request')} that failed or were
                  slow. <code>meshctl tap --since</code> can filter on the nodes.
                </p>
              )}
            </>
          )
        }}
      </Loaded>
    </Panel>
  )
}

const failureColumns: TableColumn<TappedRequest>[] = [
  { title: 'When', cell: ({ Time }) => <RelativeTime atMs={Date.parse(Time)} /> },
  { title: 'Status', cell: ({ Status: code }) => <Status tone="bad">{code}</Status> },
  {
    title: 'Request',
    class: 'wrap prose',
    cell: ({ Method, Path, RequestID, Reason }) => (
      <>
        {Method} {Path}
        <div class="note">
          {[Reason, RequestID && `id ${RequestID}`].filter(Boolean).join(' · ')}
        </div>
      </>
    ),
  },
  { title: 'Client', class: 'wide', cell: ({ Caller, Client }) => Caller || Client },
  { title: 'From', cell: ({ Middleware, Task }) => Middleware || Task || 'the edge' },
  { title: 'Duration', class: 'number wide', cell: ({ DurationMs }) => formatLatency(DurationMs) },
]

function MissingNodes({ missing }: { missing: TapBatch['Missing'] }): JSX.Element | null {
  if (missing.length === 0) return null
  return (
    <Notice tone="warn" title="The requests of some nodes are missing:">
      {missing.map(({ Name, Error }) => `${Name} ${Error}`).join('; ')}.
    </Notice>
  )
}

function columnsFor(rows: readonly TappedRequest[]): TableColumn<TappedRequest>[] {
  const scaleMs = Math.max(noticeableMs, ...rows.map(({ DurationMs }) => DurationMs))
  return [
    {
      title: 'Time',
      class: 'wide',
      cell: ({ Time }) => (
        <span class="note" title={Time}>
          {formatClock(Date.parse(Time))}
        </span>
      ),
    },
    {
      title: 'Status',
      cell: ({ Status: code }) => (
        <Status tone={code >= 500 ? 'bad' : code >= 400 ? 'warn' : 'good'}>{code}</Status>
      ),
    },
    {
      title: 'Request',
      cell: ({ Method, Host, Path, RequestID }) => (
        <span class="rule" title={`${Host}${Path}\nRequest id ${RequestID}`}>
          {Method} {Path}
        </span>
      ),
    },
    { title: 'Client', class: 'wide', cell: ({ Caller, Client }) => Caller || Client },
    {
      title: 'Answered by',
      class: 'wide',
      cell: ({ Middleware, Task, Reason }) => (
        <span title={Reason}>
          {Middleware || Task || 'the edge'} <span class="note">{Reason}</span>
        </span>
      ),
    },
    { title: 'Duration', class: 'number', cell: ({ DurationMs }) => formatLatency(DurationMs) },
    {
      title: 'Where the time went',
      class: 'wide',
      cell: (request) => <Phases request={request} scaleMs={scaleMs} />,
    },
  ]
}

/** A bar with a part for each phase of a request, and the name of a phase that took long. */
function Phases({ request, scaleMs }: { request: TappedRequest; scaleMs: number }): JSX.Element {
  const text = phases.map(({ key, label }) => `${label}: ${formatLatency(request[key])}`).join('\n')
  const longest = phases.reduce((a, b) => (request[b.key] > request[a.key] ? b : a))
  const cause = (longest.key === 'GuardsMs' && request.SlowestGuard) || longest.label
  return (
    <>
      <span class="phases" role="img" aria-label={text} title={text}>
        {phases.map(({ key, color }) => (
          <span
            style={{ width: `${(request[key] / scaleMs) * 100}%`, background: `var(${color})` }}
          />
        ))}
      </span>
      {request[longest.key] >= noticeableMs && <span class="note">{cause}</span>}
    </>
  )
}
