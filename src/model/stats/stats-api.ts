// The responses of `/mesh/stats`. Field names are wire names, in the style of the Engine API.
import type { userKinds } from '../observed.ts'

/** HTTP requests of published HTTP ports, edge routes and `mesh.http`, counted on the node that accepted them. */
export interface HttpRates {
  readonly RequestsPerSecond: number
  /** The share of requests, 0 to 1, with a 5xx or a broken response. Null without requests. */
  readonly ErrorRate: number | null
  /**
   * The 95th percentile of the time to the response headers, estimated from a histogram. Null
   * without responses.
   */
  readonly P95Ms: number | null
}

/**
 * The rates of the traffic that passes the ingress. Traffic between tasks on overlay networks is
 * included only with `mesh.http`.
 */
export interface TrafficRates {
  /**
   * The rates of HTTP requests. Null for a service that has neither an HTTP port nor an HTTP route.
   */
  readonly Http: HttpRates | null
  /** Open TCP connections and UDP flows to tasks. HTTP clients share pooled connections. */
  readonly Connections: number
  readonly ConnectionsPerSecond: number
  /** The bytes per second from clients towards tasks. */
  readonly ReceivedBytesPerSecond: number
  readonly SentBytesPerSecond: number
}

/** A figure for each class of status. `None`: the client left before any response. */
export type ByStatus<Value> = Readonly<
  Record<'1xx' | '2xx' | '3xx' | '4xx' | '5xx' | 'None', Value>
>

/**
 * How the latest requests of the last 5 minutes have ended. `failing`: a third or more with an error.
 * `degraded`: over 5 %. `unanswered`: most clients left before any response.
 */
export type ServingState = 'served' | 'degraded' | 'unanswered' | 'failing'

/** The numbers of requests in a period, by what their clients got. */
export interface RequestCounts {
  readonly Requests: number
  /**
   * The requests with a 5xx response, or with a response that the server broke off. Those to a service
   * that was stopped or scaled to 0 at the time are no errors, here and in every rate.
   */
  readonly Errors: number
  readonly Statuses: ByStatus<number>
}

/** Requests as their clients saw them, whether a task or the ingress itself has answered. */
export interface RequestStats extends HttpRates {
  /** The counts of the last 5 minutes. */
  readonly Recent: RequestCounts
  /** The requests per second of those 5 minutes, as in `ServiceStats.Trend`. */
  readonly Trend: readonly number[]
  /** Null if no request has ended in those 5 minutes. */
  readonly Serving: ServingState | null
}

/** The traffic of the whole cluster. Each request is in either `Clients` or `Internal`. */
export interface TotalStats {
  /** The requests to the edge and to published HTTP ports. */
  readonly Clients: RequestStats
  /** The calls through `mesh.http`, and the edge's own requests for logins and error pages. */
  readonly Internal: RequestStats
  /** The bytes per second on all published ports and entry points, in both directions. */
  readonly BytesPerSecond: number
}

/** Stands for a router in the figures of the requests that the edge has answered without a route. */
export const unroutedName = '(none)'

/** A task, a container or an outside server that did much worse than its peers in the last 2 minutes. */
export interface ReplicaOutlier {
  /** As in `TaskStats`, or in `BackendStats.Targets`. */
  readonly Name: string
  readonly Kind: 'slow' | 'failing'
}

/** The requests of an HTTP router, over both HTTP and HTTPS. */
export interface RouteStats extends RequestStats {
  /** Its name in `GET /mesh/routes`, or `unroutedName`. */
  readonly Name: string
  /** The outliers among its targets. Absent if there is none. */
  readonly Outliers?: readonly ReplicaOutlier[]
}

/** The traffic of a published port or an entry point. `Connections` are those of clients. */
export interface PortStats extends TrafficRates {
  /** Empty for an entry point of the edge, whose requests are in `RouteStats`. */
  readonly ServiceID: string
  readonly Port: number
  readonly Protocol: string
  /** Null unless it is an HTTP port with requests in the last 5 minutes. */
  readonly Http: RequestStats | null
}

