// Converts the counters of an ingress to a `Load`.
import { loadOf, type Load } from '#model/stats/load.ts'
import type { DownstreamCount, HttpCount, TrafficCount } from '#wire/ingress-counts.ts'
import { failureKinds, isClientFailure } from '#wire/ingress-series.ts'

const isServerFailure = failureKinds.map((kind) => !isClientFailure(kind))

const add = (sum: number, count: number): number => sum + count

/** Converts the requests of a route or a port. */
export function downstreamLoadOf(count: Omit<DownstreamCount, 'id'>): Load {
  const { requests, errors, latencies, statusClasses: statuses, latencySumMs } = count
  return loadOf({
    requests,
    errors,
    latencies,
    statuses,
    ended: statuses.reduce(add),
    latencySumMs,
  })
}

/** Converts the requests that were sent to a task. Its errors are its 5xx responses and its failures. */
export function hostLoadOf(count: HttpCount): Load {
  const failures = count.failures.filter((_, kind) => isServerFailure[kind])
  return downstreamLoadOf({ ...count, errors: failures.reduce(add, count.statusClasses[5] ?? 0) })
}

/** Converts the connections and bytes of a task or a port. */
export const trafficLoadOf = ({ opened, bytesIn, bytesOut }: TrafficCount): Load =>
  loadOf({ opened, bytesIn, bytesOut })
