// The responses of `/mesh/stats`. Field names are wire names, in the style of the Engine API.

/** HTTP requests of published HTTP ports and edge routes, counted on the node that accepted them. */
export interface HttpRates {
  readonly RequestsPerSecond: number
  /** The share of requests, 0 to 1, with a 5xx response or with none. Null without requests. */
  readonly ErrorRate: number | null
  /** Time to the response headers, estimated from a histogram. Null without responses. */
  readonly P95Ms: number | null
}

/** What passes the ingress. Traffic between tasks on overlay networks is not included. */
export interface TrafficRates {
  /** Null for a service that has neither an HTTP port nor an HTTP route. */
  readonly Http: HttpRates | null
  /** Open TCP connections and UDP flows to tasks. HTTP clients share pooled connections. */
  readonly Connections: number
  readonly ConnectionsPerSecond: number
  /** From clients towards tasks. */
  readonly ReceivedBytesPerSecond: number
  readonly SentBytesPerSecond: number
}

/** CPU and memory in use. */
export interface UsageStats {
  /** 1 is one fully used CPU. Null until there are two samples. */
  readonly Cpus: number | null
  /** Without reclaimable page cache, as in `docker stats`. */
  readonly MemoryBytes: number
}

/** The current load of a service: the sum over all nodes that responded. */
export interface ServiceStats {
  readonly ServiceID: string
  readonly Name: string
  readonly RunningTasks: number
  /** Null if the ingress carries nothing for the service: it has no published port and no route. */
  readonly Traffic: TrafficRates | null
  /**
   * For a sparkline: the last 5 minutes in 30 steps, oldest first. It is in requests per second for
   * an HTTP service, and in bytes per second for another. Empty if there was no traffic.
   */
  readonly Trend: readonly number[]
  /** Null if no task was measured. */
  readonly Usage: UsageStats | null
}

/** The current load of a running task. `Traffic` and `Usage` are null as for its service. */
export interface TaskStats {
  readonly TaskID: string
  readonly ServiceID: string
  readonly NodeID: string
  /** `web.1`, or `web.<node name>` for a global service. */
  readonly Name: string
  readonly Traffic: TrafficRates | null
  readonly Usage: UsageStats | null
}

/** The load of a node's machine, including what does not run in tasks. */
export interface NodeStats {
  readonly NodeID: string
  readonly Name: string
  /** Null if the node is among `Missing`. */
  readonly Usage: UsageStats | null
  readonly Capacity: { readonly Cpus: number; readonly MemoryBytes: number } | null
}

/** A node whose part is not in a response. */
export interface MissingNode {
  readonly NodeID: string
  readonly Name: string
  /** Completes a sentence that starts with the node's name: `is down`. */
  readonly Error: string
}

/** `GET /mesh/stats`. Rates are averages over the last 12 seconds. */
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
  /** Null as in `TrafficRates`. */
  readonly Http: PerStep<HttpRates> | null
  readonly Missing: readonly MissingNode[]
}

type PerStep<Rates> = { readonly [Name in keyof Rates]: readonly Rates[Name][] }