/** The stand-alone containers, or the servers outside the cluster, to which routes lead. */
export interface BackendStats {
  /** The name of the container, of its Compose service, or of the service in the dynamic file. */
  readonly Name: string
  readonly Kind: 'container' | 'server'
  /** The connections and bytes are 0 for servers, which are not measured. */
  readonly Traffic: TrafficRates | null
  /** Each container or server, named as in `Targets` of `GET /mesh/routes`. */
  readonly Targets: readonly { readonly Name: string; readonly Traffic: TrafficRates | null }[]
}

/** CPU and memory in use. */
export interface UsageStats {
  /** The CPU in use, where 1 is one fully used CPU. Null until there are two samples. */
  readonly Cpus: number | null
  /** The memory in use, without reclaimable page cache, as in `docker stats`. */
  readonly MemoryBytes: number
}

/** What one user takes of a machine's CPU and memory. */
export interface NamedUsage {
  /** `container` is a container that is no task, and `rest` is all that runs outside of containers. */
  readonly Kind: (typeof userKinds)[number]
  /** The name of the service or the container. Empty for the other kinds. */
  readonly Name: string
  readonly Usage: UsageStats
}

/** Returns the name of a user of CPU and memory for a table or a legend. */
export function nameOfUser({ Kind, Name }: Pick<NamedUsage, 'Kind' | 'Name'>): string {
  const names = {
    service: Name,
    container: `${Name} (container)`,
    builds: '(builds)',
    rest: '(rest of the machine)',
  }
  return names[Kind]
}

/** The current load of a service: the sum over all nodes that responded. */
export interface ServiceStats {
  readonly ServiceID: string
  readonly Name: string
  readonly RunningTasks: number
  /** The tasks that ran on a node that is silent now, and are not replaced yet. Absent if there is none. */
  readonly UnknownTasks?: number
  /** The service's traffic through the ingress. Null if it has no published port and no route. */
  readonly Traffic: TrafficRates | null
  /** The sum of its tasks' `OverlayConnections`. */
  readonly OverlayConnections?: number
  /**
   * The traffic of the last 5 minutes in 30 steps, oldest first, for a sparkline. It is in requests
   * per second for an HTTP service, and in bytes per second for another. Empty if there was no
   * traffic.
   */
  readonly Trend: readonly number[]
  /** How its requests have ended. Absent if none has in the last 5 minutes. */
  readonly Serving?: ServingState
  /** Set if one of its routes answers 503 to all clients, because it could not be built. */
  readonly HasClosedRoute?: true
  /** The outliers among its tasks. Absent if there is none. */
  readonly Outliers?: readonly ReplicaOutlier[]
  /** The CPU and memory of all its tasks together. Null if no task was measured. */
  readonly Usage: UsageStats | null
}

/** The current load of a running task. `Traffic` and `Usage` are null as for its service. */
export interface TaskStats {
  readonly TaskID: string
  readonly ServiceID: string
  readonly NodeID: string
  /** The task's name: `web.1`, or `web.<node name>` for a global service. */
  readonly Name: string
  readonly Traffic: TrafficRates | null
  /** The open TCP connections from other containers that do not pass the ingress. Absent if not counted. */
  readonly OverlayConnections?: number
  readonly Usage: UsageStats | null
}

/** The load of a node's machine, including what does not run in tasks. */
export interface NodeStats {
  readonly NodeID: string
  readonly Name: string
  /** The CPU and memory in use on the machine. Null if the node is among `Missing`. */
  readonly Usage: UsageStats | null
  readonly Capacity: { readonly Cpus: number; readonly MemoryBytes: number } | null
}

/** A node whose part is not in a response. */
export interface MissingNode {
  readonly NodeID: string
  readonly Name: string
  /** Why the node is missing, as a phrase that follows its name, such as `is down`. */
  readonly Error: string
}

