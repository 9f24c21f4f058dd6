import type { Clock } from '#mesh/base/clock.ts'
import type { ClusterView } from '#model/observed.ts'
import { LoadHistory } from '#model/stats/load-history.ts'
import { addLoad, loadField, rounded, type Load } from '#model/stats/load.ts'
import { taskById } from '#model/task.ts'
import type { HttpCount, IngressCounts, TrafficCount } from '#wire/ingress-counts.ts'
import {
  failureKinds,
  latencyBoundsMs,
  maxSeries,
  othersId,
  parseListenerKey,
  type FailureKind,
} from '#wire/ingress-series.ts'

/** The steps of a service's history: 15 minutes. */
export const historySteps = 90
/** The length of one step of the history. */
export const stepMs = 10_000

/**
 * Current rates are means over this time. A report is up to a second old, so the error of a rate
 * stays below a twelfth.
 */
const rateWindowMs = 12_000
/** If no report has arrived for this long, the time since then counts as without traffic. */
const maxReportDelayMs = 2000
/** The longest time over which the increase in one report is spread. */
const maxReportSpanMs = 5000

const width = loadField.latencies + latencyBoundsMs.length + 1
const recentShape = { bucketMs: 1000, spanMs: rateWindowMs + maxReportDelayMs, width }

/** The latest report of one ingress process. */
interface LastReport {
  readonly counts: IngressCounts
  readonly atMs: number
  /** Its open connections are in the history up to this time. */
  openUntilMs: number
}

/** Loads per second by id, without the idle ones. */
export interface CurrentLoads {
  readonly services: ReadonlyMap<string, Load>
  readonly tasks: ReadonlyMap<string, Load>
}

/**
 * Turns the totals that this node's ingress processes report into its part of the last 15 minutes.
 * Requests count on the node that accepted them, and connections and bytes on the task's node, so
 * nothing counts twice. It takes 15 KiB for each service with traffic, and has no timer.
 */
