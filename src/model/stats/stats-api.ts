// The responses of `/mesh/stats`. Field names are wire names, in the style of the Engine API.

/** HTTP requests of published HTTP ports, edge routes and `mesh.http`, counted on the node that accepted them. */
export interface HttpRates {
  readonly RequestsPerSecond: number
  /** The share of requests, 0 to 1, with a 5xx response or with none. Null without requests. */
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

/** CPU and memory in use. */
export interface UsageStats {
  /** The CPU in use, where 1 is one fully used CPU. Null until there are two samples. */
  readonly Cpus: number | null
  /** The memory in use, without reclaimable page cache, as in `docker stats`. */
  readonly MemoryBytes: number
}

/** The current load of a service: the sum over all nodes that responded. */
export interface ServiceStats {
  readonly ServiceID: string
  readonly Name: string
  readonly RunningTasks: number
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
  readonly Nodes: readonly NodeStats[]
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

type PerStep<Rates> = { readonly [Name in keyof Rates]: readonly Rates[Name][] }
