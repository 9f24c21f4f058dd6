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
  /** The newest event in the message. Null for a sample. */
  readonly seq: number | null
  /** Null if the receiver accepted it. */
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
/** These take about a day. After them, only a new event or a sample starts another attempt. */
export const maxAttempts = 150

/** Whether `waitMs` have passed since a wall-clock time. One in the future is not waited for. */
export const hasPassed = (waitMs: number, sinceMs: number, nowMs: number): boolean =>
  nowMs >= sinceMs + waitMs || isInFuture(sinceMs, nowMs)

/** Returns the progress of a receiver. A new one starts with the alerts that are firing. */
export const deliveryOf = (state: AlertState, receiver: string): ReceiverDelivery =>
  state.Deliveries[receiver] ?? { AddedSeq: state.Seq, Seq: 0 }

/** Gives each of these receivers a delivery, and drops all others. Without any, nothing is kept. */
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

/** Records the result of a message. One whose events another leader has delivered is ignored. */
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
