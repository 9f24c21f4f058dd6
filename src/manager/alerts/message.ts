// The three formats of a message. docs/notifications.md describes them to the authors of receivers.
import { countOf } from '#model/diagnosis/report.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { AlertKind } from '#model/notify/alert.ts'
import type { AlertEvent } from '#model/notify/delivery.ts'
import type { MessageFormat } from '#model/notify/receiver.ts'

/** An event as a receiver gets it. The field names are an interface. */
export interface NotifyEvent {
  readonly id: string
  /** The same in the events that fire and resolve an alert. */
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
  /** At least one, oldest first. */
  readonly events: readonly NotifyEvent[]
}

/** The format's part of a POST request. */
export interface RenderedMessage {
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
}

/** Discord takes 2,000 characters, and ntfy 4,096 bytes. A summary is added to this. */
const maxTextBytes = 1700

/** Converts a stored event. */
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

const jsonType = { 'content-type': 'application/json' }

/** Renders a message. The signature of the format `json` is added when it is sent. */
export function renderMessage(format: MessageFormat, message: NotifyMessage): RenderedMessage {
  switch (format) {
    case 'json':
      return { headers: jsonType, body: JSON.stringify(message) }
    case 'slack':
      return { headers: jsonType, body: JSON.stringify({ text: textOf(message, escapeChat) }) }
    case 'ntfy':
      return { headers: ntfyHeaders(message), body: textOf(message, (text) => text) }
  }
}

/** Slack's three escapes. A zero-width space keeps `@channel` from being a mention elsewhere. */
const escapeChat = (text: string): string =>
  text
    .replaceAll('&', '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    .replaceAll('@', '@\u200b')

/** See https://docs.ntfy.sh/publish/. A tag that names an emoji is shown as that emoji. */
function ntfyHeaders({ events }: NotifyMessage): Record<string, string> {
  const has = (severity: string): boolean => events.some((it) => it.severity === severity)
  const [priority, tags] = has('error')
    ? ['high', 'rotating_light']
    : ['default', has('warning') ? 'warning' : 'white_check_mark']
  const title = headlineOf(events).replace(/[^ -~]/g, '?')
  return { 'content-type': 'text/plain; charset=utf-8', title, priority, tags }
}

function headlineOf(events: readonly NotifyEvent[]): string {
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

/** Gives every event in full if that fits, and otherwise as many titles as fit. */
function textOf({ sender, events }: NotifyMessage, escape: (text: string) => string): string {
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
