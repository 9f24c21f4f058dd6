// The backups of volumes and of the cluster's state.
import type { JSX } from 'preact'
import { formatCause } from '#mesh/base/mesh-error.ts'
import type { BackupReport, BackupStatus, SkippedMount } from '#model/responses/backups.ts'
import { readBackupProblem } from '#model/backup/backup-problem.ts'
import { formatSize } from '../logic/format.ts'
import type { Tone } from '../logic/health.ts'
import { usePolled } from '../polling.ts'
import {
  Empty,
  Loaded,
  Notice,
  Panel,
  RelativeTime,
  Status,
  Table,
  type TableColumn,
} from './elements.tsx'

const maxNotices = 3

const useBackups = () => usePolled(5000, 'GET /mesh/backups')
const subjectOf = ({ Volume }: BackupReport): string => Volume?.Name ?? "the cluster's state"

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
          {formatCause(readBackupProblem(report))}. <a href="#/volumes">See all backups.</a>
        </Notice>
      ))}
    </>
  )
}

const rank = ({ Problem }: BackupReport): number => Number(Problem === undefined)

/**
 * The panel of backups: a table of all repositories, with problems first, and a table of the mounts
 * that no backup holds.
 */
export function BackupPanel(): JSX.Element {
  const gaps = usePolled(5000, 'GET /mesh/backups/gaps').data ?? []

  return (
    <Panel title="Backups">
      <Loaded from={useBackups()} what="the backups">
        {(all) =>
          all.length === 0 ? (
            <Empty title="Nothing is backed up">
              <code>meshctl backup target add</code> backs up every kept volume and the cluster's
              state.
            </Empty>
          ) : (
            <Table
              label="Backups"
              columns={columns}
              rows={all.toSorted((a, b) => rank(a) - rank(b))}
              keyOf={keyOf}
            />
          )
        }
      </Loaded>
      {gaps.length > 0 && (
        <Table
          label="Mounts without a backup"
          columns={gapColumns}
          rows={gaps}
          keyOf={({ Service, Mount }) => `${Service}/${Mount}`}
        />
      )}
    </Panel>
  )
}

const gapColumns: TableColumn<SkippedMount>[] = [
  { title: 'Not backed up', class: 'wrap', cell: ({ Mount }) => <b>{Mount}</b> },
  { title: 'Service', cell: ({ Service }) => Service },
  {
    title: 'Reason',
    class: 'wrap',
    cell: ({ Reason, Remedy }) => (
      <>
        {Reason}
        <div class="note">{Remedy}</div>
      </>
    ),
  },
]

const keyOf = ({ Target, Name }: BackupReport): string => `${Target}/${Name}`

const tones: Readonly<Record<BackupStatus, Tone>> = {
  ok: 'good',
  pending: 'idle',
  off: 'idle',
  removed: 'idle',
  failed: 'bad',
  empty: 'bad',
  shrunken: 'bad',
  overdue: 'bad',
  unrestorable: 'bad',
}

const timeOf = (atMs: number | undefined, absent = 'never'): JSX.Element =>
  atMs === undefined ? <span class="note">{absent}</span> : <RelativeTime atMs={atMs} />

const columns: TableColumn<BackupReport>[] = [
  { title: 'Of', class: 'wrap', cell: (report) => <b>{subjectOf(report)}</b> },
  { title: 'Target', class: 'wide', cell: ({ Target }) => Target },
  {
    title: 'Status',
    class: 'wrap',
    cell: (report) => (
      <>
        <Status tone={tones[report.Status]}>{report.Status}</Status>
        <div class="note">{formatCause(readBackupProblem(report))}</div>
      </>
    ),
  },
  { title: 'Last backup', cell: ({ Backups }) => timeOf(Backups[0]?.AtMs) },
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
    cell: ({ Running, NextAtMs }) => (Running ? 'running' : timeOf(NextAtMs, '–')),
  },
]
