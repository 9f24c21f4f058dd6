// Totals and short trends of the rates from `GET /mesh/stats`.
import type { ServiceStats, TrafficRates } from '#model/stats/stats-api.ts'

/** The main figure of a service: requests per second, or open connections for TCP and UDP. */
export const activityOf = (traffic: TrafficRates): number =>
  traffic.Http?.RequestsPerSecond ?? traffic.Connections

/**
 * Sums the request trends of the HTTP services, point by point. The trends of other services are in
 * bytes, and are left out.
 */
export function sumRequestTrends(services: readonly ServiceStats[]): number[] {
  const sums: number[] = []
  for (const { Traffic, Trend } of services) {
    if (Traffic?.Http) Trend.forEach((value, at) => (sums[at] = (sums[at] ?? 0) + value))
  }
  return sums
}

/** Sums the traffic of services. The error rate is weighted by requests, and null without any. */
export function sumTraffic(services: readonly ServiceStats[]) {
  let requestsPerSecond = 0
  let errorsPerSecond = 0
  let bytesPerSecond = 0
  for (const { Traffic } of services) {
    if (Traffic === null) continue
    const requests = Traffic.Http?.RequestsPerSecond ?? 0
    requestsPerSecond += requests
    errorsPerSecond += requests * (Traffic.Http?.ErrorRate ?? 0)
    bytesPerSecond += Traffic.ReceivedBytesPerSecond + Traffic.SentBytesPerSecond
  }
  const errorRate = requestsPerSecond === 0 ? null : errorsPerSecond / requestsPerSecond
  return { requestsPerSecond, errorRate, bytesPerSecond }
}

/** Returns the points of an SVG polyline in a box of 100 by 30, whose lower edge is zero. */
export function sparklinePoints(values: readonly number[]): string {
  const max = Math.max(...values) || 1
  const step = 100 / Math.max(values.length - 1, 1)
  return values
    .map((value, at) => `${(at * step).toFixed(1)},${(29 - (value / max) * 26).toFixed(1)}`)
    .join(' ')
}
