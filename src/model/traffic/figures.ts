// The figures from which the leader decides. All field names are wire names.
import { clientCells } from './client-groups.ts'

/**
 * The requests and TCP connections that one version of a service got during a canary. They are
 * attempts: a request that is retried counts against each version that it was sent to.
 */
export interface VersionCount {
  /** Names the canary and the version that are counted; see `versionSeriesId`. */
  readonly id: string
  /** The attempts that have an `AttemptOutcome`. */
  readonly requests: number
  /** The attempts with the outcome `error` or `refused`. */
  readonly errors: number
  readonly refused: number
  /**
   * A histogram of the time to the response headers, by `latencyBucketOf`. It counts the attempts
   * with the outcome `ok`, `redirected` or `rejected`.
   */
  readonly latencies: readonly number[]
  readonly rejected: number
  /** The requests whose client gave up waiting for the task, or that have waited for too long. */
  readonly noResponse: number
  /** The requests in `noResponse` that got an outcome after all. */
  readonly late: number
  readonly redirected: number
  /** The responses that counted as `ok` before their end: they went on for long, or their client left. */
  readonly unfinished: number
  /** The responses in `unfinished` that ended after all. */
  readonly finished: number
  /**
   * The responses in `unfinished` that had no byte of their body for long, or until their client
   * left.
   */
  readonly empty: number
  /** The counts above, divided by groups of clients; see `client-groups.ts`. */
  readonly clients: readonly number[]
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
  /** Gauge: the TCP connections and UDP flows that are open now. */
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

/**
 * The connections and CPU use of a running task, as its node reports them. A figure is null if it
 * is unknown or not needed.
 */
export interface TaskLoad {
  readonly id: string
  /** Open TCP connections from other containers on its overlay networks. */
  readonly overlayConnections: number | null
  /** Open connections from the ingress, also idle ones. */
  readonly ingressConnections: number
  /** The number of commands and forwarded ports that operators have open in the task. */
  readonly sessions: number
  /** The CPU in use, where 1 is one fully used CPU. */
  readonly cpus: number | null
}

/** Whether a task may have clients that bypass the ingress. True if its figures are unknown. */
export const hasDirectClients = (load: TaskLoad | undefined): boolean =>
  load?.overlayConnections !== 0 || load.sessions > 0

/** One node's totals since its daemon started: the response of `GET /mesh/traffic/self`. */
export interface TrafficReport {
  /** Identifies this run of the daemon. It differs after a restart, when the totals begin again. */
  readonly epoch: string
  /**
   * Whether the report covers all of the node's traffic. False if its ingress has not reported
   * recently, or has too many series to name them all.
   */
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

/**
 * The resolution of the latency histogram, in buckets for each doubling of the time. Neighbouring
 * bounds differ by 9 %. The coarser buckets of `/metrics` hide a threefold slowdown.
 */
const bucketsPerDoubling = 8
/**
 * The number of buckets in the latency histogram, which reaches from 1 ms to 65 s. The last bucket
 * has no upper bound.
 */
export const latencyBuckets: number = 16 * bucketsPerDoubling + 1

/** Returns the first bucket whose bound is at least `latencyMs`. */
export const latencyBucketOf = (latencyMs: number): number =>
  Math.min(latencyBuckets - 1, Math.ceil(Math.log2(Math.max(1, latencyMs)) * bucketsPerDoubling))

const noLatencies: readonly number[] = Array.from({ length: latencyBuckets }, () => 0)
const noClients: readonly number[] = Array.from({ length: clientCells }, () => 0)

/** Returns a count without any request. */
export const emptyVersionCount = (id: string): VersionCount => ({
  id,
  requests: 0,
  errors: 0,
  refused: 0,
  latencies: noLatencies,
  rejected: 0,
  noResponse: 0,
  late: 0,
  redirected: 0,
  unfinished: 0,
  finished: 0,
  empty: 0,
  clients: noClients,
})

/**
 * Adds two counts, field by field. A count without requests is skipped, because the canary's judge
 * adds many counts for each node.
 */
export function addVersionCounts(left: VersionCount, right: VersionCount): VersionCount {
  if (left.requests + left.noResponse === 0) return right
  if (right.requests + right.noResponse === 0) return left
  return {
    id: left.id,
    requests: left.requests + right.requests,
    errors: left.errors + right.errors,
    refused: left.refused + right.refused,
    latencies: addLists(left.latencies, right.latencies),
    rejected: left.rejected + right.rejected,
    noResponse: left.noResponse + right.noResponse,
    late: left.late + right.late,
    redirected: left.redirected + right.redirected,
    unfinished: left.unfinished + right.unfinished,
    finished: left.finished + right.finished,
    empty: left.empty + right.empty,
    clients: addLists(left.clients, right.clients),
  }
}

function addLists(left: readonly number[], right: readonly number[]): number[] {
  const sums = left.slice()
  for (let at = 0; at < sums.length; at++) sums[at] = (sums[at] ?? 0) + (right[at] ?? 0)
  return sums
}

/** Counts the responses from `bucket` on. */
export function countResponses({ latencies }: VersionCount, bucket = 0): number {
  let sum = 0
  for (let at = bucket; at < latencies.length; at++) sum += latencies[at] ?? 0
  return sum
}

/** Returns the upper bound of a quantile, such as 0.9, of the latency. Null without responses. */
export function latencyQuantileMs(count: VersionCount, quantile: number): number | null {
  let remaining = countResponses(count) * quantile
  if (remaining === 0) return null
  const bucket = count.latencies.findIndex((responses) => (remaining -= responses) <= 0)
  return 2 ** (bucket / bucketsPerDoubling)
}

/** A `VersionCount` as the API shows it. */
export interface VersionFigures {
  /** HTTP requests, and those of them that got 5xx, a broken response or a gRPC error. */
  readonly Requests: number
  readonly Errors: number
  /** The 90th percentile of the time to the response headers. Null without HTTP responses. */
  readonly P90Ms: number | null
  /** The requests that were abandoned or still wait, and those that got 4xx. */
  readonly NoResponse: number
  readonly Rejected: number
  /** The redirects, and the responses that have begun and not ended, such as streams. */
  readonly Redirected: number
  readonly Unfinished: number
  /** TCP connections, and those of them that no task accepted. */
  readonly Connections: number
  readonly Refused: number
}

const whole = (figure: number): number => Math.max(0, Math.round(figure))

/** Converts the raw counts of a version into the figures that the API shows. */
export function toVersionFigures(count: VersionCount): VersionFigures {
  const p90Ms = latencyQuantileMs(count, 0.9)
  const Errors = whole(count.errors - count.refused)
  const NoResponse = whole(count.noResponse - count.late)
  const concluded = whole(countResponses(count)) + Errors
  const Connections = whole(count.requests - concluded)
  return {
    Requests: concluded + NoResponse,
    Errors,
    P90Ms: p90Ms && Math.round(p90Ms),
    NoResponse,
    Rejected: Math.min(whole(count.rejected), concluded),
    Redirected: Math.min(whole(count.redirected), concluded),
    Unfinished: Math.min(whole(count.unfinished - count.finished), concluded),
    Connections,
    Refused: Math.min(count.refused, Connections),
  }
}

const amountOf = (count: number, noun: string): string =>
  `${count} ${noun}${count === 1 ? '' : 's'}`

function percentOf(part: number, all: number): string {
  const percent = Number(((100 * part) / all).toFixed(1))
  return percent === 0 && part > 0 ? '<0.1%' : `${percent}%`
}

/** Formats figures as in `1512 requests, 20.3% errors, p90 12 ms`. It is empty without traffic. */
function describeFigures(figures: VersionFigures): string {
  const { Requests, Errors, P90Ms, Connections, Refused } = figures
  const { NoResponse, Rejected, Redirected, Unfinished } = figures
  // "0% errors" would read as good news beside requests that have failed in another way.
  const namesErrors =
    Errors > 0 || (NoResponse === 0 && Rejected + Redirected + Unfinished < Requests / 2)
  return [
    Requests > 0 && amountOf(Requests, 'request'),
    namesErrors && `${percentOf(Errors, Requests)} errors`,
    NoResponse > 0 && `${percentOf(NoResponse, Requests)} without a response`,
    Rejected > 0 && Requests > 0 && `${percentOf(Rejected, Requests)} with 4xx`,
    Redirected > 0 && `${percentOf(Redirected, Requests)} redirected`,
    Unfinished > 0 && `${percentOf(Unfinished, Requests)} unfinished`,
    P90Ms !== null && `p90 ${P90Ms} ms`,
    Connections > 0 && `${amountOf(Connections, 'connection')}, ${Refused || 'none'} refused`,
  ]
    .filter(Boolean)
    .join(', ')
}

/** Like `compareFigures`, for a step that may still get traffic. */
export const compareFiguresSoFar = (canary: VersionFigures, stable: VersionFigures): string =>
  describeFigures(canary) === ''
    ? 'no requests yet for the new version'
    : compareFigures(canary, stable)

/** Formats the figures of both versions. Without traffic for the new one, it states no rate at all. */
export function compareFigures(canary: VersionFigures, stable: VersionFigures): string {
  const next = describeFigures(canary)
  const old = describeFigures(stable)
  if (next !== '') return `new: ${next}; old: ${old || 'no traffic'}`
  const target = old === '' ? 'either version' : 'the new version'
  return `the ingress saw no traffic for ${target}, so nothing was judged`
}
