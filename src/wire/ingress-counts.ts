// The counters that an ingress process sends to its daemon once a second, for `/metrics`. All field
// names are wire names, because the ingress may be of an older build than the daemon.

import * as z from 'zod'
import type { BouncerCount } from '#model/diagnosis/observations.ts'
import { maxBouncers } from './crowdsec.ts'
import { asData, printable } from '#mesh/base/mesh-error.ts'
import type { IngressError } from '#model/responses/extensions.ts'
import { maxFigure } from '#model/stats/sum-counts.ts'
import { clientCells } from '#model/traffic/client-groups.ts'
import { maxDisruptedServices, type Disruption } from '#model/traffic/disruption.ts'
import { latencyBuckets } from '#model/traffic/figures.ts'
import { maxErrorRows } from './ingress-errors.ts'
import {
  capacityBounds,
  datagramDropReasons,
  dropReasons,
  failureKinds,
  latencyBoundsMs,
  maxSeries,
} from './ingress-series.ts'

const maxErrorTextLength = 256

/**
 * Makes a text of an error row printable, and cuts it to the limit. A client chooses host names and
 * subjects, and a worker can report any text.
 */
const errorText = z
  .string()
  .overwrite((value) => asData(printable(value)).slice(0, maxErrorTextLength))

/** Validates the rows of an `ErrorTable`. */
export const ingressErrorsSchema: z.ZodType<readonly IngressError[]> = z
  .array(
    z.object({
      Status: errorText,
      Reason: errorText,
      Code: z.enum(['no-route', 'from-task']).optional().catch(undefined),
      Target: errorText,
      Detail: errorText,
      Client: errorText,
      Count: z.int().min(0),
      LastAtMs: z.number().min(0).max(8e15),
    }),
  )
  .max(maxErrorRows)

/** Validates a counter, a gauge or a rate that an ingress or another node reports. */
export const figureSchema = z.number().min(0).max(maxFigure)

const count = figureSchema
const counts = (length: number) => z.array(count).length(length).readonly()

const trafficCount = z.object({
  opened: count,
  /** Gauge: the connections or flows that are open now. */
  open: count,
  /** Connections that never reached a task. */
  failed: count,
  /** `bytesIn` flows from clients to tasks, `bytesOut` from tasks to clients. */
  bytesIn: count,
  bytesOut: count,
  /** Datagrams dropped in either direction for any reason. */
  dropped: count,
  /** The same by cause, in the order of `datagramDropReasons`. */
  drops: counts(datagramDropReasons.length),
})

const httpCount = z.object({
  requests: count,
  /** Gauge: requests without a complete response. */
  inFlight: count,
  retries: count,
  ejections: count,
  latencySumMs: count,
  /** Responses, indexed by the first digit of the status code. */
  statusClasses: counts(6),
  /**
   * A histogram of response times, with one bucket for each of `latencyBoundsMs` and one for the
   * rest. It is not cumulative.
   */
  latencies: counts(latencyBoundsMs.length + 1),
  /** Failed requests by cause, in the order of `failureKinds`. */
  failures: counts(failureKinds.length),
})

const peerCount = z.object({
  /** Streams and UDP flows that either side opened. */
  opened: count,
  /** Gauge: the streams and flows that are open now. */
  open: count,
  /** Streams that were refused with a GONE frame. */
  gone: count,
  bytesIn: count,
  bytesOut: count,
  pings: count,
  /** PING frames whose PONG did not arrive in time. */
  latePings: count,
  /** The PONG frames, and the sum of their round trips. */
  pongs: count,
  roundTripSumMs: count,
  /** The size of the overlay packets, which have connections of their own. */
  packetBytesIn: count,
  packetBytesOut: count,
  /** Datagrams from the peer whose flow had ended here. */
  lateDatagrams: count,
})

