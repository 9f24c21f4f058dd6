// Which events a receiver gets next, and when: grouping, the pause between messages, and retries.
import { backoffMs } from '#mesh/base/backoff.ts'
import { isInFuture } from '#mesh/base/clock.ts'
import { noAlerts } from './alert.ts'
import type { Alert, AlertChange, AlertState, ReceiverDelivery } from './alert.ts'

/** One event, with the alert that it belongs to. */
export interface AlertEvent extends AlertChange {
  readonly status: 'firing' | 'resolved'
  readonly alert: Alert
}

/** The result of one message. */
export interface DeliveryOutcome {
  /** The id of the receiver. */
  readonly receiver: string
  /** The sequence number of the newest event in the message. Null for a test message. */
  readonly seq: number | null
  /** Why the delivery failed, or null if the receiver accepted the message. */
  readonly error: string | null
  readonly atMs: number
}

/** An event waits this long for others, like Alertmanager's `group_wait`. */
const groupWaitMs = 10_000
/** The pause after a message, like Alertmanager's `group_interval`. */
const groupIntervalMs = 30_000
const maxEventsPerMessage = 100
const initialRetryMs = 10_000
const maxRetryMs = 600_000
/**
 * The most attempts to deliver the same events, which take about a day. After them, only a new
 * event or a test message starts another attempt.
 */
export const maxAttempts = 150

/** Whether `waitMs` have passed since a wall-clock time. A time in the future counts as passed. */
export const hasPassed = (waitMs: number, sinceMs: number, nowMs: number): boolean =>
  nowMs >= sinceMs + waitMs || isInFuture(sinceMs, nowMs)

/**
 * Returns how far the events have been delivered to a receiver. A new receiver starts with the
 * alerts that are firing.
 */
export const deliveryOf = (state: AlertState, receiver: string): ReceiverDelivery =>
  state.Deliveries[receiver] ?? { AddedSeq: state.Seq, Seq: 0 }

/**
 * Returns the state with a delivery entry for exactly these receivers. Without any receiver, the
 * alerts are dropped too.
 */
export function withReceivers(state: AlertState, receivers: readonly string[]): AlertState {
  if (receivers.length === 0) return noAlerts
  const Deliveries = Object.fromEntries(receivers.map((id) => [id, deliveryOf(state, id)]))
  return { ...state, Deliveries }
}

/** Lists the events that a receiver has not accepted, oldest first. */
export function pendingEvents(state: AlertState, receiver: string): AlertEvent[] {
  const { AddedSeq, Seq } = deliveryOf(state, receiver)
  return state.Alerts.flatMap((alert): AlertEvent[] => {
    const firing = { ...alert.Fired, status: 'firing', alert } as const
    if (alert.Resolved === undefined) return [firing]
    if (alert.Resolved.Seq <= AddedSeq) return []
    // These are events, and have no end that is worth a message.
    if (alert.Kind === 'address-moved' || alert.Kind === 'container-lost') return [firing]
    return [firing, { ...alert.Resolved, status: 'resolved', alert }]
  })
    .filter((event) => event.Seq > Seq)
    .sort((a, b) => a.Seq - b.Seq)
}

/** Whether the attempts for all current events are used up. */
export function hasGivenUp(state: AlertState, receiver: string): boolean {
  const { Failure } = deliveryOf(state, receiver)
  return Failure?.Seq === state.Seq && Failure.Attempts >= maxAttempts
}

/** Returns the events of the message that is to be sent now, or none. */
export function dueEvents(state: AlertState, receiver: string, nowMs: number): AlertEvent[] {
  const { SentAtMs = 0, Failure } = deliveryOf(state, receiver)
  const pending = pendingEvents(state, receiver)
  const retryMs = backoffMs((Failure?.Count ?? 0) - 1, initialRetryMs, maxRetryMs)
  const isDue =
    pending.some(({ AtMs }) => hasPassed(groupWaitMs, AtMs, nowMs)) &&
    hasPassed(groupIntervalMs, SentAtMs, nowMs) &&
    hasPassed(retryMs, Failure?.AtMs ?? 0, nowMs) &&
    !hasGivenUp(state, receiver)
  return isDue ? pending.slice(0, maxEventsPerMessage) : []
}

/**
 * Records the result of a message. It is ignored if another leader has already delivered the
 * message's events.
 */
export function withOutcome(state: AlertState, outcome: DeliveryOutcome): AlertState {
  const { receiver, seq, error, atMs } = outcome
  const { Failure: before, ...progress } = deliveryOf(state, receiver)
  if (seq !== null && seq <= progress.Seq) return state
  const delivery: ReceiverDelivery =
    error === null
      ? { ...progress, Seq: seq ?? progress.Seq, SentAtMs: atMs }
      : {
          ...progress,
          Failure: {
            Count: (before?.Count ?? 0) + 1,
            SinceMs: Math.min(before?.SinceMs ?? atMs, atMs),
            AtMs: atMs,
            Error: error,
            Seq: state.Seq,
            Attempts: (before?.Seq === state.Seq ? before.Attempts : 0) + 1,
          },
        }
  return { ...state, Deliveries: { ...state.Deliveries, [receiver]: delivery } }
}
