// What the cluster does about the traffic of a service: its canary, and the latest decisions.
import type { JSX } from 'preact'
import type { ApiCanary, ApiTrafficStatus } from '#model/responses/traffic.ts'
import type { VersionFigures } from '#model/traffic/figures.ts'
import { describeDecision } from '../logic/activity.ts'
import { formatLatency, formatNumber, formatPercent } from '../logic/format.ts'
import { usePolled } from '../polling.ts'
import { Bar, EventList, Notice, Panel, Table, WithCode, type TableColumn } from './elements.tsx'
import { ServiceCharts, type ServiceChartsProps } from './service-charts.tsx'
import { ErrorRate } from './service-table.tsx'

const maxDecisions = 5

/** The charts of a service under traffic control, with a mark at each decision, and its panel. */
export function ControlledTraffic(props: ServiceChartsProps): JSX.Element {
  const { data } = usePolled(2000, 'GET /services/{}/traffic', props.id)
  const decisions = data?.Decisions ?? []
  const marks = decisions.map(({ At, Text }) => ({ atMs: Date.parse(At), text: Text }))
  const entries = decisions.map(({ At, Kind, Text }) => ({
    ...describeDecision(Kind, Text),
    atMs: Date.parse(At),
  }))
  return (
    <>
      {data?.Canary && <Canary canary={data.Canary} versions={data.Versions} />}
      {data?.Changes && <Changes changes={data.Changes} deferred={data.Deferred} />}
      {data !== undefined && data.Missing.length > 0 && (
        <Notice tone="warn" title="Decisions are held back.">
          The figures of {data.Missing.join(', ')} are missing.
        </Notice>
      )}
      <ServiceCharts {...props} marks={marks} />
      {decisions.length > 0 && (
        <Panel title="Decisions">
          <EventList label="Decisions" entries={entries.slice(-maxDecisions).reverse()} />
        </Panel>
      )}
    </>
  )
}

function Changes(props: { changes: readonly string[]; deferred: string | undefined }) {
  return (
    <Panel title="Changes of the new version">
      <ul class="events" tabIndex={0} aria-label="Changes of the new version">
        {props.changes.map((change) => (
          <li>
            <code>{change}</code>
          </li>
        ))}
      </ul>
      {props.deferred !== undefined && (
        <Notice tone="busy" title="At the promotion:">
          {props.deferred}.
        </Notice>
      )}
    </Panel>
  )
}

type VersionRow = VersionFigures & { readonly name: string; readonly percent: number }

const versionColumns: readonly TableColumn<VersionRow>[] = [
  { title: 'Version', cell: ({ name }) => name },
  { title: 'Share', class: 'number', cell: ({ percent }) => `${percent}%` },
]

const shareColumn = (
  title: string,
  part: 'Errors' | 'NoResponse' | 'Unfinished' | 'Redirected' | 'Rejected' | 'Refused',
  whole: 'Requests' | 'Connections' = 'Requests',
): TableColumn<VersionRow> => ({
  title,
  class: 'number',
  cell: (row) => {
    const share = row[whole] ? row[part] / row[whole] : null
    const isFailure = ['Errors', 'NoResponse', 'Refused'].includes(part)
    return isFailure ? <ErrorRate share={share} /> : formatPercent(share)
  },
})

const requestColumns: readonly TableColumn<VersionRow>[] = [
  { title: 'Requests', class: 'number', cell: ({ Requests }) => formatNumber(Requests) },
  shareColumn('Errors', 'Errors'),
  shareColumn('No response', 'NoResponse'),
  shareColumn('Unfinished', 'Unfinished'),
  shareColumn('3xx', 'Redirected'),
  shareColumn('4xx', 'Rejected'),
  { title: 'p90 latency', class: 'number', cell: ({ P90Ms }) => formatLatency(P90Ms) },
]

const connectionColumns: readonly TableColumn<VersionRow>[] = [
  { title: 'Connections', class: 'number', cell: (row) => formatNumber(row.Connections ?? 0) },
  shareColumn('Refused', 'Refused', 'Connections'),
]

/**
 * The table that compares the traffic of a canary's old and new version. It has columns only for
 * the kinds of traffic that the ingress has seen.
 */
function Versions({ rows }: { rows: readonly VersionRow[] }) {
  const columns = [
    ...versionColumns,
    ...(rows.some(({ Requests }) => Requests > 0) ? requestColumns : []),
    ...(rows.some(({ Connections }) => Connections > 0) ? connectionColumns : []),
  ]
  return (
    <>
      <Table label="Versions" columns={columns} rows={rows} keyOf={({ name }) => name} />
      {columns.length === versionColumns.length && (
        <p class="note">The ingress has seen no traffic, so nothing was judged.</p>
      )}
    </>
  )
}

function Canary(props: { canary: ApiCanary; versions: ApiTrafficStatus['Versions'] }) {
  const { canary, versions } = props
  const tone = canary.Hold === undefined ? 'busy' : 'warn'
  const rows = versions && [
    { ...versions.Canary, name: 'New', percent: canary.Percent },
    { ...versions.Stable, name: 'Old', percent: 100 - canary.Percent },
  ]
  return (
    <Panel title="Canary">
      <Notice tone={tone} title="An update is on trial.">
        <WithCode text={describeDecision('', canary.Message).text} />
        <Bar share={canary.Percent / 100} tone={tone} />
      </Notice>
      {rows && <Versions rows={rows} />}
      {canary.Coverage && <p class="note">{describeDecision('', canary.Coverage).text}.</p>}
    </Panel>
  )
}
