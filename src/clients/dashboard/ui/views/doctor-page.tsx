// The findings of `meshctl doctor`. Every node runs probes for them, so the page does not poll.
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { describeCleanReport } from '#model/diagnosis/report.ts'
import type { CheckResult, DoctorReport, ReportedFinding } from '#model/diagnosis/report.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import { call } from '../api.ts'
import { countOf, formatClock } from '../logic/format.ts'
import type { HealthLabel } from '../logic/health.ts'
import type { Polled } from '../polling.ts'
import { caller } from '../store.ts'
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

/** Timeout of the request for the doctor's report, which takes up to 20 s. */
const timeoutMs = 45_000
const findingsPerPage = 20

const labels: Readonly<Record<CheckResult['Status'], HealthLabel>> = {
  ok: { tone: 'good', text: 'OK' },
  skipped: { tone: 'idle', text: 'Not checked' },
  warning: { tone: 'warn', text: 'Warning' },
  error: { tone: 'bad', text: 'Error' },
}
const partial: HealthLabel = { tone: 'idle', text: 'Partly checked' }

export function DoctorPage(): JSX.Element {
  const [result, setResult] = useState<Polled<DoctorReport> & { atMs?: number }>({})
  const [isRunning, setRunning] = useState(true)

  useEffect(() => {
    const closed = new AbortController()
    const check = async (): Promise<void> => {
      try {
        const data = await call({ signal: closed.signal, timeoutMs }, 'GET /mesh/doctor')
        setResult({ data, atMs: Date.now() })
      } catch (error) {
        setResult((earlier) => ({ ...earlier, error: errorMessage(error) }))
      }
      setRunning(false)
    }
    if (isRunning) void check()
    return () => closed.abort()
  }, [isRunning])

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
          onClick={() => setRunning(true)}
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
  { title: 'Scope', class: 'wrap', cell: ({ Summary }) => <span class="note">{Summary}</span> },
]

function FindingList({ findings }: { findings: readonly ReportedFinding[] }): JSX.Element {
  const [limit, setLimit] = useState(findingsPerPage)
  return (
    <>
      {findings.slice(0, limit).map(({ Check, Severity, Problem, Remedy }) => (
        <Notice tone={labels[Severity].tone} title={`${labels[Severity].text} in ${Check}:`}>
          <WithCode text={Problem} />
          <p class="remedy">
            <b>Try:</b> <WithCode text={Remedy} />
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
