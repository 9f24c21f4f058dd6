// The receivers of notifications, and the alerts that are firing.
import type { JSX } from 'preact'
import type { NotifyReport, ReceiverReport } from '#model/notify/report.ts'
import type { Tone } from '../logic/health.ts'
import { usePolled } from '../polling.ts'
import { Empty, Health, Loaded, Notice, Panel, RelativeTime, Table, WithCode } from './elements.tsx'
import type { TableColumn } from './elements.tsx'

const useNotifications = () => usePolled(5000, 'GET /mesh/notifications')

/**
 * A notice for each receiver of notifications that fails, because no notification can report that.
 */
export function ReceiverNotices(): JSX.Element {
  const failing = (useNotifications().data?.Receivers ?? []).filter(({ Failure }) => Failure)
  return (
    <>
      {failing.map(({ ID, Name, Failure }) => (
        <Notice key={ID} tone="bad" title={`Receiver ${Name} gets no notifications:`}>
          {Failure?.Error}. <a href="#/doctor">See all receivers.</a>
        </Notice>
      ))}
    </>
  )
}

/**
 * The panel of notifications: a table of the receivers, and a table of the alerts if there are any.
 */
export function NotifyPanel(): JSX.Element {
  return (
    <Panel title="Notifications">
      <Loaded from={useNotifications()} what="the notifications">
        {({ Receivers, Alerts }) =>
          Receivers.length === 0 ? (
            <Empty title="No receiver">
              <code>meshctl notify add URL</code> sends a message when something needs a person.
            </Empty>
          ) : (
            <>
              <Table label="Receivers" columns={receiverColumns} rows={Receivers} keyOf={keyOf} />
              {Alerts.length > 0 && (
                <Table label="Alerts" columns={alertColumns} rows={Alerts} keyOf={keyOf} />
              )}
            </>
          )
        }
      </Loaded>
    </Panel>
  )
}

const keyOf = ({ ID }: { readonly ID: string }): string => ID

const tones: Readonly<Record<ReceiverReport['Status'], Tone>> = {
  ok: 'good',
  untested: 'idle',
  inactive: 'warn',
  failing: 'bad',
  'given up': 'bad',
}

const receiverColumns: TableColumn<ReceiverReport>[] = [
  { title: 'Receiver', cell: ({ Name }) => <b>{Name}</b> },
  { title: 'Type', class: 'wide', cell: ({ Format }) => Format },
  { title: 'Address', class: 'wide', cell: ({ Address }) => Address },
  {
    title: 'Status',
    class: 'wrap',
    cell: ({ Status, Failure }) => (
      <Health of={{ tone: tones[Status], text: Status }} note={Failure?.Error} />
    ),
  },
  {
    title: 'Last sent',
    cell: ({ SentAtMs }) =>
      SentAtMs === undefined ? <span class="note">never</span> : <RelativeTime atMs={SentAtMs} />,
  },
  { title: 'Pending', class: 'number wide', cell: ({ Pending }) => Pending },
]

const alertColumns: TableColumn<NotifyReport['Alerts'][number]>[] = [
  {
    title: 'Alert',
    class: 'wrap',
    cell: ({ Severity, Title, Detail, Remedy }) => (
      <Health
        of={{ tone: Severity === 'error' ? 'bad' : 'warn', text: Title }}
        note={<WithCode text={`${Detail && `${Detail}. `}Try: ${Remedy}`} />}
      />
    ),
  },
  { title: 'Reported', cell: ({ SinceMs }) => <RelativeTime atMs={SinceMs} /> },
]
