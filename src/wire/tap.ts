// What a tap asks and gets. The same poll and report travel between a manager and a node, a daemon
// and its ingress, and the ingress's threads.
import * as z from 'zod'

/** The most live requests in one report. A tap polls twice a second. */
export const maxTapLines = 250
/** How many earlier requests of each `NotableKind` a tap starts with. */
export const maxEarlierPerKind = 5

const notableKinds = ['failed', 'refused', 'slow'] as const

/** Why a request is kept for taps that open later. */
export type NotableKind = (typeof notableKinds)[number]

const names = z.array(z.string()).readonly()

const filter = z.object({
  /** A request matches if it has one of these services or one of these routes. */
  target: z.object({ services: names, routes: names }).optional(),
  routes: names.optional(),
  /** In lower case, without a port. */
  host: z.string().optional(),
  statuses: z.array(z.object({ from: z.int(), to: z.int() })).optional(),
  pathPrefix: z.string().optional(),
  /** An address, a subnet, or the name of a calling service. */
  client: z.string().optional(),
  minDurationMs: z.number().optional(),
})

/** Selects the requests that match all of its fields. */
export type TapFilter = Readonly<z.infer<typeof filter>>

/** Validates a `TapPoll`. */
export const tapPollSchema = z.object({
  tap: z.string().max(64),
  filter,
  /** The most requests to collect until the next poll. 0 closes the tap. */
  maxLines: z.int().min(0).max(maxTapLines),
})

/** Takes the requests that a tap has collected, and keeps the tap open. The first poll opens it. */
export type TapPoll = Readonly<z.infer<typeof tapPollSchema>>

const maxTextLength = 768

const percentEncode = (char: string): string =>
  `%${char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`

/** Shortens a text from a client or another process, and percent-encodes all but printable ASCII. */
export const escapeTapText = (raw: string): string =>
  raw
    .slice(0, maxTextLength)
    .replaceAll(/[^ -~]/g, percentEncode)
    .slice(0, maxTextLength)

const text = z.string().transform(escapeTapText)
const figure = z.number().min(0).max(1e12)
/** A middleware of a route. The last has `fromEnd` 1, because a redirect may precede the router's own. */
const step = z.object({ kind: text, fromEnd: z.int().min(1) }).nullable()

const line = z.object({
  /** The time since the request ended, so that the nodes' clocks need not agree. */
  ageMs: figure,
  requestId: text,
  client: text,
  caller: text,
  method: text,
  host: text,
  path: text,
  status: z.int().min(0).max(999),
  route: text,
  service: text,
  task: text,
  taskNode: text,
  stoppedAt: step,
  slowestStep: step,
  reason: text,
  retries: figure,
  guardsMs: figure,
  waitMs: figure,
  connectMs: figure,
  answerMs: figure,
  sendMs: figure,
  notable: z.enum(notableKinds).nullable(),
})

/** One request, with ids where a `TappedRequest` has names. */
export type TapLine = Readonly<z.infer<typeof line>>

/** Validates a `TapReport`, and escapes its texts. */
export const tapReportSchema = z.object({
  lines: z.array(line).max(maxTapLines),
  /** Requests from before the tap. Only the poll that opens the tap gets any. */
  earlier: z.array(line).max(notableKinds.length * maxEarlierPerKind),
  /** How many further requests have matched. */
  dropped: figure,
  /** Why an unknown number of requests is missing. */
  gap: z.enum(['no-ingress', 'old-ingress', 'silent', 'too-many-taps']).nullable(),
})

/** The reply to a `TapPoll`. */
export type TapReport = Readonly<z.infer<typeof tapReportSchema>>

/** Returns a report without requests. */
export const emptyTapReport = (gap: TapReport['gap'] = null): TapReport => ({
  lines: [],
  earlier: [],
  dropped: 0,
  gap,
})

/**
 * Returns a few new lines of each `NotableKind`. The routes and services take turns, so that a busy
 * site does not hide the trouble of another.
 */
export function selectEarlier<
  Line extends Pick<TapLine, 'ageMs' | 'notable' | 'route' | 'service'>,
>(lines: readonly Line[]): Line[] {
  const newestFirst = lines.toSorted((left, right) => left.ageMs - right.ageMs)
  return notableKinds.flatMap((kind) => {
    const ofKind = newestFirst.filter(({ notable }) => notable === kind)
    return [...Map.groupBy(ofKind, ({ route, service }) => route || service).values()]
      .flatMap((ofSite) => ofSite.map((entry, turn) => ({ entry, turn })))
      .sort((left, right) => left.turn - right.turn)
      .slice(0, maxEarlierPerKind)
      .map(({ entry }) => entry)
  })
}

/** Merges the reports of threads or processes. Lines beyond `maxLines` count as dropped. */
export function mergeTapReports(reports: readonly TapReport[], maxLines: number): TapReport {
  const lines = reports.flatMap((report) => report.lines)
  const excess = lines.sort((left, right) => right.ageMs - left.ageMs).splice(maxLines).length
  return {
    lines,
    earlier: selectEarlier(reports.flatMap(({ earlier }) => earlier)),
    dropped: reports.reduce((sum, { dropped }) => sum + dropped, excess),
    gap: reports.find(({ gap }) => gap !== null)?.gap ?? null,
  }
}
