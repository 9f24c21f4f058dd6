// The named volumes of all nodes, with their homes, sizes and services.
import type { JSX } from 'preact'
import { toApiFinding } from '#model/diagnosis/report.ts'
import { checkTransfers } from '#model/diagnosis/transfer-rules.ts'
import type { VolumeCopy } from '#model/volumes/copies.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { backupProblemOf, newestOtherCopyOf, type BackupFacts } from '../logic/backups.ts'
import { countOf, formatSize } from '../logic/format.ts'
import type { Tone } from '../logic/health.ts'
import { stackHref } from '../logic/location.ts'
import { usePolled } from '../polling.ts'
import { services } from '../store.ts'
import { BackupPanel, useBackupFacts } from './backup-panel.tsx'
import {
  Empty,
  Health,
  Loaded,
  Notice,
  PageHeader,
  Panel,
  RelativeTime,
  RowName,
  Status,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ServiceLink } from './service-table.tsx'

const maxNotices = 10

export function VolumesPage(): JSX.Element {
  const volumes = usePolled(3000, 'GET /mesh/volumes')
  const backups = useBackupFacts()
  return (
    <>
      <PageHeader
        title="Volumes"
        note="A task runs on the home of its volume: the node that has the data."
      />
      <Loaded from={volumes} what="the volumes">
        {(all) => <Volumes all={all} backups={backups.data} />}
      </Loaded>
      <BackupPanel polled={backups} />
    </>
  )
}

function Volumes({
  all,
  backups,
}: {
  all: readonly VolumeReport[]
  backups: BackupFacts | undefined
}): JSX.Element {
  const kept = all.filter(({ Kind }) => Kind === 'kept')
  const others = all.filter(({ Kind }) => Kind !== 'kept')
  const issues = [
    ...all.flatMap(({ Problems }) => Problems),
    ...checkTransfers(kept, Date.now()).map(toApiFinding),
  ].toSorted((left, right) => left.Severity.localeCompare(right.Severity))

  return (
    <>
      {issues.slice(0, maxNotices).map(({ Severity, Problem, Remedy }) => (
        <Notice key={Problem} tone={Severity === 'error' ? 'bad' : 'warn'} title={`${Problem}.`}>
          Try: <WithCode text={Remedy} />
        </Notice>
      ))}
      <Panel title="Kept volumes" aside={totalOf(kept)}>
        {kept.length === 0 ? (
          <Empty title="No kept volumes">
            A named volume gets a home when a service with one replica mounts it.
          </Empty>
        ) : (
          <Table
            label="Kept volumes"
            class="paths"
            columns={keptColumnsWith(backups)}
            rows={kept}
            keyOf={keyOf}
          />
        )}
      </Panel>
      <RestorePoints volumes={kept} />
      {others.length > 0 && (
        <Panel title="Volumes without a home" aside={totalOf(others)}>
          <Table
            label="Other volumes"
            class="paths"
            columns={otherColumns}
            rows={others}
            keyOf={keyOf}
          />
        </Panel>
      )}
    </>
  )
}

/** Says whose restore point a copy is, or that it holds what a rollback or a restore has replaced. */
function CopyOrigin({ ID, Kind, Owner, Release }: VolumeCopy): JSX.Element {
  if (Kind === 'set-aside') {
    return (
      <>
        Data that was set aside <div class="note">{ID}</div>
      </>
    )
  }
  if (Release === undefined) return <>Before a deploy{Owner && ` of ${Owner}`}</>
  return (
    <>
      Before release {Release} of{' '}
      <a class="inline-link" href={stackHref(Owner ?? '')}>
        {Owner}
      </a>
    </>
  )
}

/** The earlier states of volumes: restore points, and the data that was set aside. Without any, it is absent. */
function RestorePoints({ volumes }: { volumes: readonly VolumeReport[] }): JSX.Element | null {
  const rows = volumes.flatMap((volume) =>
    volume.Copies.filter(({ Kind }) => Kind === 'restore-point' || Kind === 'set-aside').map(
      (copy) => ({ volume, copy }),
    ),
  )
  if (rows.length === 0) return null
  return (
    <Panel title="Restore points" aside="Earlier data, on the same disk">
      <Table
        label="Restore points"
        class="paths"
        rows={rows}
        keyOf={({ volume, copy }) => `${volume.Reference} ${copy.ID}`}
        columns={[
          {
            title: 'Volume',
            class: 'wrap',
            cell: ({ volume }) => <RowName text={volume.Name} />,
          },
          { title: 'Node', cell: ({ copy }) => copy.Unavailable || copy.Place },
          { title: 'As of', cell: ({ copy }) => ageOf(copy.At) },
          {
            title: 'What it is',
            class: 'wrap prose',
            cell: ({ copy }) => <CopyOrigin {...copy} />,
          },
        ]}
      />
    </Panel>
  )
}

