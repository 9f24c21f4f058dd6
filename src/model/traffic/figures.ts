// The figures from which the leader decides. All field names are wire names.

/** The requests and connections that one version of a service got during a canary. */
export interface VersionCount {
  /** See `versionSeriesId`. */
  readonly id: string
  /** Attempts: a request that is retried counts against each version that it was sent to. */
  readonly requests: number
  /** Responses with 5xx, and failures that the client did not cause. */
  readonly errors: number
  /** The other responses, by the `latencyBucketOf` of the time to their headers. */
  readonly latencies: readonly number[]
}

/** The traffic that the ingress carries to a service with `mesh.sleep` or `mesh.scale`. */
export interface ServiceLoad {
  /** The id of the service. */
  readonly id: string
  /** HTTP requests that have begun, and those that have ended, with the sum of their durations. */
  readonly requests: number
  readonly finished: number
  readonly busyMs: number
  /** Gauge: requests that are held or in progress, and WebSockets. */
  readonly inFlight: number
  /** TCP connections and UDP flows that have begun. */
  readonly opened: number
  /** Gauge: those that are open now. */
  readonly open: number
}

/** Returns a load without any traffic. */
export const noLoad = (id: string): ServiceLoad => ({
  id,
  requests: 0,
  finished: 0,
  busyMs: 0,
  inFlight: 0,
  opened: 0,
  open: 0,
})

/** What the node of a running task knows of it. A figure is null if it is unknown or not needed. */
export interface TaskLoad {
  readonly id: string
  /** Open TCP connections from other containers on its overlay networks. */
  readonly overlayConnections: number | null
  /** Open connections from the ingress, also idle ones. */
  readonly ingressConnections: number
  /** The commands and forwarded ports of operators. */
  readonly sessions: number
  /** 1 is one fully used CPU. */
  readonly cpus: number | null
}

/** Whether a task may have clients that bypass the ingress. True if its figures are unknown. */
export const hasDirectClients = (load: TaskLoad | undefined): boolean =>
  load?.overlayConnections !== 0 || load.sessions > 0

/** One node's totals since its daemon started: the response of `GET /mesh/traffic/self`. */
export interface TrafficReport {
  /** Differs after a restart of the daemon, when the totals begin again. */
  readonly epoch: string
  /** False if its ingress has not reported recently, or has too many series to name them all. */
  readonly isComplete: boolean
  readonly versions: readonly VersionCount[]
  readonly loads: readonly ServiceLoad[]
  readonly tasks: readonly TaskLoad[]
  /**
   * Only with `?fresh=1`: the time since the last new connection to a virtual IP of each service that
   * had one within its `mesh.sleep`.
   */
  readonly virtualIps: readonly { readonly id: string; readonly idleMs: number }[]
}

/** Identifies one canary of a service. */
export const canaryIdOf = (serviceId: string, version: number): string => `${serviceId}/${version}`

/** Formats the id of a `VersionCount`. */
export const versionSeriesId = (canaryId: string, version: 'stable' | 'canary'): string =>
  `${canaryId}/${version}`

/** Neighbouring bounds differ by 9 %. The coarser buckets of `/metrics` hide a threefold slowdown. */
const bucketsPerDoubling = 8
/** The buckets reach from 1 ms to 65 s. The last one has no upper bound. */
export const latencyBuckets: number = 16 * bucketsPerDoubling + 1

/** Returns the first bucket whose bound is at least `latencyMs`. */
export const latencyBucketOf = (latencyMs: number): number =>
  Math.min(latencyBuckets - 1, Math.ceil(Math.log2(Math.max(1, latencyMs)) * bucketsPerDoubling))

/** Returns a count without any request. */
export const emptyVersionCount = (id: string): VersionCount => ({
  id,
  requests: 0,
  errors: 0,
  latencies: Array.from({ length: latencyBuckets }, () => 0),
})

/** Adds two counts. The judge does so many times for each node, so one without requests costs nothing. */
export function addVersionCounts(left: VersionCount, right: VersionCount): VersionCount {
  if (left.requests === 0 || right.requests === 0) return left.requests === 0 ? right : left
  return {
    id: left.id,
    requests: left.requests + right.requests,
    errors: left.errors + right.errors,
    latencies: left.latencies.map((count, bucket) => count + (right.latencies[bucket] ?? 0)),
  }
}

/** Counts the responses from `bucket` on. */
export const countResponses = ({ latencies }: VersionCount, bucket = 0): number =>
  latencies.slice(bucket).reduce((sum, count) => sum + count, 0)

/** Returns the upper bound of a quantile, such as 0.9, of the latency. Null without responses. */
export function latencyQuantileMs(count: VersionCount, quantile: number): number | null {
  let remaining = countResponses(count) * quantile
  if (remaining === 0) return null
  const bucket = count.latencies.findIndex((responses) => (remaining -= responses) <= 0)
  return 2 ** (bucket / bucketsPerDoubling)
}

/** A `VersionCount` as the API shows it. */
export interface VersionFigures {
  readonly Requests: number
  readonly Errors: number
  /** Null without HTTP responses. */
  readonly P90Ms: number | null
}

/** Sums up a count for people. */
export function toVersionFigures(count: VersionCount): VersionFigures {
  const p90Ms = latencyQuantileMs(count, 0.9)
  return { Requests: count.requests, Errors: count.errors, P90Ms: p90Ms && Math.round(p90Ms) }
}

/** Formats figures as in `1512 requests, 20.3% errors, p90 12 ms`. */
export function describeFigures({ Requests, Errors, P90Ms }: VersionFigures): string {
  if (Requests === 0) return 'no requests'
  const errors = `${Number(((100 * Errors) / Requests).toFixed(1))}% errors`
  const requests = `${Requests} request${Requests === 1 ? '' : 's'}`
  return `${requests}, ${errors}${P90Ms === null ? '' : `, p90 ${P90Ms} ms`}`
}

/** Formats the figures of both versions. */
export const compareFigures = (canary: VersionFigures, stable: VersionFigures): string =>
  `new: ${describeFigures(canary)}; old: ${describeFigures(stable)}`