const networkCount = z.object({
  /**
   * Packets from other nodes; `packetsOut` counts the packets to them. A TCP packet of up to 64 KiB
   * that the kernel segments counts once.
   */
  packetsIn: count,
  packetsOut: count,
  /** The total size of the IP packets received; `bytesOut` counts the packets sent. */
  bytesIn: count,
  bytesOut: count,
  /** Dropped packets by cause, in the order of `dropReasons`. */
  drops: counts(dropReasons.length),
})

const pendingCount = z.object({
  id: z.string().max(256),
  /** Gauge: the requests and connections that wait for a task now. */
  open: count,
  /** Those whose wait has ended, with or without a task, and the sum of their waits. */
  ended: count,
  waitSumMs: count,
})

/** Counters of the pending requests of one service. */
export type PendingCount = Readonly<z.infer<typeof pendingCount>>
/** Counters of the packets of one overlay network. */
export type NetworkCount = Readonly<z.infer<typeof networkCount>>
/** Counters of TCP connections or UDP flows. */
export type TrafficCount = Readonly<z.infer<typeof trafficCount>>
/** Counters of HTTP requests. */
export type HttpCount = Readonly<z.infer<typeof httpCount>>
/** Counters of the tunnels to and from one other node. */
export type PeerCount = Readonly<z.infer<typeof peerCount>>
/** An `HttpCount` with the id of its series. */
export type KeyedHttpCount = HttpCount & { readonly id: string }

const id = z.string().max(256)

const downstreamCount = httpCount.extend({
  id,
  /** Valid requests with a 5xx response, or one that the server broke off. */
  errors: count,
})

/**
 * Counters of what clients got, with the proxy's own responses. Each request is in exactly one such
 * series. `statusClasses[0]` counts the clients that left before any response.
 */
export type DownstreamCount = Readonly<z.infer<typeof downstreamCount>>

/**
 * Maximum number of keys in the counts of DNS queries. It exceeds the length of `dnsResults`, which
 * another release may extend.
 */
const maxDnsResults = 64

const refusalCount = z.object({
  /** A `RefusalReason`. Another build may have others. */
  reason: id,
  count,
  /**
   * The wall-clock time of the last refusal. `lastSource` is its client's address or its peer's
   * node id.
   */
  lastAtMs: count,
  lastSource: id,
})

/** Validates `LoadCounts`. */
export const loadCountsSchema = z.object({
  /** Gauges: the sockets or requests of the node, and how many it can hold. */
  slots: count,
  maxSlots: count,
  bound: z.enum(capacityBounds),
  /** Gauge: the memory that large request heads count as. */
  headBytes: count,
  /** What the limits have refused, with an entry only for each reason that has occurred. */
  refusals: z.array(refusalCount).max(64).readonly(),
})

/** The refusals for one reason. */
export type RefusalCount = Readonly<z.infer<typeof refusalCount>>
/** How full the ingress is, and what its limits have refused. */
export type LoadCounts = Readonly<z.infer<typeof loadCountsSchema>>

/**
 * Returns the schema of a list with room for `limit` series, and for the series named `othersId`.
 */
const seriesList = <Series extends z.ZodType>(series: Series, limit: number) =>
  z
    .array(series)
    .max(limit + 1)
    .readonly()

/** Validates a list of `VersionCount`. */
export const versionCountsSchema = seriesList(
  z.object({
    id,
    requests: count,
    errors: count,
    latencies: counts(latencyBuckets),
    refused: count,
    rejected: count,
    noResponse: count,
    late: count,
    redirected: count,
    unfinished: count,
    finished: count,
    empty: count,
    clients: counts(clientCells),
  }),
  maxSeries.versions,
)

/** Validates a list of `ServiceLoad`. */
export const serviceLoadsSchema = seriesList(
  z.object({
    id,
    requests: count,
    finished: count,
    busyMs: count,
    inFlight: count,
    opened: count,
    open: count,
  }),
  maxSeries.loads,
)

/** Validates the rows of a `DisruptionTable`. */
export const disruptionsSchema: z.ZodType<readonly Disruption[]> = z
  .array(
    z.object({
      ServiceID: id,
      CutResponses: count,
      ClosedStreams: count,
      DrainingResponses: z.number().min(-maxFigure).max(maxFigure),
      BegunWaits: count,
      EndedWaits: count,
      LongestWaitMs: count,
      FailedRequests: count,
    }),
  )
  .max(maxDisruptedServices)

