// The small components from which the pages are built.
import type { ComponentChildren, JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { EventEntry } from '../logic/activity.ts'
import { formatClock, formatDue, formatNumber, formatRelative } from '../logic/format.ts'
import type { HealthLabel, Tone } from '../logic/health.ts'
import type { EndpointLink } from '../logic/links.ts'
import { sparklinePoints } from '../logic/traffic.ts'
import type { Polled } from '../polling.ts'

interface Parent {
  readonly children?: ComponentChildren
}

/** A coloured dot with a text. */
export const Status = ({ tone, children }: Parent & { tone: Tone }): JSX.Element => (
  <span class={`status ${tone}`}>{children}</span>
)

/** The state of an object, with an optional note below it. */
export const Health = ({ of, note }: { of: HealthLabel; note?: ComponentChildren }) => (
  <>
    <Status tone={of.tone}>{of.text}</Status>
    {note && <div class="note">{note}</div>}
  </>
)

/** A message that stands out. With `isAlert`, a screen reader announces it. */
export function Notice(props: Parent & { tone: Tone; title: string; isAlert?: boolean }) {
  return (
    <div class={`notice ${props.tone}`} role={props.isAlert ? 'alert' : undefined}>
      <strong>{props.title}</strong> {props.children}
    </div>
  )
}

/** Renders a message of the API, with the commands in backticks set as code. */
export const WithCode = ({ text }: { text: string }): JSX.Element => (
  <>{text.split(/`([^`]+)`/).map((part, at) => (at % 2 === 1 ? <code>{part}</code> : part))}</>
)

/** A name or a path that a phone breaks between its parts, if it must. */
export const Breakable = ({ text }: { text: string }): JSX.Element => (
  <>
    {text
      .split(/(?<=.[/_.])/)
      .map((part, at) => (at === 0 ? part : [<wbr class="narrow" />, part]))}
  </>
)

/** The name of a table's row: bold, and `Breakable`. */
export const RowName = ({ text }: { text: string }): JSX.Element => (
  <b>
    <Breakable text={text} />
  </b>
)

/** A text on one line. If it is too long, its last characters stay, and those before them give way. */
export const Elided = ({ text, tailLength }: { text: string; tailLength: number }): JSX.Element => (
  <span class="elided">
    <span>{text.slice(0, -tailLength)}</span>
    <span>{text.slice(-tailLength)}</span>
  </span>
)

/** Takes the place of content that does not exist, and says how to get some. */
export function Empty(props: Parent & { title: string; level?: 'h1' }): JSX.Element {
  const Title = props.level ?? 'strong'
  return (
    <div class="empty">
      <Title>{props.title}</Title>
      <p>{props.children}</p>
    </div>
  )
}

/** Takes the place of content that has not arrived. */
export const Loading = ({ what }: { what: string }): JSX.Element => (
  <div class="empty loading" role="status">
    Loading {what}…
  </div>
)

/** Renders polled data. After a failed request, the earlier data stays below the error. */
export function Loaded<T>(props: {
  from: Polled<T>
  what: string
  children: (data: T) => ComponentChildren
}): JSX.Element {
  const { data, error } = props.from
  return (
    <>
      {error !== undefined && (
        <Notice tone="warn" title={`Cannot load ${props.what}.`}>
          <WithCode text={error} />
        </Notice>
      )}
      {data !== undefined ? props.children(data) : !error && <Loading what={props.what} />}
    </>
  )
}

/** The title of a page, with a line below it and controls beside it. */
export function PageHeader(props: Parent & { title: ComponentChildren; note: ComponentChildren }) {
  return (
    <div class="page-header">
      <div>
        <h1>{props.title}</h1>
        <div class="note">{props.note}</div>
      </div>
      {props.children}
    </div>
  )
}

/** A titled part of a page. */
export function Panel(
  props: Parent & { title: ComponentChildren; aside?: ComponentChildren },
): JSX.Element {
  return (
    <section class="card panel">
      <div class="panel-header">
        <h2>{props.title}</h2>
        <div class="aside">{props.aside}</div>
      </div>
      {props.children}
    </section>
  )
}

/** A large number with its name. */
export function Figure(
  props: Parent & { label: string; value: ComponentChildren; note?: ComponentChildren },
) {
  return (
    <div class="figure">
      <div>
        <div class="figure-label">{props.label}</div>
        <div class="figure-value">{props.value}</div>
        <div class="note">{props.note}</div>
      </div>
      {props.children}
    </div>
  )
}

/** A bar that is filled to `share`, from 0 to 1. It only repeats a text next to it. */
export function Bar({ share, tone }: { share: number; tone?: Tone }): JSX.Element {
  const level = tone ?? (share >= 0.95 ? 'bad' : share >= 0.8 ? 'warn' : '')
  return (
    <span class={`bar ${level}`} aria-hidden="true">
      <span style={{ width: `${Math.min(share || 0, 1) * 100}%` }} />
    </span>
  )
}

/** A small line chart without axes. */
export function Sparkline({ values = [] }: { values: readonly number[] | undefined }): JSX.Element {
  const points = sparklinePoints(values)
  return (
    <svg class="sparkline" viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
      {values.length > 1 && <polygon points={`0,30 ${points} 100,30`} />}
      {values.length > 1 && <polyline points={points} />}
    </svg>
  )
}

/** A port or a route. A link opens in a new tab, which learns nothing about the dashboard. */
export function Endpoint({ link: { text, href } }: { link: EndpointLink }): JSX.Element {
  if (href === undefined) return <span class="endpoint">{text}</span>
  return (
    <a class="endpoint" href={href} title={href} target="_blank" rel="noreferrer">
      {text}
    </a>
  )
}

/** The guards that a client must pass, each with a padlock. */
export const Guards = ({ texts }: { texts: readonly string[] }): JSX.Element => (
  <span class="guards">
    {texts.map((text) => (
      <span class="guard">
        <svg viewBox="0 0 12 12" aria-hidden="true">
          <rect x="2" y="5" width="8" height="6" rx="1.25" fill="currentColor" />
          <path
            d="M4 5V3.5a2 2 0 0 1 4 0V5"
            fill="none"
            stroke="currentColor"
            stroke-width="1.25"
          />
        </svg>
        {text}
      </span>
    ))}
  </span>
)

/** Says what the colours of a chart mean. Each `color` is a custom property. */
export const Legend = ({
  entries,
}: {
  entries: readonly { label: string; color: string }[]
}): JSX.Element => (
  <div class="chart-legend">
    {entries.map(({ label, color }) => (
      <span style={{ '--swatch': `var(${color})` }}>{label}</span>
    ))}
  </div>
)

/** Buttons that choose one of several lists, each with its length. */
export function Choice(props: {
  label: string
  options: readonly { name: string; items: readonly unknown[]; isWarning?: boolean }[]
  chosen: string
  onChoose: (name: string) => void
}): JSX.Element {
  return (
    <div class="choice" role="group" aria-label={props.label}>
      {props.options.map(({ name, items, isWarning }) => (
        <button
          type="button"
          aria-pressed={name === props.chosen}
          onClick={() => props.onChoose(name)}
        >
          {name}{' '}
          <span class={isWarning && items.length > 0 ? 'count warn' : 'count'}>
            {formatNumber(items.length)}
          </span>
        </button>
      ))}
    </div>
  )
}

/** A time relative to now, with the exact time as its tooltip. */
export const RelativeTime = ({ atMs }: { atMs: number }): JSX.Element => (
  <span title={new Date(atMs).toLocaleString()}>{formatRelative(atMs, Date.now())}</span>
)

/** A time at which something should begin, with the exact time as its tooltip. */
export const DueTime = ({ atMs }: { atMs: number }): JSX.Element => (
  <span title={new Date(atMs).toLocaleString()}>{formatDue(atMs, Date.now())}</span>
)

/** Events with their time of day. */
export const EventList = (props: { label: string; entries: readonly EventEntry[] }) => (
  <ol class="events" tabIndex={0} aria-label={`${props.label}, newest first`}>
    {props.entries.map(({ atMs, tone, text }) => (
      <li>
        <span class="note" title={new Date(atMs).toLocaleString()}>
          {formatClock(atMs)}
        </span>
        <Status tone={tone}>
          <span>
            <WithCode text={text} />
          </span>
        </Status>
      </li>
    ))}
  </ol>
)

export interface TableColumn<Row> {
  readonly title: string
  /**
   * CSS classes of the column: `number` aligns right, `wide` hides it on a phone, and `wrap` allows
   * line breaks. `prose` is for sentences, which get a line of their own on a phone.
   */
  readonly class?: string
  readonly cell: (row: Row) => ComponentChildren
}

/** A table that scrolls sideways if it must, and shows a long list page by page. */
export function Table<Row>(props: {
  label: string
  class?: string
  columns: readonly TableColumn<Row>[]
  rows: readonly Row[]
  keyOf: (row: Row) => string
  pageSize?: number
}): JSX.Element {
  const { columns, rows, pageSize = 50 } = props
  const [limit, setLimit] = useState(pageSize)

  return (
    <>
      <div class="scroller" role="group" aria-label={props.label} tabIndex={0}>
        <table class={props.class}>
          <thead>
            <tr>
              {columns.map((column) => (
                <th scope="col" class={column.class}>
                  {column.title}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.slice(0, limit).map((row) => (
              <tr key={props.keyOf(row)}>
                {columns.map((column) => (
                  <td class={column.class}>{column.cell(row)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <ShowMore remaining={rows.length - limit} onClick={() => setLimit(limit + 100)} />
    </>
  )
}

/** The button below a list that is cut off. */
export function ShowMore(props: { remaining: number; onClick: () => void }): JSX.Element | null {
  if (props.remaining <= 0) return null
  return (
    <button class="show-more" type="button" onClick={props.onClick}>
      Show more ({formatNumber(props.remaining)} not shown)
    </button>
  )
}
