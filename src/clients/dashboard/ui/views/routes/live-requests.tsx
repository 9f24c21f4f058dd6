// The requests of a route as they end, each with where its time went.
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
import { repeatWhileVisible } from '../../polling.ts'
import {
  Choice,
  Empty,
  Legend,
  Notice,
  Panel,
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
      {recent.missing.length > 0 && (
        <Notice tone="warn" title="The requests of some nodes are missing:">
          {recent.missing.map(({ Name, Error }) => `${Name} ${Error}`).join('; ')}.
        </Notice>
      )}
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