/**
 * The response of `GET /mesh/stats`: the current load of services, tasks and nodes. Rates are
 * averages over the last 12 seconds.
 */
export interface ClusterStats {
  /** Every service, or the one that `?service=` names. */
  readonly Services: readonly ServiceStats[]
  /** The running tasks of those services. Empty without `?tasks=1` or `?service=`. */
  readonly Tasks: readonly TaskStats[]
  /** All that runs on the nodes besides tasks. Only with `?tasks=1`, and not with `?service=`. */
  readonly Others?: readonly (NamedUsage & { readonly NodeID: string })[]
  readonly Nodes: readonly NodeStats[]
  /** This field and the next three are absent with `?service=`. */
  readonly Totals?: TotalStats
  /** The routers with requests in the last 5 minutes. Each node counts up to 1,024 one by one. */
  readonly Routes?: readonly RouteStats[]
  /** The ports with traffic. */
  readonly Ports?: readonly PortStats[]
  readonly Backends?: readonly BackendStats[]
  readonly Missing: readonly MissingNode[]
}

/**
 * `GET /mesh/stats/services/{id or name}`: the traffic of the last 15 minutes. Each array has one
 * value for each step, oldest first, and the last step ends at the time of the response.
 */
export interface ServiceHistory extends PerStep<Omit<TrafficRates, 'Http'>> {
  readonly ServiceID: string
  readonly StepSeconds: number
  /**
   * The HTTP rates of each step. Null for a service that has neither an HTTP port nor an HTTP
   * route.
   */
  readonly Http: PerStep<HttpRates> | null
  readonly Missing: readonly MissingNode[]
}

/** `GET /mesh/stats/route?name=`: a router's last 15 minutes, in steps as in `ServiceHistory`. */
export interface RouteHistory extends PerStep<HttpRates> {
  readonly Name: string
  readonly StepSeconds: number
  readonly P50Ms: readonly (number | null)[]
  /** The responses per second. */
  readonly Statuses: ByStatus<readonly number[]>
  /** The counts of the whole 15 minutes. */
  readonly Total: RequestCounts
  /**
   * A histogram of the times to the response headers in the whole 15 minutes. `Counts` is not
   * cumulative, and has a last bucket for the times above all bounds.
   */
  readonly Latency: { readonly BoundsMs: readonly number[]; readonly Counts: readonly number[] }
  readonly Missing: readonly MissingNode[]
}

/** The peak of one figure in each step of a day, oldest first. A step without a sample is null. */
export interface UsageSeries {
  readonly Total: readonly (number | null)[]
  /** Of a machine: the three users with the highest peaks, the highest first. */
  readonly Largest: readonly (Pick<NamedUsage, 'Kind' | 'Name'> & {
    readonly Peaks: readonly (number | null)[]
  })[]
}

/** The last day of each figure of `UsageStats`. */
export interface UsagePeaks extends Readonly<Record<keyof UsageStats, UsageSeries>> {
  /** The time since the node's first sample. In a sum, the longest such time. */
  readonly RecordedSeconds?: number | undefined
}

/**
 * `GET /mesh/stats/nodes/{id or name}/usage` and `GET /mesh/stats/services/{id or name}/usage`: the
 * CPU and memory of the last day. Steps begin at multiples of their length.
 */
export interface DailyUsage extends UsagePeaks {
  /** The time of the response, in milliseconds since the epoch. It lies in the last step. */
  readonly AtMs: number
  readonly StepSeconds: number
  /** Of a service: the nodes whose history is shorter than a day, because it begins with their daemon. */
  readonly Partial?: readonly { readonly Name: string; readonly RecordedSeconds: number }[]
  readonly Missing: readonly MissingNode[]
}

type PerStep<Rates> = { readonly [Name in keyof Rates]: readonly Rates[Name][] }
