// What a tap asks and gets. The same poll and report travel between a manager and a node, a daemon
// and its ingress, and the ingress's threads.
import type * as z from 'zod'
import { maxEarlierPerKind, notableKinds } from './tap-limits.ts'
import type {
  historyQuerySchema,
  historyRecordSchema,
  tapPollSchema,
  tapReportSchema,
} from './tap-schema.ts'

/** Why a request is kept for taps that open later. */
export type NotableKind = (typeof notableKinds)[number]

/** Selects the requests that match all of its fields. */
export type TapFilter = Readonly<TapPoll['filter']>

/** Takes the requests that a tap has collected, and keeps the tap open. The first poll opens it. */
export type TapPoll = Readonly<z.infer<typeof tapPollSchema>>

/** One request, with ids where a `TappedRequest` has names. */
export type TapLine = Readonly<TapReport['lines'][number]>

/** The reply to a `TapPoll`. */
export type TapReport = Readonly<z.infer<typeof tapReportSchema>>

/** A failed or slow request, as its node keeps it. */
export type HistoryRecord = Readonly<z.infer<typeof historyRecordSchema>>

/** Selects among the requests that a node has kept. */
export type HistoryQuery = Readonly<z.infer<typeof historyQuerySchema>>

/** The reply to a `HistoryQuery`. */
export type HistoryReport = Readonly<NonNullable<TapReport['history']>>

/** Names the requests that have one share of a history: those of one site and `NotableKind`. */
export const shareOf = ({
  notable,
  route,
  service,
}: Pick<TapLine, 'notable' | 'route' | 'service'>): string => `${notable} ${route || service}`

/** Returns the newest `maxLines` lines. The sites take turns, so that a busy one does not hide the trouble of another. */
export function selectInTurns<
  Line extends Pick<TapLine, 'ageMs' | 'notable' | 'route' | 'service'>,
>(lines: readonly Line[], maxLines: number): Line[] {
  const newestFirst = lines.toSorted((left, right) => left.ageMs - right.ageMs)
  return [...Map.groupBy(newestFirst, shareOf).values()]
    .flatMap((ofSite) => ofSite.map((entry, turn) => ({ entry, turn })))
    .sort((left, right) => left.turn - right.turn)
    .slice(0, maxLines)
    .map(({ entry }) => entry)
}

/** Returns a report without requests. */
export const emptyTapReport = (gap: TapReport['gap'] = null): TapReport => ({
  lines: [],
  earlier: [],
  dropped: 0,
  gap,
})

/** Returns a few new lines of each `NotableKind`. */
export function selectEarlier<
  Line extends Pick<TapLine, 'ageMs' | 'notable' | 'route' | 'service'>,
>(lines: readonly Line[]): Line[] {
  return notableKinds.flatMap((kind) =>
    selectInTurns(
      lines.filter(({ notable }) => notable === kind),
      maxEarlierPerKind,
    ),
  )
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
