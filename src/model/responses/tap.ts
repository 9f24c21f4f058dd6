// The query and the stream of `GET /mesh/tap`.
import type { MissingNode } from '../stats/stats-api.ts'

/** Selects requests. A request must match every parameter that is given. */
export type TapQuery = {
  /** A service, a container, or else a host. */
  target?: string | undefined
  /** The name of a route, as `GET /mesh/routes` lists it. */
  route?: string | undefined
  /** Statuses and classes, such as `404,5xx`. */
  status?: string | undefined
  /** The start of the path. */
  path?: string | undefined
  /** An address, a subnet, or the name of a calling service. */
  client?: string | undefined
  /** The shortest duration, such as `500ms`. */
  'min-duration'?: string | undefined
  /** Unix seconds. Like `id`, each selects among the kept requests, and the stream then has one batch. */
  since?: string | undefined
  until?: string | undefined
  /** A request id, as on an error page. */
  id?: string | undefined
}

/** Whether a query asks for the kept requests, and not for live ones. */
export const isLookup = ({ since, until, id }: TapQuery): boolean => Boolean(since || until || id)

/** Where a request's time went. The parts add up to its duration. */
export interface TapPhases {
  /** In the route's middlewares, such as a login server. */
  readonly GuardsMs: number
  /** Waiting until a task was ready. */
  readonly WaitMs: number
  /** Connecting to the task, including attempts that failed. */
  readonly ConnectMs: number
  /** From then until the head of the task's response. It includes an upload. */
  readonly AnswerMs: number
  /** From then until the end of the response. */
  readonly SendMs: number
}

/** One HTTP request that has ended. Its texts are printable ASCII, and empty where they do not apply. */
export interface TappedRequest extends TapPhases {
  /** When the request ended, in RFC 3339. */
  readonly Time: string
  /** The name of the node that answered the client. */
  readonly Node: string
  /** The X-Request-Id that the ingress has made for the request. */
  readonly RequestID: string
  /** The client's address. */
  readonly Client: string
  /** The calling service of an internal call. */
  readonly Caller: string
  readonly Method: string
  readonly Host: string
  /** The path, and the query without its values: `/search?q=&page=`. */
  readonly Path: string
  /** The first 256 bytes of `User-Agent`. Null if it was not recorded, because the request began before the tap. */
  readonly UserAgent: string | null
  /** 499 if the client left before the response. */
  readonly Status: number
  readonly Route: string
  readonly Service: string
  /** The task, container or server that got the request last, such as `web.2`. */
  readonly Task: string
  readonly TaskNode: string
  /** The middleware that answered instead of a task, or that the request was still waiting for. */
  readonly Middleware: string
  /** The middleware that took most of `GuardsMs`. */
  readonly SlowestGuard: string
  /** Why the ingress itself answered, or why the response is incomplete. */
  readonly Reason: string
  readonly Retries: number
  readonly DurationMs: number
  /** The figures count it as an error: a valid request got a 5xx, or the server broke its response off. */
  readonly IsFailed: boolean
  /** The request failed or was slow before the tap was opened. */
  readonly IsEarlier: boolean
}

/** One line of the stream, which sends about two each second, also without requests. */
export interface TapBatch {
  /** Oldest first. */
  readonly Requests: readonly TappedRequest[]
  /** How many matching requests were left out since the previous batch. */
  readonly Dropped: number
  /** In a look-up: how many failed or slow requests of the selected sites and time the nodes have not kept, at most. */
  readonly LeftOut?: number
  /** The nodes whose requests this batch lacks. */
  readonly Missing: readonly MissingNode[]
  /** Remarks on the query. Only the first batch has any. */
  readonly Warnings: readonly string[]
}
