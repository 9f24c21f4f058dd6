import type { HttpRates, TrafficRates } from './stats-api.ts'

/**
 * Traffic as a vector that can be summed over time and over nodes. `loadField` gives the positions,
 * which are part of the wire format. A missing element is 0.
 */
export type Load = readonly number[]

/**
 * The positions in a `Load`. `open` is a number of connections, and the others count events. The
 * buckets of the latency histogram start at `latencies`, and are not cumulative.
 */
export const loadField = {
  requests: 0,
  errors: 1,
  opened: 2,
  open: 3,
  bytesIn: 4,
  bytesOut: 5,
  latencies: 6,
} as const

/** Adds `load` to the entry of `key`. */
export function addLoad(sums: Map<string, number[]>, key: string, load: Load): void {
  const sum = sums.get(key) ?? []
  load.forEach((value, at) => (sum[at] = (sum[at] ?? 0) + value))
  sums.set(key, sum)
}

/** Rounds to four significant digits, which keeps responses short. */
export const rounded = (value: number): number => (value === 0 ? 0 : Number(value.toPrecision(4)))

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

function httpRatesOf(load: Load, latencyBoundsMs: readonly number[]): HttpRates {
  const requests = load[loadField.requests] ?? 0
  const errors = load[loadField.errors] ?? 0
  // A request that times out fails long after it was counted, so errors can exceed requests.
  const total = Math.max(requests, errors)
  const p95Ms = quantile(0.95, load.slice(loadField.latencies), latencyBoundsMs)
  return {
    RequestsPerSecond: rounded(requests),
    ErrorRate: total === 0 ? null : rounded(errors / total),
    P95Ms: p95Ms === null ? null : rounded(p95Ms),
  }
}

/**
 * Estimates a quantile as Prometheus's `histogram_quantile` does: linearly within its bucket, and as
 * the highest bound if it lies beyond that.
 */
function quantile(share: number, buckets: Load, bounds: readonly number[]): number | null {
  let rank = share * buckets.reduce((sum, count) => sum + count, 0)
  if (rank === 0) return null
  for (const [at, upper] of bounds.entries()) {
    const count = buckets[at] ?? 0
    const lower = bounds[at - 1] ?? 0
    if (count >= rank) return lower + (upper - lower) * (rank / count)
    rank -= count
  }
  return bounds.at(-1) ?? null
}