const keyOf = ({ Reference }: VolumeReport): string => Reference

function totalOf(volumes: readonly VolumeReport[]): string {
  const bytes = volumes.reduce((sum, { SizeBytes = 0 }) => sum + SizeBytes, 0)
  return `${countOf(volumes.length, 'volume')}, ${formatSize(bytes)}`
}

const tones: Readonly<Record<VolumeReport['State'], Tone>> = {
  'in use': 'good',
  unused: 'idle',
  moving: 'warn',
  waiting: 'bad',
}

type VolumeColumn = TableColumn<VolumeReport>

const nameColumn: VolumeColumn = {
  title: 'Volume',
  class: 'wrap',
  cell: ({ Name }) => <RowName text={Name} />,
}

/** The state of a volume. It is no better than that of its backups. */
function VolumeState({
  volume,
  backups,
}: {
  volume: VolumeReport
  backups: BackupFacts | undefined
}): JSX.Element {
  const { State, Transfer } = volume
  const problem = backupProblemOf(volume, backups?.reports ?? [])
  const text = Transfer?.Summary ?? State
  if (problem === undefined || State === 'waiting') {
    return <Status tone={tones[State]}>{text}</Status>
  }
  return <Health of={{ tone: problem.tone, text }} note={`backup: ${problem.text}`} />
}

const commonColumnsWith = (backups?: BackupFacts): VolumeColumn[] => [
  {
    title: 'State',
    class: 'wrap',
    cell: (volume) => <VolumeState volume={volume} backups={backups} />,
  },
  { title: 'Size', class: 'number', cell: ({ SizeBytes }) => formatSize(SizeBytes) },
  {
    title: 'Services',
    class: 'wrap wide',
    cell: ({ Services }) => {
      const users = services.value.filter(({ Name }) => Services.includes(Name))
      if (users.length === 0) return '–'
      return users.flatMap(({ ID, Name }) => [<ServiceLink key={ID} id={ID} name={Name} />, ' '])
    },
  },
]

const ageOf = (at: string | undefined): JSX.Element =>
  at === undefined ? <span class="note">never</span> : <RelativeTime atMs={Date.parse(at)} />

function newestCopyOf(volume: VolumeReport, backups: BackupFacts): JSX.Element {
  const copy = newestOtherCopyOf(volume, backups)
  if (copy === undefined) return <span class="note">none outside its home</span>
  return (
    <span title={`ID: ${copy.ID}`}>
      {copy.text}
      {!Number.isNaN(copy.atMs) && (
        <>
          , <RelativeTime atMs={copy.atMs} />
        </>
      )}
      {copy.Unavailable !== '' && <div class="note">{copy.Unavailable}</div>}
    </span>
  )
}

const keptColumnsWith = (backups: BackupFacts | undefined): VolumeColumn[] => [
  nameColumn,
  {
    title: 'Home',
    cell: ({ Home, RemovedHome }) => (RemovedHome ? `${RemovedHome} (removed)` : Home || '–'),
  },
  ...commonColumnsWith(backups),
  { title: 'Last backup', class: 'wide', cell: ({ LastBackupAt }) => ageOf(LastBackupAt) },
  { title: 'Last verified', class: 'wide', cell: ({ LastVerifiedAt }) => ageOf(LastVerifiedAt) },
  {
    title: 'Newest other copy',
    class: 'wide wrap',
    cell: (volume) => backups && newestCopyOf(volume, backups),
  },
]

const otherColumns: VolumeColumn[] = [
  nameColumn,
  { title: 'Kind', cell: ({ Kind }) => Kind },
  ...commonColumnsWith(),
  {
    title: 'Nodes',
    class: 'wide wrap',
    cell: ({ Copies }) => {
      const nodes = [...new Set(Copies.flatMap(({ Node }) => Node || []))].sort()
      return nodes.length > 5 ? countOf(nodes.length, 'node') : nodes.join(', ') || '–'
    },
  },
]
