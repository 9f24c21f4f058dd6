// The latest requests of a route, from the stream of `GET /mesh/tap`, and where their time went.
import type { TapBatch, TappedRequest } from '#model/responses/tap.ts'
import type { ServingState } from '#model/stats/stats-api.ts'
import { findSlowReplicas, medianOf, noticeableMs, slowMs } from '../latency.ts'

/** Most requests in each list. */
const maxListed = 100
const maxSamplesPerTask = 15
const maxSamples = 3000

/** What a page keeps of the stream. Each list has the newest request first. */
export interface RecentRequests {
  readonly all: readonly TappedRequest[]
  /** Failed and slow requests have lists of their own, so that other requests do not displace them. */
  readonly failed: readonly TappedRequest[]
  readonly slow: readonly TappedRequest[]
  /** The last few live answers of each task. The load balancer sends a slow task few requests. */
  readonly samples: readonly TappedRequest[]
  readonly dropped: number
  readonly missing: TapBatch['Missing']
}

export const noRequests: RecentRequests = {
  all: [],
  failed: [],
  slow: [],
  samples: [],
  dropped: 0,
  missing: [],
}

/** Identifies a request. A stream that is opened again repeats the earlier requests. */
export const keyOfRequest = ({ Node, RequestID, Time }: TappedRequest): string =>
  `${Node} ${RequestID || Time}`

/** Adds one line of the stream. */
export function addBatch(
  recent: RecentRequests,
  { Requests, Dropped, Missing }: TapBatch,
): RecentRequests {
  const merge = (
    known: readonly TappedRequest[],
    isWanted: (request: TappedRequest) => boolean,
  ) => {
    const both = [...Requests.filter(isWanted).reverse(), ...known]
    return [...new Map(both.map((it) => [keyOfRequest(it), it])).values()].sort(
      (a, b) => Date.parse(b.Time) - Date.parse(a.Time),
    )
  }
  const byTask = Map.groupBy(
    merge(recent.samples, ({ Task, IsEarlier }) => Task !== '' && !IsEarlier),
    ({ Task }) => Task,
  )
  return {
    all: merge(recent.all, () => true).slice(0, maxListed),
    failed: merge(recent.failed, ({ IsFailed }) => IsFailed).slice(0, maxListed),
    slow: merge(recent.slow, ({ DurationMs }) => DurationMs >= slowMs).slice(0, maxListed),
    samples: [...byTask.values()]
      .flatMap((own) => own.slice(0, maxSamplesPerTask))
      .slice(0, maxSamples),
    dropped: recent.dropped + Dropped,
    missing: Missing,
  }
}

/** Returns the latest failed request, unless the route has recovered. */
export function currentFailureOf(
  { failed }: RecentRequests,
  serving: ServingState | null | undefined,
): TappedRequest | undefined {
  const hasErrors = serving === 'failing' || serving === 'degraded'
  return hasErrors ? failed[0] : undefined
}

/** The median times of a route's parts, by name. */
export interface RouteTimes {
  readonly guardsMs: ReadonlyMap<string, number>
  readonly tasksMs: ReadonlyMap<string, number>
  /** The middlewares that hold requests up noticeably. */
  readonly slowGuards: readonly string[]
  /** The tasks that take much longer than other tasks for the same paths. */
  readonly slowTasks: readonly string[]
}

/** Whether a middleware has answered with an error, as when its login server is down. */
export const hasFailedInMiddleware = ({ Middleware, Task, Status }: TappedRequest): boolean =>
  Middleware !== '' && Task === '' && Status >= 500

const timeInTask = ({ ConnectMs, AnswerMs }: TappedRequest): number => ConnectMs + AnswerMs

/**
 * Sums up how long each middleware and each task has taken for live requests. The earlier requests
 * with which a tap starts do not count, because they are the worst of an hour.
 */
export function timesOf({ all, samples }: RecentRequests): RouteTimes {
  // A request that has passed a middleware without waiting, as with a cached password, counts as 0.
  const passed = all
    .filter((it) => !it.IsEarlier && !hasFailedInMiddleware(it))
    .filter(({ Task, SlowestGuard }) => Task !== '' || SlowestGuard !== '')
  const guardsMs = new Map<string, number>()
  for (const name of new Set(passed.flatMap(({ SlowestGuard }) => SlowestGuard || []))) {
    guardsMs.set(name, medianOf(passed.map((it) => (it.SlowestGuard === name ? it.GuardsMs : 0))))
  }
  const slowGuards = [...guardsMs].flatMap(([name, ms]) => (ms >= noticeableMs ? name : []))

  const byTask = [...Map.groupBy(samples, ({ Task }) => Task)]
  const tasksMs = new Map(byTask.map(([name, own]) => [name, medianOf(own.map(timeInTask))]))
  const slowTasks = findSlowReplicas(tasksMs).filter(
    (name) => !mayHaveSlowPath(samples, name, tasksMs.get(name) ?? 0),
  )
  return { guardsMs, tasksMs, slowGuards, slowTasks }
}

/**
 * Whether a task may only seem slow because of the paths that it got: other tasks are slow for them too,
 * or it is a single path that no other task has got.
 */
function mayHaveSlowPath(
  samples: readonly TappedRequest[],
  task: string,
  medianMs: number,
): boolean {
  const isSlow = (ms: number): boolean => ms > medianMs / 2
  const ownSlow = samples.filter((it) => it.Task === task && isSlow(timeInTask(it)))
  const paths = new Set(ownSlow.map(({ Path }) => Path))
  const ofOthers = samples.filter(({ Task, Path }) => Task !== task && paths.has(Path))
  return ofOthers.length === 0 ? paths.size === 1 : isSlow(medianOf(ofOthers.map(timeInTask)))
}
