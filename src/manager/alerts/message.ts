// A message and its events, and their plain text. `formats.ts` renders them for a receiver.
import { countOf } from '#model/formats/words.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { AlertKind } from '#model/notify/alert.ts'
import type { AlertEvent } from '#model/notify/delivery.ts'

/** An event as a receiver gets it. The field names are an interface. */
export interface NotifyEvent {
  readonly id: string
  /** Identifies the alert. It is the same in the events that fire and resolve the alert. */
  readonly key: string
  readonly kind: AlertKind | 'test'
  readonly status: AlertEvent['status']
  readonly severity: 'error' | 'warning' | 'info'
  readonly subject: string
  readonly title: string
  readonly detail: string
  readonly remedy: string
  /** When this event happened, and when its alert fired (RFC 3339). */
  readonly time: string
  readonly since: string
}

/** One message. It is also the body of the format `json`. */
export interface NotifyMessage {
  /** The id of the cluster. */
  readonly cluster: string
  /** The name of the manager that sends it. */
  readonly sender: string
  /** The events that the message reports: at least one, oldest first. */
  readonly events: readonly NotifyEvent[]
}

/** Converts a stored alert event to the form that a receiver gets. */
export function toNotifyEvent({ ID, AtMs, status, alert }: AlertEvent): NotifyEvent {
  const isFiring = status === 'firing'
  return {
    id: ID,
    key: alert.Key,
    kind: alert.Kind,
    status,
    severity: isFiring ? alert.Severity : 'info',
    subject: alert.Subject,
    title: isFiring ? alert.Title : `Resolved: ${alert.Title}`,
    detail: isFiring ? alert.Detail : '',
    remedy: isFiring ? alert.Remedy : '',
    time: formatRfc3339(AtMs),
    since: formatRfc3339(alert.Fired.AtMs),
  }
}

/** Returns the event of `meshctl notify test`. */
export function sampleEvent(id: string, receiver: string, nowMs: number): NotifyEvent {
  const time = formatRfc3339(nowMs)
  return {
    id,
    key: `test/${id}`,
    kind: 'test',
    status: 'firing',
    severity: 'info',
    subject: receiver,
    title: 'Test message from meshd',
    detail: `receiver ${receiver} works; nothing needs to be done`,
    remedy: '',
    time,
    since: time,
  }
}

/** The title of the only event, or the numbers of problems and of resolved ones. */
export function headlineOf(events: readonly NotifyEvent[]): string {
  const [first] = events
  if (events.length === 1 && first !== undefined) return first.title
  const problems = events.filter(({ status }) => status === 'firing').length
  const resolved = events.length - problems
  const parts = [
    problems > 0 && countOf(problems, 'problem'),
    resolved > 0 && `${resolved} resolved`,
  ]
  return parts.filter(Boolean).join(', ')
}

/** The length of a text in UTF-8. */
export const byteLength = (text: string): number => new TextEncoder().encode(text).length

/**
 * Renders a message as plain text. It gives every event in full if that fits `maxTextBytes`, and
 * otherwise as many titles as fit, plus a summary of up to 200 bytes.
 */
export function plainTextOf(
  { sender, events }: NotifyMessage,
  maxTextBytes: number,
  escape = (text: string): string => text,
): string {
  const titleOf = ({ title, id }: NotifyEvent): string => escape(`${title} [${id}]`)
  const inFull = events.map((event) => {
    const lines = [event.detail, event.remedy && `Try: ${event.remedy}`].filter(Boolean)
    return [titleOf(event), ...lines.map(escape)].join('\n')
  })
  const footer = escape(`Sent by meshd on ${sender}`)
  const text = [...inFull, footer].join('\n\n')
  if (byteLength(text) <= maxTextBytes) return text

  let bytes = byteLength(footer)
  const titles = events.map(titleOf).filter((it) => (bytes += byteLength(it) + 1) <= maxTextBytes)
  const omitted = events.length - titles.length
  const more = omitted > 0 ? [`and ${omitted} more (${headlineOf(events)} in all)`] : []
  const hint = '`meshctl notify ls --alerts` has the details.'
  return `${[...titles, ...more].join('\n')}\n\n${hint}\n${footer}`
}
