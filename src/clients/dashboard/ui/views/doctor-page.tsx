// The findings of `meshctl doctor`.
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { describeCleanReport } from '#model/diagnosis/report.ts'
import type { CheckResult, ReportedFinding } from '#model/diagnosis/report.ts'
import { doctorReport, followDoctor, isDoctorRunning, runDoctor } from '../doctor-report.ts'
import { linksOfFinding } from '../logic/finding-links.ts'
import { countOf, formatClock } from '../logic/format.ts'
import type { HealthLabel } from '../logic/health.ts'
import { caller, nodes, services } from '../store.ts'
import {
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  ShowMore,
  Table,
  WithCode,
} from './elements.tsx'
import type { TableColumn } from './elements.tsx'
import { NotifyPanel } from './notify-panel.tsx'
import { SettingsPanel } from './settings-panel.tsx'

const findingsPerPage = 20

const labels: Readonly<Record<CheckResult['Status'], HealthLabel>> = {
  ok: { tone: 'good', text: 'OK' },
  skipped: { tone: 'idle', text: 'Not checked' },
  warning: { tone: 'warn', text: 'Warning' },
  error: { tone: 'bad', text: 'Error' },
}
const partial: HealthLabel = { tone: 'idle', text: 'Partly checked' }

/** The number of findings, for the page's tab. */
export function FindingCount(): JSX.Element | null {
  useEffect(followDoctor, [])
  const { data, atMs = 0 } = doctorReport.value
  if (data === undefined || data.Findings.length === 0) return null
  const title = `${countOf(data.Findings.length, 'finding')} at ${formatClock(atMs)}`
  return (
    <span class={`count ${labels[data.Status].tone}`} title={title}>
      {data.Findings.length}
    </span>
  )
}

export function DoctorPage(): JSX.Element {
  useEffect(() => void runDoctor(), [])
  const result = doctorReport.value
  const isRunning = isDoctorRunning.value

  const { data, atMs = 0 } = result
  const checked = data?.Nodes.filter(({ IsChecked }) => IsChecked).length
  const note =
    data === undefined
      ? 'Checks every node, and changes nothing'
      : `${checked} of ${countOf(data.Nodes.length, 'node')} checked at ${formatClock(atMs)}`

  return (
    <>
      <PageHeader title="Doctor" note={note}>
        <button
          class="button"
          type="button"
          aria-disabled={isRunning}
          onClick={() => void runDoctor()}
        >
          {isRunning ? 'Checking…' : 'Check again'}
        </button>
      </PageHeader>
      <Loaded from={result} what="the report">
        {({ Findings, Checks, Nodes }) => (
          <>
            {Findings.length === 0 && (
              <Notice tone="good" title={describeCleanReport({ Checks, Nodes })} />
            )}
            <FindingList findings={Findings} />
            <Panel title="Checks">
              <Table
                label="Checks"
                class="checks"
                columns={columns}
                rows={Checks}
                keyOf={({ Name }) => Name}
              />
            </Panel>
          </>
        )}
      </Loaded>
      <NotifyPanel />
      {caller.value?.Role === 'admin' && <SettingsPanel />}
    </>
  )
}

const columns: TableColumn<CheckResult>[] = [
  { title: 'Check', cell: ({ Name }) => <b>{Name}</b> },
  { title: 'Result', cell: (it) => <Health of={it.IsPartial ? partial : labels[it.Status]} /> },
  {
    title: 'Scope',
    class: 'wrap prose',
    cell: ({ Summary }) => (
      <span class="note">
        <WithCode text={Summary} />
      </span>
    ),
  },
]

function FindingList({ findings }: { findings: readonly ReportedFinding[] }): JSX.Element {
  const [limit, setLimit] = useState(findingsPerPage)
  return (
    <>
      {findings.slice(0, limit).map(({ Check, Severity, Problem, Remedy, Nodes }) => (
        <Notice tone={labels[Severity].tone} title={`${labels[Severity].text} in ${Check}:`}>
          <span class="finding-text">
            <WithCode text={Problem} />
          </span>
          <p class="remedy">
            <b>Try:</b> <WithCode text={Remedy} />
          </p>
          <p class="finding-links">
            {linksOfFinding({ Check, Problem, Nodes }, services.value, nodes.value).map(
              ({ text, href }) => (
                <a href={href}>{text}</a>
              ),
            )}
          </p>
        </Notice>
      ))}
      <ShowMore
        remaining={findings.length - limit}
        onClick={() => setLimit(limit + findingsPerPage)}
      />
    </>
  )
}
