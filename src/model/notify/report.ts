// The bodies of `/mesh/notifications`. They name each field, so no URL can get into them.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { alertStateOf, type AlertState, type AlertText } from './alert.ts'
import { deliveryOf, hasGivenUp, pendingEvents } from './delivery.ts'
import { receiversOf, type MessageFormat, type NotifyReceiver } from './receiver.ts'

/** The body of `POST /mesh/notifications/receivers`. */
export interface NewReceiver {
  readonly Url: string
  /** The receiver's name. The default is the format, with a number if that name is taken. */
  readonly Name?: string | undefined
  /** The format of its messages. The default follows from the URL. */
  readonly Format?: MessageFormat | undefined
  readonly CaPem?: string | undefined
}

/** The response of `POST /mesh/notifications/receivers`. No other response has the signing key. */
export interface AddedReceiver extends Pick<NotifyReceiver, 'Name' | 'Format' | 'Address'> {
  readonly SigningKey: string | undefined
  /** The receiver existed already, and only its CA has changed. */
  readonly HasExisted?: true
  readonly Warnings: readonly string[]
}

/** A receiver as every role may see it. */
export interface ReceiverReport extends Pick<NotifyReceiver, 'ID' | 'Name' | 'Format' | 'Address'> {
  /**
   * How delivery to the receiver is going.
   *
   * - `untested`: nothing was sent to it yet.
   * - `failing`: its last message failed. `given up`: it is not retried until the next event.
   * - `inactive`: it was restored from another cluster's snapshot, and gets nothing.
   */
  readonly Status: 'untested' | 'ok' | 'failing' | 'given up' | 'inactive'
  /** The number of events that it has yet to accept. */
  readonly Pending: number
  readonly SentAtMs: number | undefined
  readonly Failure: { readonly SinceMs: number; readonly Error: string } | undefined
}

/** An alert that is firing. */
export interface AlertReport extends AlertText {
  /** The id of the event that reported it. */
  readonly ID: string
  readonly SinceMs: number
}

/** The response of `GET /mesh/notifications`. */
export interface NotifyReport {
  readonly Receivers: readonly ReceiverReport[]
  /** The alerts that are firing, newest first. */
  readonly Alerts: readonly AlertReport[]
}

/** Reports all receivers of the catalog, in order of creation. */
export function reportReceivers(catalog: CatalogReader, clusterId: string): ReceiverReport[] {
  const state = alertStateOf(catalog)
  return receiversOf(catalog).map(({ ID, Name, Format, Address, ClusterID }) => {
    const { SentAtMs, Failure } = deliveryOf(state, ID)
    const isActive = ClusterID === clusterId
    return {
      ID,
      Name,
      Format,
      Address,
      Status: isActive ? statusOf(state, ID) : 'inactive',
      Pending: isActive ? pendingEvents(state, ID).length : 0,
      SentAtMs,
      Failure: Failure && { SinceMs: Failure.SinceMs, Error: Failure.Error },
    }
  })
}

function statusOf(state: AlertState, receiver: string): ReceiverReport['Status'] {
  const { SentAtMs, Failure } = deliveryOf(state, receiver)
  if (Failure !== undefined) return hasGivenUp(state, receiver) ? 'given up' : 'failing'
  return SentAtMs === undefined ? 'untested' : 'ok'
}

/** Reports the alerts that are firing, newest first. */
export const reportAlerts = (catalog: CatalogReader): AlertReport[] =>
  alertStateOf(catalog)
    .Alerts.filter(({ Resolved }) => Resolved === undefined)
    .sort((a, b) => b.Fired.Seq - a.Fired.Seq)
    .map(({ Kind, Subject, Severity, Title, Detail, Remedy, Fired }) => {
      return { ID: Fired.ID, SinceMs: Fired.AtMs, Kind, Subject, Severity, Title, Detail, Remedy }
    })
