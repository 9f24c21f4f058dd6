// The rows of `meshctl cluster settings` that are not a default.
import type { JSX } from 'preact'
import type { ApiSetting } from '#model/responses/settings.ts'
import { usePolled } from '../polling.ts'
import { Loaded, Notice, Panel, Table, type TableColumn } from './elements.tsx'

/** Interval between reads of the settings. It is long, because each request asks every node. */
const pollMs = 60_000

/** The panel with the cluster's settings that are not a default. It needs the role `admin`. */
export function SettingsPanel(): JSX.Element {
  const polled = usePolled(pollMs, 'GET /mesh/settings')
  return (
    <Panel title="Settings" aside="Defaults are not shown">
      <Loaded from={polled} what="the settings">
        {({ Settings, Missing }) => (
          <>
            {Missing.length > 0 && (
              <Notice tone="warn" title="The settings of some nodes are not known.">
                <code>meshctl cluster settings</code> says why.
              </Notice>
            )}
            <Table
              label="Settings"
              columns={columns}
              rows={Settings.filter(({ Source }) => Source !== 'default')}
              keyOf={({ Scope, Name, Value }) => `${Scope} ${Name} ${Value}`}
            />
          </>
        )}
      </Loaded>
    </Panel>
  )
}

const columns: TableColumn<ApiSetting>[] = [
  { title: 'Scope', cell: ({ Scope }) => Scope },
  { title: 'Setting', cell: ({ Name }) => <b>{Name}</b> },
  { title: 'Value', class: 'wrap prose', cell: ({ Value }) => Value },
  { title: 'Changed with', class: 'wrap wide', cell: ({ Place }) => Place },
]
