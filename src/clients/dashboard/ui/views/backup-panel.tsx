// The backups of volumes and of the cluster's state.
import type { JSX } from 'preact'
import { formatCause } from '#mesh/base/mesh-error.ts'
import type { ApiHealth } from '#model/health.ts'
import type { ApiBackupTarget, JudgedBackup, SkippedMount } from '#model/responses/backups.ts'
import { readBackupProblem } from '#model/backup/backup-problem.ts'
import {
  excludedPartsOf,
  labelOfBackup,
  problemOfTarget,
  type BackupFacts,
} from '../logic/backups.ts'
import { formatSize } from '../logic/format.ts'
import { bySeverity, labelOf } from '../logic/health.ts'
import { call } from '../api.ts'
import { doctorReport } from '../doctor-report.ts'
import { usePolled, useRepeated, type Polled } from '../polling.ts'
import { nodesById } from '../store.ts'
import {
  DueTime,
  Empty,
  Health,
  Loaded,
  Notice,
  Panel,
  RelativeTime,
  RowName,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'

const maxNotices = 3

const useBackups = () => usePolled(5000, 'GET /mesh/backups')
const subjectOf = ({ Volume }: JudgedBackup): string => Volume?.Name ?? "the cluster's state"

/** A notice for each backup that needs the operator. */
export function BackupNotices(): JSX.Element {
  const problems = (useBackups().data ?? []).filter(({ Problem }) => Problem !== undefined)
  return (
    <>
      {problems.slice(0, maxNotices).map((report) => (
        <Notice
          key={keyOf(report)}
          tone="bad"
          title={`Backup of ${subjectOf(report)}: ${report.Status}.`}
        >
          <WithCode text={formatCause(readBackupProblem(report))} />.{' '}
          <a href="#/volumes">See all backups.</a>
        </Notice>
      ))}
    </>
  )
}

/** Polls the backups, their gaps and the targets in one step, because a backup alone would look complete and safe. */
export const useBackupFacts = (): Polled<BackupFacts> =>
  useRepeated(5000, async (signal) => {
    const [reports, gaps, targets] = await Promise.all([
      call({ signal }, 'GET /mesh/backups'),
      call({ signal }, 'GET /mesh/backups/gaps', { query: { excluded: true } }),
      call({ signal }, 'GET /mesh/backup-targets'),
    ])
    return { reports, gaps, targets }
  })

/**
 * The panel of backups: a table of all repositories, with problems first, the mounts that no backup
 * holds, and the targets.
 */
export function BackupPanel({ polled }: { polled: Polled<BackupFacts> }): JSX.Element {
  const { gaps = [], targets = [] } = polled.data ?? {}
  return (
    <Panel title="Backups">
      <Loaded from={polled} what="the backups">
        {({ reports: all }) =>
          all.length === 0 ? (
            <Empty title="Nothing is backed up">
              <code>meshctl backup target add</code> backs up every kept volume and the cluster's
              state.
            </Empty>
          ) : (
            <Table
              label="Backups"
              class="paths"
              columns={columnsWith(gaps)}
              rows={all.toSorted((a, b) => bySeverity(labelOf(a.Health), labelOf(b.Health)))}
              keyOf={keyOf}
            />
          )
        }
      </Loaded>
      {gaps.length > 0 && (
        <Table
          label="Mounts without a backup"
          class="paths"
          columns={gapColumns}
          rows={gaps}
          keyOf={({ Service, Mount }) => `${Service}/${Mount}`}
        />
      )}
      {targets.length > 0 && (
        <Table
          label="Backup targets"
          class="paths"
          columns={targetColumns}
          rows={targets}
          keyOf={({ Name }) => Name}
        />
      )}
    </Panel>
  )
}

function TargetAddress({ target }: { target: ApiBackupTarget }): JSX.Element {
  const problem = problemOfTarget(target, nodesById.value, doctorReport.value.data?.Findings ?? [])
  return (
    <>
      <div>{target.Address}</div>
      {problem && <Health of={problem} note={problem.note && <WithCode text={problem.note} />} />}
    </>
  )
}

const targetColumns: TableColumn<ApiBackupTarget>[] = [
  { title: 'Target', cell: ({ Name }) => <b>{Name}</b> },
  { title: 'Address', class: 'wrap', cell: (target) => <TargetAddress target={target} /> },
  {
    title: 'Schedule',
    class: 'wide',
    cell: ({ Schedule, TimeZone }) => `${Schedule} (${TimeZone})`,
  },
]

const gapColumns: TableColumn<SkippedMount>[] = [
  {
    title: 'Files not backed up',
    class: 'wrap',
    cell: ({ Mount }) => <RowName text={Mount} />,
  },
  { title: 'Service', class: 'wide', cell: ({ Service }) => Service },
  {
    title: 'Reason',
    class: 'wrap prose',
    cell: ({ Reason, Remedy }) => (
      <>
        {Reason}
        <div class="note">
          <WithCode text={Remedy} />
        </div>
      </>
    ),
  },
]

const keyOf = ({ Target, Name }: JudgedBackup): string => `${Target}/${Name}`

const timeOf = (atMs: number | undefined): JSX.Element =>
  atMs === undefined ? <span class="note">never</span> : <RelativeTime atMs={atMs} />

const withRemedy = ({ Problem, Remedy }: ApiHealth): string =>
  [Problem, Remedy].filter(Boolean).join('; ')

function BackupState({ report, gaps }: { report: JudgedBackup; gaps: readonly SkippedMount[] }) {
  const parts = excludedPartsOf(report.Volume?.Name, gaps)
  const note =
    withRemedy(report.Health) ||
    formatCause(readBackupProblem(report)) ||
    (parts.length > 0 && `without ${parts.join(', ')}`)
  return <Health of={labelOfBackup(report, gaps)} note={note && <WithCode text={note} />} />
}

const columnsWith = (gaps: readonly SkippedMount[]): TableColumn<JudgedBackup>[] => [
  {
    title: 'Of',
    class: 'wrap',
    cell: (report) => <RowName text={subjectOf(report)} />,
  },
  { title: 'Target', class: 'wide', cell: ({ Target }) => Target },
  {
    title: 'Status',
    class: 'wrap prose',
    cell: (report) => <BackupState report={report} gaps={gaps} />,
  },
  { title: 'Last backup', class: 'wrap', cell: ({ Backups }) => timeOf(Backups[0]?.AtMs) },
  {
    title: 'Last verified',
    class: 'wide',
    cell: ({ Backups }) =>
      timeOf(
        Backups.find((it) => it.VerifiedAtMs !== undefined && it.MissingSinceMs === undefined)
          ?.AtMs,
      ),
  },
  { title: 'Size', class: 'number wide', cell: ({ Backups }) => formatSize(Backups[0]?.Bytes) },
  {
    title: 'Next',
    class: 'wide',
    cell: ({ Running, NextAtMs }) => {
      if (Running) return 'running'
      return NextAtMs === undefined ? '–' : <DueTime atMs={NextAtMs} />
    },
  },
]
