// The spec of a service, without the values that may be passwords.
import type { JSX } from 'preact'
import type { SpecField } from '#model/spec-changes.ts'
import { getText } from '../api.ts'
import { useRepeated } from '../polling.ts'
import { networks } from '../store.ts'
import { Loaded, Panel, Table, type TableColumn } from './elements.tsx'

/**
 * The panel with a service's spec, a row for each field. Unlike the rest of the page, it needs a
 * quorum.
 */
export function SpecPanel({ id }: { id: string }): JSX.Element {
  const fields = useRepeated(
    5000,
    async (signal) => JSON.parse(await getText(`/services/${id}/spec`, signal)) as SpecField[],
  )
  return (
    <Panel title="Spec" aside="Defaults are left out, and values that may be passwords are hidden">
      <Loaded from={fields} what="the spec">
        {(rows) => (
          <Table
            label="Spec"
            class="spec"
            columns={columns}
            rows={rows}
            keyOf={({ field }) => field}
          />
        )}
      </Loaded>
    </Panel>
  )
}

const withNetworkName = (field: string): string =>
  field.replace(
    /(?<=^Networks\.)\w+/,
    (id) => networks.value.find(({ ID }) => ID === id)?.Name ?? id,
  )

const columns: TableColumn<SpecField>[] = [
  { title: 'Field', class: 'wrap', cell: ({ field }) => withNetworkName(field) },
  { title: 'Value', class: 'wrap', cell: ({ value }) => value ?? <i class="note">hidden</i> },
]
