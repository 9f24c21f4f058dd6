import { formatRfc3339Nano, parseTimestampNs } from '#model/formats/rfc3339.ts'
import type { LogQuery } from '#model/container-status.ts'
import { badRequest } from '../server/api-error.ts'
import { queryFlag } from '../server/request-context.ts'

/**
 * Parses the query parameters of Docker's logs endpoints.
 *
 * @throws ApiError 400 if no stream is selected, or if `tail`, `since` or `until` is malformed.
 */
export function parseLogQuery(query: URLSearchParams): LogQuery {
  const stdout = queryFlag(query, 'stdout')
  const stderr = queryFlag(query, 'stderr')
  if (!stdout && !stderr) {
    throw badRequest(
      'Bad parameters: you must choose at least one stream',
      'set stdout=1, stderr=1 or both',
    )
  }
  return {
    stdout,
    stderr,
    follow: queryFlag(query, 'follow'),
    tail: parseTail(query.get('tail') ?? ''),
    since: formatTime(parseTime(query, 'since')),
    until: formatTime(parseTime(query, 'until')),
  }
}

/** The inverse of `parseLogQuery`, for requests to other nodes. */
export const formatLogQuery = (query: LogQuery): [string, string][] => [
  ['stdout', query.stdout ? '1' : '0'],
  ['stderr', query.stderr ? '1' : '0'],
  ['follow', query.follow ? '1' : '0'],
  ['tail', query.tail === null ? 'all' : String(query.tail)],
  ['since', query.since ?? ''],
  ['until', query.until ?? ''],
]

function parseTail(text: string): number | null {
  if (text === '' || text === 'all') return null
  if (/^\d{1,9}$/.test(text)) return Number(text)
  throw badRequest(`invalid tail ${JSON.stringify(text)}`, 'expected a number of lines, or "all"')
}

const formatTime = (ns: bigint | null) => (ns === null ? null : formatRfc3339Nano(ns))

/** Nanoseconds since 1970, from seconds with an optional fraction or from RFC 3339. */
export function parseTime(query: URLSearchParams, name: string): bigint | null {
  const text = query.get(name) ?? ''
  if (text === '' || text === '0') return null
  const epochNs = parseTimestampNs(text)
  if (epochNs !== null) return epochNs
  throw badRequest(
    `invalid ${name} ${JSON.stringify(text)}`,
    'expected Unix time in seconds, or an RFC 3339 time such as 2026-01-02T03:04:05Z',
  )
}
