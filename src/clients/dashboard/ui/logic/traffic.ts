// Totals and short trends of the rates from `GET /mesh/stats`.
import type { RequestCounts, TrafficRates } from '#model/stats/stats-api.ts'
import { countOf, formatNumber } from './format.ts'

/** The main figure of a service: requests per second, or open connections for TCP and UDP. */
export const activityOf = (traffic: TrafficRates): number =>
  traffic.Http?.RequestsPerSecond ?? traffic.Connections

/**
 * Returns the share of errors in the last 5 minutes, and the counts behind it. A current rate would
 * show nothing between two visitors of a quiet cluster.
 */
export function describeErrors({ Requests, Errors }: RequestCounts): {
  share: number | null
  note: string
} {
  // A request can fail long after it was counted.
  const total = Math.max(Requests, Errors)
  if (total === 0) return { share: null, note: 'No requests in 5 min' }
  const note = `${formatNumber(Errors)} of ${countOf(total, 'request')} in 5 min`
  return { share: Errors / total, note }
}

/** Returns the points of an SVG polyline in a box of 100 by 30, whose lower edge is zero. */
export function sparklinePoints(values: readonly number[]): string {
  const max = Math.max(...values) || 1
  const step = 100 / Math.max(values.length - 1, 1)
  return values
    .map((value, at) => `${(at * step).toFixed(1)},${(29 - (value / max) * 26).toFixed(1)}`)
    .join(' ')
}

/** Returns the positions of the values that lie between two gaps, and that a line therefore omits. */
export function loneIndexesOf(values: ArrayLike<number | null | undefined>): number[] {
  const isKnown = (at: number): boolean => typeof values[at] === 'number'
  return Array.from(values, (_, at) => at).filter(
    (at) => isKnown(at) && !isKnown(at - 1) && !isKnown(at + 1),
  )
}
