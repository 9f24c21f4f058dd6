// Who can reach a service, who has called it, and whom it has called.
import type { JSX } from 'preact'
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ApiWay } from '#model/responses/access.ts'
import type { ApiServiceCall, CallReport } from '#model/responses/calls.ts'
import type { HealthLabel } from '../logic/health.ts'
import { mapHref } from '../logic/location.ts'
import { usePolled, type Polled } from '../polling.ts'
import {
  Empty,
  Guards,
  Health,
  Loaded,
  Notice,
  Panel,
  RelativeTime,
  Table,
  WithCode,
  type TableColumn,
} from './elements.tsx'
import { ServiceLink } from './service-table.tsx'

const maxNotices = 5

const Warnings = ({ title, texts }: { title: string; texts: readonly string[] }): JSX.Element => (
  <>
    {texts.slice(0, maxNotices).map((text) => (
      <Notice tone="warn" title={title}>
        <WithCode text={text} />
      </Notice>
    ))}
  </>
)

const wayColumns: TableColumn<ApiWay>[] = [
  {
    title: 'Address',
    class: 'wrap',
    cell: ({ Address, Except }) => (
      <>
        <b>{Address}</b>
        {Except.length > 0 && <div class="note">except {Except.join(', ')}</div>}
      </>
    ),
  },
  {
    title: 'Through',
    class: 'wrap wide',
    cell: ({ Kind, Name }) => `${Kind.replace('-', ' ')} ${Name}`,
  },
  { title: 'Target port', class: 'wide', cell: ({ Port }) => Port },
  {
    title: 'Who',
    class: 'wrap',
    cell: (way) => (
      <>
        {way.Clients} <Guards texts={way.Guards} />
      </>
    ),
  },
]

/** The ways to a service, as `meshctl access` lists them. */
export function AccessPanel({ service }: { service: ServiceSummary }): JSX.Element {
  const access = usePolled(10_000, 'GET /mesh/access', { query: { name: service.Name } })
  return (
    <Panel title="Who can reach it" aside={<a href={mapHref(service.Name)}>Show on the map</a>}>
      <Loaded from={access} what="the ways to this service">
        {(report) => {
          // A stack may have the same name.
          const rows = report.Ways.filter(({ Target }) => Target === service.Name)
          if (rows.length === 0) {
            return (
              <Empty title="Nobody">
                It has no route, no published port and no overlay network.
              </Empty>
            )
          }
          return (
            <>
              <Warnings title="A guard can be bypassed:" texts={report.Warnings} />
              <Table
                label="Who can reach it"
                class="ways"
                columns={wayColumns}
                rows={rows}
                keyOf={JSON.stringify}
                pageSize={10}
              />
            </>
          )
        }}
      </Loaded>
    </Panel>
  )
}

const isStillRefused = ({ WasRefused, IsAllowed }: ApiServiceCall): boolean =>
  WasRefused && !IsAllowed

function healthOfCall({ WasRefused, IsAllowed }: ApiServiceCall): HealthLabel {
  if (WasRefused) {
    return IsAllowed
      ? { tone: 'idle', text: 'refused, now allowed' }
      : { tone: 'bad', text: 'refused' }
  }
  return IsAllowed
    ? { tone: 'good', text: 'allowed' }
    : { tone: 'warn', text: 'allowed, now refused' }
}

/** Says which calls from or to a service are refused, and how to allow them. */
export function RefusedCalls({
  calls = [],
}: {
  calls: readonly ApiServiceCall[] | undefined
}): JSX.Element | null {
  const refused = calls.filter(isStillRefused)
  if (refused.length === 0) return null
  return (
    <Notice tone="bad" title="Calls are refused.">
      The called service is restricted, or the network is isolated.
      <ul>
        {refused.slice(0, maxNotices).map(({ From, To, Port, Protocol, Network, LastAt }) => (
          <li>
            {From} may not call {To} on port {Port}/{Protocol} of network {Network}. It last tried{' '}
            <RelativeTime atMs={Date.parse(LastAt)} />.
          </li>
        ))}
      </ul>
      <p class="remedy">
        If you expect such a call, name the caller in the label <code>mesh.callers</code> of the
        called service.
      </p>
    </Notice>
  )
}

const callColumns = (side: 'From' | 'To'): TableColumn<ApiServiceCall>[] => [
  {
    title: 'Service',
    class: 'wrap',
    cell: (call) => {
      const id = call[`${side}ServiceID`]
      return id === null ? call[side] : <ServiceLink id={id} name={call[side]} />
    },
  },
  {
    title: 'Port',
    cell: ({ Port, Protocol, Network }) => (
      <span title={`Network ${Network}`}>
        {Port}/{Protocol}
      </span>
    ),
  },
  { title: 'State', cell: (call) => <Health of={healthOfCall(call)} /> },
  {
    title: 'Last call',
    class: 'number wide',
    cell: ({ LastAt }) => <RelativeTime atMs={Date.parse(LastAt)} />,
  },
]

const keyOfCall = ({ From, To, Network, Port, Protocol, WasRefused }: ApiServiceCall): string =>
  [From, To, Network, Port, Protocol, WasRefused].join()

/** The calls to and from a service that the nodes have seen on overlay networks. */
export function CallPanels({ id, calls }: { id: string; calls: Polled<CallReport> }): JSX.Element {
  return (
    <Loaded from={calls} what="the calls">
      {({ Calls, Warnings: gaps }) => (
        <div class="columns even">
          <CallPanel
            title="Who calls it"
            side="From"
            calls={Calls.filter(({ ToServiceID }) => ToServiceID === id)}
            gaps={gaps}
          />
          <CallPanel
            title="Whom it calls"
            side="To"
            calls={Calls.filter(({ FromServiceID }) => FromServiceID === id)}
            gaps={gaps}
          />
        </div>
      )}
    </Loaded>
  )
}

function CallPanel(props: {
  title: string
  side: 'From' | 'To'
  calls: readonly ApiServiceCall[]
  gaps: readonly string[]
}): JSX.Element {
  const { title, side, gaps } = props
  const rows = props.calls.toSorted((a, b) => Number(isStillRefused(b)) - Number(isStillRefused(a)))
  return (
    <Panel title={title}>
      {rows.length === 0 && (
        <Empty title="No calls seen">Calls on overlay networks appear here.</Empty>
      )}
      {rows.length > 0 && (
        <Table
          label={title}
          columns={callColumns(side)}
          rows={rows}
          keyOf={keyOfCall}
          pageSize={10}
        />
      )}
      {gaps.length > 0 && (
        <p class="note">
          <WithCode text={gaps.slice(0, maxNotices).join('; ')} />
        </p>
      )}
    </Panel>
  )
}
