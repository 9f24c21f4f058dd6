// Turns the conditions of each moment into alerts that fire and are resolved. An undecided condition, such as
// the disk of a node that is down, neither fires nor resolves its alert. The number of alerts and their texts
// are bounded, so that all fit one Raft entry.
import { backoffMs } from '#mesh/base/backoff.ts'
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Alert, AlertChange, AlertState, AlertText } from '#model/notify/alert.ts'
import { hasPassed } from '#model/notify/delivery.ts'
import { defaultHoldMs, isCondition, type Condition, type Verdict } from '../health/condition.ts'
import { byteLength } from './message.ts'

/** How long a condition has been seen. A new leader starts from zero, which only delays an event. */
export interface ConditionTimer {
  /**
   * How long the condition was present. Its recent periods are added up, so that a condition with
   * short pauses is reported too.
   */
  readonly presentMs: number
  /** The time since the condition was last present or undecided. */
  readonly absentMs: number
}

/** The timer of each condition, by the condition's key. */
export type ConditionTimers = ReadonlyMap<string, ConditionTimer>

/** The input of one step of the tracker. */
export interface TrackerInput {
  readonly conditions: readonly Verdict[]
  /** The monotonic time since the previous step. */
  readonly elapsedMs: number
  readonly nowMs: number
  readonly random: Random
}

const hourMs = 3_600_000
/** A condition that has not fired is forgotten after a pause of this length. */
const forgetAfterMs = 120_000
/** An alert is resolved after this long without its condition, four times as long for each flap. */
const initialClearMs = 30_000
const maxClearMs = 2 * hourMs
/** An alert that returns within this time is flapping. */
const flapWindowMs = 6 * hourMs
/** How long a resolved alert is kept, so that a receiver that is failing can still get it. */
const retentionMs = 48 * hourMs
/**
 * Most alerts that are stored. With the bounds of their texts, they take under 512 KiB. Further
 * alerts wait for a place.
 */
export const maxAlerts = 256
const maxTitleBytes = 200
const maxTextBytes = 400
const eventIdLength = 12

const keyOf = ({ kind, id }: Verdict): string => `${kind}/${id}`

const isFiring = (alert: Alert | undefined): boolean =>
  alert !== undefined && alert.Resolved === undefined

/** Adds the elapsed time to the timers of all conditions, and of the alerts that are firing. */
export function advanceTimers(
  timers: ConditionTimers,
  state: AlertState,
  { conditions, elapsedMs }: TrackerInput,
): ConditionTimers {
  const firing = new Set(state.Alerts.filter(isFiring).map(({ Key }) => Key))
  const next = new Map<string, ConditionTimer>()
  for (const key of new Set([...timers.keys(), ...firing])) {
    const { presentMs = 0, absentMs = 0 } = timers.get(key) ?? {}
    if (firing.has(key)) next.set(key, { presentMs: 0, absentMs: absentMs + elapsedMs })
    else if (absentMs < forgetAfterMs) next.set(key, { presentMs, absentMs: absentMs + elapsedMs })
  }

  for (const [key, verdict] of new Map(conditions.map((it) => [keyOf(it), it]))) {
    const before = next.get(key)
    if (!isCondition(verdict) && before === undefined) continue
    const addedMs = !isCondition(verdict) || before === undefined || firing.has(key) ? 0 : elapsedMs
    next.set(key, { presentMs: (before?.presentMs ?? 0) + addedMs, absentMs: 0 })
  }
  return next
}

/** Fires and resolves the alerts that are due. Each such change gets the next sequence number. */
export function trackAlerts(
  state: AlertState,
  timers: ConditionTimers,
  { conditions, nowMs, random }: TrackerInput,
): AlertState {
  let { Seq } = state
  const newChange = (): AlertChange => {
    return { ID: generateId(random).slice(0, eventIdLength), Seq: ++Seq, AtMs: nowMs }
  }

  // Resolve the alerts whose condition is over, and drop those that were resolved long ago.
  const alerts = new Map<string, Alert>()
  for (const alert of state.Alerts) {
    const { Key, Resolved, Flaps } = alert
    const clearMs = backoffMs(2 * Flaps, initialClearMs, maxClearMs)
    const isOver = Resolved === undefined && (timers.get(Key)?.absentMs ?? 0) >= clearMs
    if (isOver) alerts.set(Key, { ...alert, Resolved: newChange() })
    else if (Math.abs(nowMs - (Resolved?.AtMs ?? nowMs)) < retentionMs) alerts.set(Key, alert)
  }

  for (const condition of conditions.filter(isCondition)) {
    const key = keyOf(condition)
    const before = alerts.get(key)
    if (!shouldFire(before, condition, timers.get(key))) continue
    if (before === undefined && alerts.size >= maxAlerts && !evictResolved(alerts)) continue
    const Flaps = flapsOf(before, nowMs)
    alerts.set(key, { ...alertTextOf(condition), Key: key, Fired: newChange(), Flaps })
  }

  return { ...state, Seq, Alerts: [...alerts.values()] }
}

/**
 * Whether a condition fires its alert now, which it first does after its hold time. A firing alert
 * fires again only for a new occurrence, or when it becomes an error.
 */
function shouldFire(
  alert: Alert | undefined,
  { holdMs = defaultHoldMs, severity, occurrence }: Condition,
  timer: ConditionTimer | undefined,
): boolean {
  if (alert === undefined || !isFiring(alert)) return (timer?.presentMs ?? 0) >= holdMs
  return occurrence !== alert.Occurrence || (severity === 'error' && alert.Severity === 'warning')
}

function flapsOf(before: Alert | undefined, nowMs: number): number {
  if (before?.Resolved === undefined) return before?.Flaps ?? 0
  return hasPassed(flapWindowMs, before.Resolved.AtMs, nowMs) ? 0 : before.Flaps + 1
}

/** Drops the alert that was resolved first. Returns false if all are firing. */
function evictResolved(alerts: Map<string, Alert>): boolean {
  const [oldest] = [...alerts.values()]
    .flatMap(({ Key, Resolved }) => (Resolved === undefined ? [] : { Key, seq: Resolved.Seq }))
    .sort((a, b) => a.seq - b.seq)
  return oldest !== undefined && alerts.delete(oldest.Key)
}

/** Returns one line of at most `maxBytes` in UTF-8. */
function cut(text: string, maxBytes: number): string {
  const line = text.replace(/\p{Cc}+/gu, ' ')
  if (byteLength(line) <= maxBytes) return line
  let bytes = '...'.length
  const retained = Array.from(line.slice(0, maxBytes)).filter(
    (it) => (bytes += byteLength(it)) <= maxBytes,
  )
  return `${retained.join('')}...`
}

/** Renders a condition as it is stored and sent. Its texts are cut, because parts come from workers. */
export function alertTextOf(condition: Condition): AlertText & Pick<Alert, 'Occurrence'> {
  const { kind, subject, severity, what, why = '', detail = why, hint, occurrence } = condition
  return {
    Kind: kind,
    Subject: cut(subject, maxTitleBytes),
    Severity: severity,
    Title: cut(what.charAt(0).toUpperCase() + what.slice(1), maxTitleBytes),
    Detail: cut(detail, maxTextBytes),
    Remedy: cut(hint, maxTextBytes),
    ...(occurrence !== undefined && { Occurrence: occurrence }),
  }
}
