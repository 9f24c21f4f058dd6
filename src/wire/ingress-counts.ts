// The counters that an ingress process sends to its daemon once a second, for `/metrics`. All field
// names are wire names, because the ingress may be of an older build than the daemon.

import * as z from 'zod'

/**
 * Totals since the ingress process started, for the listeners, tasks and peers of its current
 * routes. Each list is limited by `maxSeries`; further series are summed under `othersId`.
 */
export interface IngressCounts {
  /** Client traffic, by `listenerKey`. */
  readonly ports: readonly KeyedTrafficCount[]
  /** Traffic into this node's tasks, by task id. */
  readonly tasks: readonly KeyedTrafficCount[]
  /** Requests of HTTP listeners, by `listenerKey`. */
  readonly http: readonly KeyedHttpCount[]
  /** Requests of HTTP listeners to each local or remote task, by `listenerTaskKey`. */
  readonly httpTasks: readonly KeyedHttpCount[]
  /** Tunnel traffic, by the peer's node id. */
  readonly peers: readonly KeyedPeerCount[]
}

/** The id of the series that sums everything beyond a cardinality limit. */
export const othersId = 'others'

/** Counters of TCP connections or UDP flows. */
export interface TrafficCount {
  readonly opened: number
  /** Gauge: open now. */
  readonly open: number
  /** Connections that never reached a task. */
  readonly failed: number
  /** `bytesIn` flows from clients to tasks, `bytesOut` from tasks to clients. */
  readonly bytesIn: number
  readonly bytesOut: number
  /** Datagrams dropped in either direction because a buffer was full. */
  readonly dropped: number
}

/** Counters of HTTP requests. */
export interface HttpCount {
  readonly requests: number
  /** Gauge: requests without a complete response. */
  readonly inFlight: number
  readonly retries: number
  readonly ejections: number
  readonly latencySumMs: number
  /** Responses, indexed by the first digit of the status code. */
  readonly statusClasses: readonly number[]
  /** One bucket for each of `latencyBoundsMs`, plus one for the rest. Not cumulative. */
  readonly latencies: readonly number[]
  /** In the order of `failureKinds`. */
  readonly failures: readonly number[]
}

/** Counters of the tunnels to and from one other node. */
export interface PeerCount {
  /** Streams and UDP flows that either side opened. */
  readonly opened: number
  /** Gauge: open now. */
  readonly open: number
  /** Streams that were refused with a GONE frame. */
  readonly gone: number
  readonly bytesIn: number
  readonly bytesOut: number
  readonly pings: number
  /** PING frames whose PONG did not arrive in time. */
  readonly latePings: number
}

/** A `TrafficCount` with the id of its series. */
export type KeyedTrafficCount = TrafficCount & { readonly id: string }
/** An `HttpCount` with the id of its series. */
export type KeyedHttpCount = HttpCount & { readonly id: string }
/** A `PeerCount` with the id of its series. */
export type KeyedPeerCount = PeerCount & { readonly id: string }

/** Upper bounds of the latency histogram, in milliseconds; the last bucket has none. */
export const latencyBoundsMs: readonly number[] = [
  1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000,
]

/**
 * Why a request got a local reply or no complete response. The order is part of the wire format,
 * and the strings are values of the metric label `reason`.
 */
export const failureKinds = [
  'bad-request',
  'client-timeout',
  'client-gone',
  'no-task',
  'connect',
  'exhausted',
  'broken-answer',
  'answer-timeout',
] as const

/** One of `failureKinds`. */
export type FailureKind = (typeof failureKinds)[number]

/**
 * Identifies a listener. It includes the service, so counters restart when a port changes hands.
 */
export interface ListenerKey {
  readonly serviceId: string
  readonly protocol: 'tcp' | 'udp'
  readonly port: number
}

/** Formats the id of a listener's series: `<service id>/<protocol>/<port>`. */
export const listenerKey = ({ serviceId, protocol, port }: ListenerKey): string =>
  `${serviceId}/${protocol}/${port}`

/** Formats the id of the series of one task behind a listener: `<listener key>/<task id>`. */
export const listenerTaskKey = (listener: ListenerKey, task: string): string =>
  `${listenerKey(listener)}/${task}`

/** The inverse of `listenerKey` and `listenerTaskKey`. Returns null for `othersId`. */
export function parseListenerKey(
  id: string,
): (ListenerKey & { readonly task: string | null }) | null {
  const match = /^([^/]*)\/(tcp|udp)\/(\d{1,5})(?:\/(.+))?$/.exec(id)
  if (match === null) return null
  const protocol = match[2] === 'udp' ? 'udp' : 'tcp'
  return { serviceId: match[1] ?? '', protocol, port: Number(match[3]), task: match[4] ?? null }
}

/** The maximum number of series in each list. It bounds the cost of scraping one node. */
export const maxSeries = {
  ports: 512,
  tasks: 512,
  http: 256,
  httpTasks: 256,
  peers: 256,
} as const satisfies Record<keyof IngressCounts, number>

const count = z.number().min(0)
const id = z.string().max(256)
const traffic = z.object({
  id,
  opened: count,
  open: count,
  failed: count,
  bytesIn: count,
  bytesOut: count,
  dropped: count,
})
const http = z.object({
  id,
  requests: count,
  inFlight: count,
  retries: count,
  ejections: count,
  latencySumMs: count,
  statusClasses: z.array(count).length(6),
  latencies: z.array(count).length(latencyBoundsMs.length + 1),
  failures: z.array(count).length(failureKinds.length),
})
const peer = z.object({
  id,
  opened: count,
  open: count,
  gone: count,
  bytesIn: count,
  bytesOut: count,
  pings: count,
  latePings: count,
})

/** Validates `IngressCounts`. Each list has one extra entry for `othersId`. */
export const ingressCountsSchema: z.ZodType<IngressCounts> = z.object({
  ports: z.array(traffic).max(maxSeries.ports + 1),
  tasks: z.array(traffic).max(maxSeries.tasks + 1),
  http: z.array(http).max(maxSeries.http + 1),
  httpTasks: z.array(http).max(maxSeries.httpTasks + 1),
  peers: z.array(peer).max(maxSeries.peers + 1),
})

// The daemon itself keeps the counters below. They are never serialised.

/** The drains of one service's tasks on this node. */
export interface DrainCount {
  started: number
  /** Drains that reached their deadline with connections still open. */
  overdue: number
}

/** Drain counters since the daemon started, for `/metrics`. */
export interface DrainCounts {
  readonly inProgress: number
  readonly byService: ReadonlyMap<string, Readonly<DrainCount>>
}

/** How often a standby replaced the ingress process, and whether the next standby is ready. */
export interface FailoverCounts {
  readonly failovers: number
  readonly isStandbyReady: boolean
}
