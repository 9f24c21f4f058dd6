// The `alerts` kind: the one object that holds all alerts and deliveries.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, newObject, putChange } from '../catalog-object.ts'

/** What an alert is about. Receivers rely on these names. */
export const alertKinds = [
  'node-down',
  'disk',
  'overload',
  'no-quorum',
  'controller',
  'update-failed',
  'canary-held',
  'service-failing',
  'service-unplaced',
  'oom-killed',
  'port-closed',
  'requests-failing',
  'job-failed',
  'job-overdue',
  'backup-failed',
  'volume-stuck',
  'volume-lost',
  'container-lost',
  'address-moved',
  'address-failing',
  'certificate',
  'host',
  'reference',
  'edge',
  'receiver-failing',
] as const

/** One of `alertKinds`. */
export type AlertKind = (typeof alertKinds)[number]

/** What a person reads of an alert. It leaves the cluster, so it quotes no output of a program. */
export interface AlertText {
  readonly Kind: AlertKind
  /** The name of the node, service, volume or certificate. */
  readonly Subject: string
  readonly Severity: 'error' | 'warning'
  /** The alert's headline, such as `Node n2 is down`. */
  readonly Title: string
  /** What there is to say beyond the title. May be empty. */
  readonly Detail: string
  readonly Remedy: string
}

/** The event in which an alert fired or was resolved. */
export interface AlertChange {
  readonly ID: string
  readonly Seq: number
  readonly AtMs: number
}

/** A problem that is or was reported. */
export interface Alert extends AlertText {
  /** Identifies the alert, by its kind and the id of its subject. */
  readonly Key: string
  /** Distinguishes problems that follow each other without a pause, such as two rollbacks. */
  readonly Occurrence?: string
  readonly Fired: AlertChange
  readonly Resolved?: AlertChange
  /** How often in a row it has returned soon after it was resolved. */
  readonly Flaps: number
}

/** The attempts that have failed since a receiver last accepted a message. */
export interface DeliveryFailure {
  readonly Count: number
  readonly SinceMs: number
  /** The time of the last attempt. */
  readonly AtMs: number
  /** Why the last attempt failed. The text has no part of the URL or of the response's body. */
  readonly Error: string
  /**
   * The sequence number of the newest event at the last attempt, and the number of attempts since
   * that event.
   */
  readonly Seq: number
  readonly Attempts: number
}

/** How far the events have been delivered to one receiver. */
export interface ReceiverDelivery {
  /**
   * The sequence number of the newest event when the receiver was added. It gets nothing of the
   * alerts that were over by then.
   */
  readonly AddedSeq: number
  /** The sequence number of the newest event that the receiver has accepted, or 0. */
  readonly Seq: number
  /** When it last accepted a message. */
  readonly SentAtMs?: number
  readonly Failure?: DeliveryFailure
}

/**
 * The cluster's alerts and the progress of their delivery: all that must survive a change of the
 * leader.
 */
export interface AlertState {
  /** The number of the newest event. */
  readonly Seq: number
  readonly Alerts: readonly Alert[]
  /** The progress of delivery, by the id of the receiver. */
  readonly Deliveries: Readonly<Record<string, ReceiverDelivery>>
}

const alertsKind = 'alerts'
const alertsId = 'cluster'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [alertsKind]: AlertState
  }
}

/** The empty alert state of a cluster that has no receiver. */
export const noAlerts: AlertState = { Seq: 0, Alerts: [], Deliveries: {} }

/** Returns the state of the cluster's alerts. */
export const alertStateOf = (catalog: CatalogReader): AlertState =>
  getBody(catalog, alertsKind, alertsId) ?? noAlerts

/**
 * Returns a builder of the change that replaces the state. That change is refused unless the state is
 * still the one that `catalog` has now.
 */
export function alertStateWriter(catalog: CatalogReader): (state: AlertState) => Change {
  const ifVersion = catalog.get(alertsKind, alertsId)?.version
  return (state) => putChange(newObject(alertsKind, alertsId, state), ifVersion)
}
