// The records of a node's request history: their lines in the file, which of them a query selects, and
// how the sites share the space.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { HistoryRecord, TapFilter, TapLine } from '#wire/tap.ts'

/** The values that a line leaves out. They are most of a failed request's. */
const defaults: Omit<HistoryRecord, 'endedAtMs' | 'requestId' | 'notable'> = {
  client: '',
  caller: '',
  method: '',
  host: '',
  path: '',
  status: 0,
  route: '',
  service: '',
  task: '',
  taskNode: '',
  stoppedAt: null,
  slowestStep: null,
  reason: '',
  retries: 0,
  guardsMs: 0,
  waitMs: 0,
  connectMs: 0,
  answerMs: 0,
  sendMs: 0,
}

/** Returns the line of a record, with its line break. A validated record has only ASCII, so a character is a byte. */
export function encodeRecord(record: HistoryRecord): string {
  const fields = Object.entries(record)
    .map(
      ([key, value]) =>
        [key, typeof value === 'number' ? Math.round(value * 10) / 10 : value] as const,
    )
    .filter(([key, value]) => Boolean(value) || !Object.hasOwn(defaults, key))
  return `${JSON.stringify(Object.fromEntries(fields))}\n`
}

/** Reads a line of the file. Returns null for one that a power cut has torn. */
export function decodeRecord(line: string): HistoryRecord | null {
  const fields = parseJsonObject(line)
  return typeof fields?.['endedAtMs'] === 'number'
    ? ({ ...defaults, ...fields } as HistoryRecord)
    : null
}

/** Returns a record as a tap shows it. */
export function lineOfRecord(record: HistoryRecord, nowMs: number): TapLine {
  const { endedAtMs, leftOut: _, ...line } = record
  return { ...line, ageMs: Math.max(0, nowMs - endedAtMs) }
}

/** Whether a record belongs to the sites that a filter selects. */
export function matchesSite({ target, routes, host }: TapFilter, record: HistoryRecord): boolean {
  const { route, service } = record
  if (routes !== undefined && !routes.includes(route)) return false
  if (
    target !== undefined &&
    !target.services.includes(service) &&
    !target.routes.includes(route)
  ) {
    return false
  }
  return host === undefined || record.host.toLowerCase().replace(/\.?(?::\d*)?$/, '') === host
}

/** Whether a record meets the other parts of a filter. `compileTapFilter` has the same rules for a live request. */
export function matchesRequest(filter: TapFilter, record: HistoryRecord): boolean {
  const { requestId, statuses, pathPrefix = '', client, minDurationMs = 0 } = filter
  const { status, guardsMs, waitMs, connectMs, answerMs, sendMs } = record
  return (
    (requestId === undefined || record.requestId === requestId) &&
    (statuses?.some(({ from, to }) => status >= from && status <= to) ?? true) &&
    record.path.startsWith(pathPrefix) &&
    guardsMs + waitMs + connectMs + answerMs + sendMs >= minDurationMs &&
    (client === undefined || isFrom(client, record))
  )
}

function isFrom(addressOrService: string, { client, caller }: HistoryRecord): boolean {
  const range = parseIpRange(addressOrService)
  return range === null ? caller === addressOrService : isInRanges(client, [range])
}

/**
 * Returns how many bytes each share may keep, so that all together have at most `budget`. Small shares stay
 * whole, and the others get equal parts of the rest (max-min fairness).
 */
export function fairLimitOf(sizes: readonly number[], budget: number): number {
  let left = budget
  for (const [at, size] of sizes.toSorted((a, b) => a - b).entries()) {
    const limit = left / (sizes.length - at)
    if (size > limit) return limit
    left -= size
  }
  return Infinity
}

/** Adds a record that is dropped, with those that it stands for, to the count of its share. */
export function countAsLeftOut(
  record: HistoryRecord,
  before: HistoryRecord['leftOut'],
): NonNullable<HistoryRecord['leftOut']> {
  const own = {
    count: 1 + (record.leftOut?.count ?? 0),
    sinceMs: record.leftOut?.sinceMs ?? record.endedAtMs,
  }
  return sumLeftOut(own, before)
}

/** Adds two counts of requests without a record. */
export const sumLeftOut = (
  left: NonNullable<HistoryRecord['leftOut']>,
  right: HistoryRecord['leftOut'],
): NonNullable<HistoryRecord['leftOut']> => ({
  count: left.count + (right?.count ?? 0),
  sinceMs: Math.min(left.sinceMs, right?.sinceMs ?? Infinity),
})
