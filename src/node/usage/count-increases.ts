// Turns the totals in two reports of an ingress into the load between them.
import type { Load } from '#model/stats/load.ts'
import type { DownstreamCount, HttpCount, TrafficCount } from '#wire/ingress-counts.ts'
import { failureKinds, isClientFailure, othersId } from '#wire/ingress-series.ts'

/** How to read the counters of one kind of series. */
interface Totals<Count> {
  /** A number that changes whenever `load` does. It spares an idle series the allocation. */
  activity(count: Count): number
  load(count: Count): Load
}

const isServerFailure = failureKinds.map((kind) => !isClientFailure(kind))

const addServerFailure = (sum: number, count: number, kind: number): number =>
  isServerFailure[kind] === true ? sum + count : sum

const errorsOf = ({ failures, statusClasses }: HttpCount): number =>
  failures.reduce(addServerFailure, statusClasses[5] ?? 0)

const add = (sum: number, count: number): number => sum + count

function requestLoadOf(count: HttpCount, errors: number): Load {
  const { requests, latencies, statusClasses, latencySumMs } = count
  const ended = statusClasses.reduce(add)
  return [requests, errors, 0, 0, 0, 0, ...latencies, ...statusClasses, ended, latencySumMs]
}

/** Reads the requests that were sent to a task. */
export const hostTotals: Totals<HttpCount> = {
  activity: (count) => count.requests + count.latencySumMs + errorsOf(count),
  load: (count) => requestLoadOf(count, errorsOf(count)),
}

/** Reads the requests of a route or a port. */
export const downstreamTotals: Totals<DownstreamCount> = {
  activity: ({ requests, errors, statusClasses }) => statusClasses.reduce(add, requests + errors),
  load: (count) => requestLoadOf(count, count.errors),
}

/** Reads the connections and bytes of a task or a port. */
export const trafficTotals: Totals<TrafficCount> = {
  activity: ({ opened, bytesIn, bytesOut }) => opened + bytesIn + bytesOut,
  load: ({ opened, bytesIn, bytesOut }) => [0, 0, opened, 0, bytesIn, bytesOut],
}

/**
 * Visits the series whose totals grew between two reports. One whose totals fell is skipped once:
 * it is a sum over worker threads, of which only some may have started again from zero.
 */
export function eachIncrease<Count>(
  totals: Totals<Count>,
  before: readonly (Count & { readonly id: string })[] | undefined = [],
  after: readonly (Count & { readonly id: string })[] | undefined = [],
  visit: (id: string, increase: Load) => void,
): void {
  let byId: Map<string, Count> | undefined
  after.forEach((count, at) => {
    const { id } = count
    const previous =
      before[at]?.id === id
        ? before[at]
        : (byId ??= new Map(before.map((each) => [each.id, each]))).get(id)
    // A series that was summed under `othersId` until now brings its old totals with it.
    if (previous === undefined && before.at(-1)?.id === othersId) return
    if (totals.activity(count) === (previous === undefined ? 0 : totals.activity(previous))) return
    const base = previous === undefined ? [] : totals.load(previous)
    const increase = totals.load(count).map((total, field) => total - (base[field] ?? 0))
    if (increase.every((value) => value >= 0)) visit(id, increase)
  })
}
