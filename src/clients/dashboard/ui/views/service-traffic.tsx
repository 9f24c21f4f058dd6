// What the cluster does about the traffic of a service: its canary, and the latest decisions.
import type { JSX } from 'preact'
import type { ApiCanary, ApiTrafficStatus } from '#model/responses/traffic.ts'
import type { VersionFigures } from '#model/traffic/figures.ts'
import { describeDecision } from '../logic/activity.ts'
import { formatClock, formatLatency, formatNumber, formatPercent } from '../logic/format.ts'
import { usePolled } from '../polling.ts'
import { Bar, Notice, Panel, Status, Table, WithCode, type TableColumn } from './elements.tsx'
import { ServiceCharts, type ServiceChartsProps } from './service-charts.tsx'

const maxDecisions = 5

/** The charts of a service under traffic control, with a mark at each decision, and its panel. */
export function ControlledTraffic(props: ServiceChartsProps): JSX.Element {
  const { data } = usePolled<ApiTrafficStatus>(`/services/${props.id}/traffic`, 2000)
  const decisions = data?.Decisions ?? []
  const marks = decisions.map(({ At, Text }) => ({ atMs: Date.parse(At), text: Text }))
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
          <ol class="events" tabIndex={0} aria-label="Decisions, newest first">
            {decisions
              .slice(-maxDecisions)
              .reverse()
              .map(({ At, Kind, Text }) => {
                const { tone, text } = describeDecision(Kind, Text)
                return (
                  <li>
                    <span class="note" title={new Date(At).toLocaleString()}>
                      {formatClock(Date.parse(At))}
                    </span>
                    <Status tone={tone}>{text}</Status>
                  </li>
                )
              })}
          </ol>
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

const columns: readonly TableColumn<VersionRow>[] = [
  { title: 'Version', cell: ({ name }) => name },
  { title: 'Share', class: 'number', cell: ({ percent }) => `${percent}%` },
  { title: 'Requests', class: 'number', cell: ({ Requests }) => formatNumber(Requests) },
  {
    title: 'Errors',
    class: 'number',
    cell: ({ Requests, Errors }) => formatPercent(Requests === 0 ? null : Errors / Requests),
  },
  { title: 'p90 latency', class: 'number', cell: ({ P90Ms }) => formatLatency(P90Ms) },
]

function Canary(props: { canary: ApiCanary; versions: ApiTrafficStatus['Versions'] }) {
  const { canary, versions } = props
  const rows = versions && [
    { ...versions.Canary, name: 'New', percent: canary.Percent },
    { ...versions.Stable, name: 'Old', percent: 100 - canary.Percent },
  ]
  return (
    <Panel title="Canary">
      <Notice tone="busy" title="An update is on trial.">
        <WithCode text={describeDecision('', canary.Message).text} />
        <Bar share={canary.Percent / 100} tone="busy" />
      </Notice>
      {rows && <Table label="Versions" columns={columns} rows={rows} keyOf={({ name }) => name} />}
    </Panel>
  )
}