export class TrafficRecorder {
  readonly #clock: Clock
  readonly #view: () => ClusterView
  readonly #reports = new Map<object, LastReport>()
  readonly #history = new LoadHistory({
    bucketMs: stepMs / 2,
    spanMs: historySteps * stepMs,
    width,
    maxKeys: maxSeries.ports,
  })
  readonly #services = new LoadHistory({ ...recentShape, maxKeys: maxSeries.ports })
  readonly #tasks = new LoadHistory({
    ...recentShape,
    maxKeys: maxSeries.tasks + maxSeries.httpTasks,
  })
  #firstReportMs: number | null = null
  #lastReportMs = -Infinity

  constructor({ clock, view }: { readonly clock: Clock; readonly view: () => ClusterView }) {
    this.#clock = clock
    this.#view = view
  }

  /** Whether the ingress has more services or tasks than it counts one by one. */
  get overflow(): { readonly services: boolean; readonly tasks: boolean } {
    const all = [...this.#reports.values()].map(({ counts }) => counts)
    return {
      services: all.some(({ http }) => isFull(http, maxSeries.http)),
      tasks: all.some(({ httpTasks }) => isFull(httpTasks, maxSeries.httpTasks)),
    }
  }

  /**
   * Takes a report of the process that `source` identifies, or null if it has gone. The first one
   * only sets the baseline, because an adopted process has been counting for an unknown time.
   */
  record(source: object, counts: IngressCounts | null): void {
    const atMs = this.#clock.monotonicMs()
    const last = this.#reports.get(source)
    if (last !== undefined) this.#recordOpen(last, atMs)
    if (counts === null) return void this.#reports.delete(source)
    this.#reports.set(source, { counts, atMs, openUntilMs: atMs })
    this.#firstReportMs ??= atMs
    this.#lastReportMs = atMs
    this.#expire(atMs)
    if (last === undefined) return

    const fromMs = Math.min(atMs - 1, Math.max(last.atMs, atMs - maxReportSpanMs))
    const add = (serviceId: string | undefined, task: string | null | undefined, load: Load) => {
      if (task) this.#tasks.add(task, load, fromMs, atMs)
      if (!serviceId) return
      this.#services.add(serviceId, load, fromMs, atMs)
      this.#history.add(serviceId, load, fromMs, atMs)
    }
    eachIncrease(httpTotals, last.counts.http, counts.http, (id, load) =>
      add(parseListenerKey(id)?.serviceId, null, load),
    )
    eachIncrease(httpTotals, last.counts.httpTasks, counts.httpTasks, (id, load) =>
      add(undefined, parseListenerKey(id)?.task, load),
    )
    eachIncrease(trafficTotals, last.counts.tasks, counts.tasks, (id, load) =>
      add(this.#serviceOf(id), id, load),
    )
  }

  /** Returns the current rates, with the connections that are open now. */
  current(): CurrentLoads {
    const endMs = this.#settle()
    const observedMs = endMs - (this.#firstReportMs ?? endMs)
    const fromMs = endMs - Math.max(1000, Math.min(rateWindowMs, observedMs))
    const read = (history: LoadHistory): Map<string, number[]> => {
      const loads = history.keys().map((id) => [id, history.perSecond(id, fromMs, endMs)] as const)
      return new Map(loads.filter(([, load]) => load.length > 0))
    }

    const services = read(this.#services)
    const tasks = read(this.#tasks)
    for (const { counts } of this.#reports.values()) {
      for (const { id, open } of counts.tasks) {
        const serviceId = open === 0 ? undefined : this.#serviceOf(id)
        if (serviceId === undefined) continue
        addLoad(tasks, id, openLoad(open))
        addLoad(services, serviceId, openLoad(open))
      }
    }
    return { services, tasks }
  }

  /** The services that had traffic within the last 15 minutes. */
  activeServices(): string[] {
    this.#settle()
    return this.#history.keys()
  }

  /** Returns the load per second of a service in each of the last `steps` steps, oldest first. */
  history(serviceId: string, steps: number): Load[] {
    const startMs = this.#settle() - steps * stepMs
    return Array.from({ length: steps }, (_, step) =>
      this.#history
        .perSecond(serviceId, startMs + step * stepMs, startMs + (step + 1) * stepMs)
        .map(rounded),
    )
  }

  /** Returns the time up to which the traffic is known, after bringing the history up to it. */
  #settle(): number {
    const endMs = Math.max(this.#lastReportMs, this.#clock.monotonicMs() - maxReportDelayMs)
    if (endMs === this.#lastReportMs) return endMs
    for (const report of this.#reports.values()) this.#recordOpen(report, endMs)
    this.#expire(endMs)
    return endMs
  }

  /**
   * Adds the open connections of a report to the services' history, up to `toMs`. The history holds
   * open connections multiplied by seconds, so their rate is their mean.
   */
  #recordOpen(report: LastReport, toMs: number): void {
    const fromMs = report.openUntilMs
    if (toMs - fromMs < 1) return
    report.openUntilMs = toMs
    for (const { id, open } of report.counts.tasks) {
      const serviceId = open === 0 ? undefined : this.#serviceOf(id)
      if (serviceId === undefined) continue
      this.#history.add(serviceId, openLoad((open * (toMs - fromMs)) / 1000), fromMs, toMs)
    }
  }

  #expire(nowMs: number): void {
    const { catalog } = this.#view()
    this.#history.expire(nowMs, (id) => catalog.get('service', id) === undefined)
    this.#services.expire(nowMs)
    this.#tasks.expire(nowMs)
  }

  #serviceOf(task: string): string | undefined {
    return taskById(this.#view().catalog, task)?.serviceId
  }
}

const isFull = (list: readonly { readonly id: string }[], limit: number): boolean =>
  list.length > limit

const openLoad = (open: number): Load => [0, 0, 0, open]

/** How to read the counters of one kind of series. */
interface Totals<Count> {
  /** A number that changes whenever `load` does. It spares an idle series the allocation. */
  activity(count: Count): number
  load(count: Count): Load
}

/** The kinds of failure that a client causes, which are not errors of the service. */
const clientFailures: readonly FailureKind[] = ['bad-request', 'client-timeout', 'client-gone']
const isServerFailure = failureKinds.map((kind) => !clientFailures.includes(kind))

const addServerFailure = (sum: number, count: number, kind: number): number =>
  isServerFailure[kind] === true ? sum + count : sum

const errorsOf = ({ failures, statusClasses }: HttpCount): number =>
  failures.reduce(addServerFailure, statusClasses[5] ?? 0)

const httpTotals: Totals<HttpCount> = {
  activity: (count) => count.requests + count.latencySumMs + errorsOf(count),
  load: (count) => [count.requests, errorsOf(count), 0, 0, 0, 0, ...count.latencies],
}

const trafficTotals: Totals<TrafficCount> = {
  activity: ({ opened, bytesIn, bytesOut }) => opened + bytesIn + bytesOut,
  load: ({ opened, bytesIn, bytesOut }) => [0, 0, opened, 0, bytesIn, bytesOut],
}

/**
 * Visits the series whose totals grew between two reports. One whose totals fell is skipped once:
 * it is a sum over worker threads, of which only some may have started again from zero.
 */
function eachIncrease<Count>(
  totals: Totals<Count>,
  before: readonly (Count & { readonly id: string })[],
  after: readonly (Count & { readonly id: string })[],
  visit: (id: string, increase: Load) => void,
): void {
  let byId: Map<string, Count> | undefined
  after.forEach((count, at) => {
    const { id } = count
    if (id === othersId) return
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