/** Validates a list of `BouncerCount`. */
export const bouncerCountsSchema: z.ZodType<readonly BouncerCount[]> = z
  .array(
    z.object({
      server: id,
      banned: count,
      blocked: count,
      unchecked: count,
      challengedAtMs: count.exactOptional(),
      askedAtMs: count,
      failure: id.nullable(),
      list: z
        .object({
          size: count,
          failure: id.nullable(),
          isClosed: z.boolean(),
        })
        .exactOptional(),
    }),
  )
  .max(maxBouncers)

/** Validates `IngressCounts`. */
export const ingressCountsSchema = z.object({
  /** Client traffic, by `listenerKey`. */
  ports: seriesList(trafficCount.extend({ id }), maxSeries.ports),
  /** Traffic into this node's tasks, by task id. */
  tasks: seriesList(trafficCount.extend({ id }), maxSeries.tasks),
  /** Requests that were forwarded to an upstream, by the id of its series. */
  http: seriesList(httpCount.extend({ id }), maxSeries.http),
  /** Requests of HTTP listeners to each local or remote task, by `listenerTaskKey`. */
  httpTasks: seriesList(httpCount.extend({ id }), maxSeries.httpTasks),
  /** Requests of the edge, by `routeKey`. This list and the next two are absent if empty. */
  routes: seriesList(downstreamCount, maxSeries.routes).exactOptional(),
  /** Requests of published HTTP ports, by `listenerKey`. */
  httpPorts: seriesList(downstreamCount, maxSeries.httpPorts).exactOptional(),
  /** Calls through `mesh.http` and subrequests of middlewares, by the id of the upstream's series. */
  httpCalls: seriesList(downstreamCount, maxSeries.httpCalls).exactOptional(),
  /** Tunnel traffic, by the peer's node id. */
  peers: seriesList(peerCount.extend({ id }), maxSeries.peers),
  /** DNS queries, by result. The main thread adds them to the counts of the workers. */
  dns: z
    .record(id, count)
    .refine((results) => Object.keys(results).length <= maxDnsResults)
    .readonly()
    .exactOptional(),
  /** Overlay packets, by the name of the network. Absent if there is none. */
  networks: seriesList(networkCount.extend({ id }), maxSeries.networks).exactOptional(),
  /** The traffic of both versions of each canary. Absent if there is none. */
  versions: versionCountsSchema.exactOptional(),
  /** The traffic of services that sleep or scale, by their ids. Absent if there is none. */
  loads: serviceLoadsSchema.exactOptional(),
  /** The clients that wait for a task, by the ids of the services that have had any. */
  pending: seriesList(pendingCount, maxSeries.pending).exactOptional(),
  /**
   * How full the ingress is, and what its limits have refused. Absent until a worker has reported.
   */
  load: loadCountsSchema.exactOptional(),
  /**
   * The requests and handshakes that have failed since the previous report, so that a quiet ingress
   * sends none.
   */
  errors: ingressErrorsSchema.exactOptional(),
  /** What stopping tasks have cost the clients since the previous report. Absent if nothing. */
  disruptions: disruptionsSchema.exactOptional(),
  /** The servers of CrowdSec that the routes ask. Absent if there is none. */
  bouncers: bouncerCountsSchema.exactOptional(),
  /** The servers outside the cluster that fail their health checks. Absent if there is none. */
  failingServers: z
    .array(z.tuple([id, id]).readonly())
    .max(maxSeries.failingServers)
    .readonly()
    .exactOptional(),
})

/**
 * Totals since the ingress process started, for the listeners, tasks and peers of its current
 * routes. Each list is limited by `maxSeries`; further series are summed under `othersId`.
 */
export type IngressCounts = Readonly<z.infer<typeof ingressCountsSchema>>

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
