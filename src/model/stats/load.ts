import type { ByStatus, HttpRates, RequestCounts, TrafficRates } from './stats-api.ts'

/**
 * Traffic as a vector that can be summed over time and over nodes. `loadField` gives the positions,
 * which are part of the wire format. A missing element is 0.
 */
export type Load = readonly number[]

/**
 * The positions in a `Load`. `open` is a number of connections, and the others count events. The
 * buckets of the latency histogram start at `latencies`, and are not cumulative. The classes of
 * status start at `statuses`, with the requests that got none, and `ended` is their sum.
 */
export const loadField = {
  requests: 0,
  errors: 1,
  opened: 2,
  open: 3,
  bytesIn: 4,
  bytesOut: 5,
  latencies: 6,
  statuses: 21,
  ended: 27,
  latencySumMs: 28,
} as const

/** The number of elements in a whole `Load`. */
export const loadWidth: number = loadField.latencySumMs + 1

/** Builds a load from its named parts. A list starts at the position of its name, and the rest is 0. */
export function loadOf(parts: Partial<Record<keyof typeof loadField, number | Load>>): Load {
  const load = Array<number>(loadWidth).fill(0)
  for (const [name, part] of Object.entries(parts)) {
    const values = typeof part === 'number' ? [part] : part
    load.splice(loadField[name as keyof typeof loadField], values.length, ...values)
  }
  return load
}

/** Adds loads, or any other lists of figures, element by element. */
export function sumLoads(loads: readonly Load[]): Load {
  if (loads.length <= 1) return loads[0] ?? []
  const sum: number[] = []
  for (const load of loads) {
    for (let at = 0; at < load.length; at++) sum[at] = (sum[at] ?? 0) + (load[at] ?? 0)
  }
  return sum
}

/** Adds `load` to the entry of `key`. */
export function addLoad(sums: Map<string, Load>, key: string, load: Load): void {
  const known = sums.get(key)
  sums.set(key, known === undefined ? load : sumLoads([known, load]))
}

/** Rounds to four significant digits, which keeps responses short. */
export const rounded = (value: number): number => (value === 0 ? 0 : Number(value.toPrecision(4)))

/** Adds the trends that nodes have reported. A single trend is rounded already, and is not copied. */
export const sumTrends = (trends: readonly Load[]): Load =>
  trends.length > 1 ? sumLoads(trends).map(rounded) : (trends[0] ?? [])

/**
 * Converts a load per second to the figures of the API.
 *
 * @param latencyBoundsMs - The upper bounds of its histogram. Null if the traffic is not HTTP.
 */
export function ratesOf(load: Load, latencyBoundsMs: readonly number[] | null): TrafficRates {
  const read = (field: number): number => rounded(load[field] ?? 0)
  return {
    Http: latencyBoundsMs === null ? null : httpRatesOf(load, latencyBoundsMs),
    Connections: read(loadField.open),
    ConnectionsPerSecond: read(loadField.opened),
    ReceivedBytesPerSecond: read(loadField.bytesIn),
    SentBytesPerSecond: read(loadField.bytesOut),
  }
}

/** Converts the requests of a load per second to the figures of the API. */
export function httpRatesOf(load: Load, latencyBoundsMs: readonly number[]): HttpRates {
  const requests = load[loadField.requests] ?? 0
  const errors = load[loadField.errors] ?? 0
  // A request that times out fails long after it was counted, so errors can exceed requests.
  const total = Math.max(requests, errors)
  return {
    RequestsPerSecond: rounded(requests),
    ErrorRate: total === 0 ? null : rounded(errors / total),
    P95Ms: latencyOf(0.95, load, latencyBoundsMs),
  }
}

/** Returns a value for each class of status, from the position of that class in a `Load`. */
export function byStatus<Value>(read: (field: number) => Value): ByStatus<Value> {
  const of = (digit: number): Value => read(loadField.statuses + digit)
  return { '1xx': of(1), '2xx': of(2), '3xx': of(3), '4xx': of(4), '5xx': of(5), None: of(0) }
}

/** Converts the load of a whole period to the counts of the API. */
export function requestCountsOf(load: Load): RequestCounts {
  const read = (field: number): number => Math.round(load[field] ?? 0)
  return {
    Requests: read(loadField.requests),
    Errors: read(loadField.errors),
    Statuses: byStatus(read),
  }
}

/** Returns all buckets of a load's latency histogram. */
export const latenciesOf = (load: Load): number[] =>
  Array.from(
    { length: loadField.statuses - loadField.latencies },
    (_, at) => load[loadField.latencies + at] ?? 0,
  )

/**
 * Estimates a quantile of the latency. It interpolates within the widest part of its bucket that
 * agrees with the mean latency. A quantile beyond the highest bound is that bound.
 */
export function latencyOf(share: number, load: Load, bounds: readonly number[]): number | null {
  if (load.length === 0) return null
  const buckets = latenciesOf(load)
  let rank = share * buckets.reduce((sum, count) => sum + count, 0)
  if (rank === 0) return null

  const middle = meanPositionOf(load, bounds) ?? 0.5
  const spread = 2 * Math.min(middle, 1 - middle)
  for (const [at, upper] of bounds.entries()) {
    const count = buckets[at] ?? 0
    const lower = bounds[at - 1] ?? 0
    if (count >= rank) {
      return rounded(lower + (upper - lower) * (middle + spread * (rank / count - 0.5)))
    }
    rank -= count
  }
  return bounds.at(-1) ?? null
}

/**
 * Returns where the latencies lie within their buckets on average, from 0 at the lower bound to 1 at
 * the upper bound. Null if their sum is unknown, or includes a latency beyond all bounds.
 */
function meanPositionOf(load: Load, bounds: readonly number[]): number | null {
  const buckets = latenciesOf(load)
  const sumMs = load[loadField.latencySumMs] ?? 0
  if (sumMs === 0 || (buckets[bounds.length] ?? 0) > 0) return null

  const leastMs = buckets.reduce((sum, count, at) => sum + count * (bounds[at - 1] ?? 0), 0)
  const mostMs = buckets.reduce((sum, count, at) => sum + count * (bounds[at] ?? 0), 0)
  // The figures are rounded, and a worker can report any sum.
  return sumMs < leastMs ? null : Math.min(1, (sumMs - leastMs) / (mostMs - leastMs))
}
