// The images that were pushed to the cluster.
import type { JSX } from 'preact'
import { describeImageUsers, type ApiImage } from '#model/responses/images.ts'
import { countOf, formatSize } from '../logic/format.ts'
import { usePolled } from '../polling.ts'
import { Panel, RelativeTime, Status, Table, type TableColumn } from './elements.tsx'

/**
 * The panel with the table of pushed images. It renders nothing in a cluster that uses only
 * registries.
 */
export function ImagePanel(): JSX.Element | null {
  const images = usePolled(15_000, 'GET /mesh/images', { query: { copies: true } }).data ?? []
  if (images.length === 0) return null
  return (
    <Panel title="Pushed images" aside={countOf(images.length, 'image')}>
      <Table
        label="Pushed images"
        columns={columns}
        rows={images}
        keyOf={({ Name, Digest }) => `${Name}@${Digest}`}
      />
    </Panel>
  )
}

function copiesOf({ Copies }: ApiImage): JSX.Element | null {
  if (Copies === undefined) return null
  if (!Copies.IsAvailable) return <Status tone="bad">unavailable</Status>
  const lacking = Copies.Incomplete.length + Copies.Unknown.length
  const text = `${Copies.Complete.length} of ${Copies.Complete.length + lacking}`
  return <Status tone={lacking > 0 ? 'warn' : 'good'}>{text}</Status>
}

const columns: TableColumn<ApiImage>[] = [
  {
    title: 'Name',
    class: 'wrap',
    cell: ({ Name, Digest, IsTagged }) => (
      <>
        <b title={Digest}>{Name}</b>
        <div class="note">
          {IsTagged ? '' : 'earlier push '}
          {Digest.slice(7, 19)}
        </div>
      </>
    ),
  },
  { title: 'Platform', class: 'wide', cell: ({ Platform }) => Platform },
  { title: 'Size', class: 'number wide', cell: ({ Size }) => formatSize(Size) },
  { title: 'Pushed', cell: ({ PushedAt }) => <RelativeTime atMs={Date.parse(PushedAt)} /> },
  { title: 'Copies', cell: copiesOf },
  { title: 'Services', class: 'wrap wide', cell: describeImageUsers },
]
