// The floating addresses, with their holders.
import type { JSX } from 'preact'
import type { AddressReport } from '#model/addresses/report.ts'
import type { Tone } from '../logic/health.ts'
import { usePolled } from '../polling.ts'
import { Health, Panel, RelativeTime, Table, type TableColumn } from './elements.tsx'

/**
 * The panel with the table of floating addresses. It renders nothing in a cluster that has none.
 */
export function AddressPanel(): JSX.Element | null {
  const rows = usePolled(3000, 'GET /mesh/addresses').data ?? []
  if (rows.length === 0) return null
  return (
    <Panel title="Floating addresses">
      <Table label="Floating addresses" columns={columns} rows={rows} keyOf={(it) => it.Address} />
    </Panel>
  )
}

const tones: Readonly<Record<AddressReport['Status'], Tone>> = {
  held: 'good',
  unconfirmed: 'warn',
  conflict: 'bad',
  unheld: 'bad',
}

const columns: TableColumn<AddressReport>[] = [
  { title: 'Address', cell: ({ Address }) => <b>{Address}</b> },
  {
    title: 'Holder',
    class: 'wrap',
    cell: ({ Status, Holders, Reason }) => (
      <Health of={{ tone: tones[Status], text: Holders.join(', ') || 'none' }} note={Reason} />
    ),
  },
  {
    title: 'Since',
    cell: ({ SinceMs }) => (SinceMs === undefined ? '–' : <RelativeTime atMs={SinceMs} />),
  },
  { title: 'Candidates', class: 'wrap wide', cell: ({ Candidates }) => Candidates.join(', ') },
]
