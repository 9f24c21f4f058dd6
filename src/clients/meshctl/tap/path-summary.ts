import type { TappedRequest } from '#model/responses/tap.ts'
import { clientClosedRequest } from '#model/stats/client-left.ts'
import { truncate } from '../output/format.ts'
import type { ListingRow } from '../output/listing.ts'
import { formatElapsed, phaseFields } from './request-line.ts'

/** The headings of the summary, by field. */
export const summaryColumns = {
  Path: 'PATH',
  Requests: 'REQUESTS',
  Refused: '4XX',
  Failed: '5XX',
  Left: 'LEFT',
  Median: 'P50',
  P95: 'P95',
  Phase: 'MOST TIME',
  SlowestTask: 'SLOWEST TASK',
} as const

interface PathTotals {
  requests: number
  refused: number
  failed: number
  left: number
  totalMs: number
  readonly latest: TappedRequest[]
}

/** Further paths share one row. */
const maxPaths = 500
/** The times of a row are those of its latest requests. */
const maxSamples = 200
const maxPathColumns = 48
/** A path segment that is a number, a UUID or a hash. */
const idSegment = /(?<=\/)(?:\d+|[\da-f-]{16,})(?=\/|$)/gi

/** Sums up requests by method, host and path. Paths that differ only in ids share a row. */
export class PathSummary {
  readonly #paths = new Map<string, PathTotals>()

  add(request: TappedRequest): void {
    const { Method, Host, Path, Status, DurationMs, SendMs } = request
    const name = `${Method} ${Host}${Path.replace(/\?.*/, '').replaceAll(idSegment, '*')}`
    const key = this.#paths.has(name) || this.#paths.size < maxPaths ? name : '(other paths)'
    const empty = { requests: 0, refused: 0, failed: 0, left: 0, totalMs: 0, latest: [] }
    const totals = this.#paths.getOrInsert(key, empty)

    // Nobody waits for the end of a WebSocket.
    const sample =
      Status === 101 ? { ...request, DurationMs: DurationMs - SendMs, SendMs: 0 } : request
    totals.requests += 1
    totals.totalMs += sample.DurationMs
    if (Status === clientClosedRequest) totals.left += 1
    else if (Status >= 500) totals.failed += 1
    else if (Status >= 400) totals.refused += 1
    if (totals.latest.push(sample) > maxSamples) totals.latest.shift()
  }

  /** Returns the rows. The path for which clients have waited longest in all comes first. */
  rows(): ListingRow[] {
    return [...this.#paths]
      .sort(([, left], [, right]) => right.totalMs - left.totalMs)
      .map(([Path, { requests, refused, failed, left, latest }]) => ({
        fields: {
          Path,
          Requests: String(requests),
          Refused: String(refused),
          Failed: String(failed),
          Left: String(left),
          Median: formatElapsed(percentileMs(latest, 0.5)),
          P95: formatElapsed(percentileMs(latest, 0.95)),
          Phase: longestPhase(latest),
          SlowestTask: slowestTask(latest),
        },
        tableOverrides: { Path: truncate(Path, maxPathColumns) },
      }))
  }
}

function percentileMs(requests: readonly TappedRequest[], fraction: number): number {
  const sorted = Float64Array.from(requests, ({ DurationMs }) => DurationMs).sort()
  return sorted[Math.ceil(fraction * sorted.length) - 1] ?? 0
}

const sum = (values: readonly number[]): number => values.reduce((total, it) => total + it, 0)

/** Names the phase that took most of the time, with its share. */
function longestPhase(requests: readonly TappedRequest[]): string {
  const phases = phaseFields
    .map(([name, field]) => ({ name, ms: sum(requests.map((request) => request[field])) }))
    .sort((left, right) => right.ms - left.ms)
  const [longest] = phases
  if (longest === undefined || longest.ms === 0) return '-'
  return `${longest.name} ${Math.round((100 * longest.ms) / sum(phases.map(({ ms }) => ms)))}%`
}

/** Names the task with the longest mean time to connect and answer, with that time. */
function slowestTask(requests: readonly TappedRequest[]): string {
  const [slowest] = [...Map.groupBy(requests, ({ Task }) => Task)]
    .filter(([task]) => task !== '')
    .map(([task, own]) => ({
      task,
      meanMs: sum(own.map(({ ConnectMs, AnswerMs }) => ConnectMs + AnswerMs)) / own.length,
    }))
    .sort((left, right) => right.meanMs - left.meanMs)
  return slowest === undefined ? '-' : `${slowest.task} ${formatElapsed(slowest.meanMs)}`
}
