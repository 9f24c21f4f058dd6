import { isJsonObject, parseJsonObject } from '#mesh/base/json.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { splitKeyValue } from '#model/formats/key-value.ts'
import { parseTimestampNs } from '#model/formats/rfc3339.ts'
import { parseGoDuration } from '#model/formats/units.ts'
import { badRequest } from './api-error.ts'
import { engineError } from './swarm-errors.ts'

/** Docker's `filters` parameter. An object must match every key, and any one value of each key. */
export type Filters = ReadonlyMap<string, readonly string[]>

/**
 * Parses `filters`. Clients send both `{"name":{"web":true}}` and `{"name":["web"]}`. As in Go,
 * null is an empty map or list.
 *
 * @param allowedKeys - Absent for a request to the engine, which checks the keys itself.
 * @throws ApiError 400 for malformed JSON, or for a key that is not in `allowedKeys`.
 */
export function parseFilters(query: URLSearchParams, allowedKeys?: readonly string[]): Filters {
  const text = query.get('filters') ?? ''
  if (text === '' || text === 'null') return new Map()
  const parsed = parseJsonObject(text)
  if (parsed === null) {
    throw badRequest('invalid filters', 'expected a JSON object such as {"name":["web"]}')
  }
  const unknown = Object.keys(parsed).find((key) => allowedKeys?.includes(key) === false)
  if (unknown !== undefined) {
    const what = `invalid filter '${unknown}'`
    throw badRequest(what, `valid filters are: ${allowedKeys?.join(', ')}`).asInSwarm(
      engineError(what),
    )
  }
  return new Map(Object.entries(parsed).map(([key, value]) => [key, valuesOf(key, value)]))
}

/** The inverse of `parseFilters`, percent-encoded for a query. */
export function formatFilters(filters: Filters): string {
  const entries = [...filters].map(([key, values]) => [
    key,
    Object.fromEntries(values.map((value) => [value, true])),
  ])
  return encodeURIComponent(JSON.stringify(Object.fromEntries(entries)))
}

function valuesOf(key: string, value: unknown): readonly string[] {
  if (value === null) return []
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value
  // Docker reads the object as a set, so `{"web":false}` also selects `web`.
  if (isJsonObject(value)) return Object.keys(value)
  throw badRequest(`invalid filter '${key}'`, 'expected values such as ["web"] or {"web":true}')
}

/** Whether one of the values of `key` matches. A key without values matches everything. */
export function matchesFilter(
  filters: Filters,
  key: string,
  matches: (value: string) => boolean,
): boolean {
  const values = filters.get(key)
  return values === undefined || values.length === 0 || values.some(matches)
}

/**
 * Whether one of the values of `key` names `choice`, such as a node's role. Swarm reads these
 * values in any case, and skips an empty value.
 */
export function matchesChoiceFilter(filters: Filters, key: string, choice: string): boolean {
  const values = (filters.get(key) ?? []).filter((value) => value !== '')
  return values.length === 0 || values.some((value) => value.toLowerCase() === choice)
}

/**
 * Whether `labels` has every `name` or `name=value` given for `key`. Docker requires all to match.
 */
export function matchesLabelFilter(
  filters: Filters,
  key: string,
  labels: Readonly<Record<string, string>>,
): boolean {
  return (filters.get(key) ?? []).every((selector) => {
    const [name, value] = splitKeyValue(selector)
    return Object.hasOwn(labels, name) && (value === undefined || labels[name] === value)
  })
}

/** Whether a prune's filters `label` and `label!` select an object with these labels. */
export const matchesPruneLabels = (
  filters: Filters,
  labels: Readonly<Record<string, string>>,
): boolean =>
  matchesLabelFilter(filters, 'label', labels) &&
  !(filters.has('label!') && matchesLabelFilter(filters, 'label!', labels))

/**
 * Returns the filter `until` as Unix milliseconds, or Infinity without it. Its value is a duration
 * before now, Unix seconds, or a date, which is local if it has no zone.
 */
export function untilMsOf(filters: Filters, nowMs: number): number {
  const [text, ...others] = filters.get('until') ?? []
  if (text === undefined) return Infinity
  if (others.length > 0) throw badRequest('more than one until filter specified')
  const timestampNs = parseTimestampNs(text)
  if (timestampNs !== null) return Number(timestampNs / 1_000_000n)
  const ageMs = parseGoDuration(text)
  if (ageMs !== null) return nowMs - ageMs
  const withTime = text.replace(/^\d{4}-\d\d-\d\d(?!T)/, '$&T00')
  const time =
    orNull(() => Temporal.Instant.from(withTime)) ??
    orNull(() => Temporal.PlainDateTime.from(withTime).toZonedDateTime(Temporal.Now.timeZoneId()))
  if (time !== null) return time.epochMilliseconds
  throw badRequest(`invalid filter 'until=${text}'`, 'expected a duration such as 24h, or a time')
}
