// Sums the reports of the nodes.
import type { NodeId } from '#mesh/base/ids.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { deltaOf, sumById, type Series } from '#model/stats/sum-counts.ts'
import type { ServiceLoad, TaskLoad, TrafficReport, VersionCount } from '#model/traffic/figures.ts'

/** The figures of the whole cluster in one round. The maps are by series id. */
export interface FigureRound {
  /** The names of the nodes whose load is unknown. */
  readonly missing: readonly string[]
  /** No node is missing, and none is reporting for the first time. */
  readonly isComplete: boolean
  /** Since the last round, with the current gauges. */
  readonly loads: ReadonlyMap<string, ServiceLoad>
  readonly tasks: ReadonlyMap<string, TaskLoad>
  /** By service id: the time since the last connection to a virtual IP. See `TrafficReport`. */
  readonly virtualIpIdleMs: ReadonlyMap<string, number>
  /** Since the last round. */
  readonly versions: ReadonlyMap<string, VersionCount>
  /** Since each canary began, also under an earlier leader. */
  readonly versionTotals: ReadonlyMap<string, VersionCount>
}

/** What the rules know in one round. */
export interface ControlRound {
  readonly view: ClusterView
  readonly figures: FigureRound
  /** The nodes have read all their figures anew. */
  readonly isFresh: boolean
  /** The leader's wall clock. */
  readonly nowMs: number
  readonly monotonicMs: number
  /** The time since the last round with figures. */
  readonly elapsedMs: number
}

/** Keeps the last report of each node. */
export class ClusterFigures {
  #last = new Map<NodeId, TrafficReport>()
  /** For how many rounds in a row each node has sent no report. */
  #missedRounds = new Map<NodeId, number>()

  /** The first report of a daemon is only the baseline for its next one. */
  read(view: ClusterView, reports: ReadonlyMap<NodeId, TrafficReport>): FigureRound {
    const missing: string[] = []
    const versions: VersionCount[] = []
    const loads: ServiceLoad[] = []
    const missedRounds = new Map<NodeId, number>()
    let hasNewDaemon = false
    const latest = new Map<NodeId, TrafficReport>()
    for (const node of nodesOf(view.catalog)) {
      const before = this.#last.get(node.id)
      const report = reports.get(node.id)
      const known = report ?? before
      if (known !== undefined) latest.set(node.id, known)
      const rounds = (this.#missedRounds.get(node.id) ?? 0) + 1
      if (report === undefined) missedRounds.set(node.id, rounds)
      if (report?.isComplete !== true && !isLost(view, node)) missing.push(node.name)
      hasNewDaemon ||= report !== undefined && before?.epoch !== report.epoch
      if (report === undefined || before?.epoch !== report.epoch) continue
      loads.push(...increases(before.loads, report.loads).map((load) => perRound(load, rounds)))
      versions.push(...increases(before.versions, report.versions))
    }
    this.#last = latest
    this.#missedRounds = missedRounds
    const versionTotals = summed([...latest.values()].flatMap((report) => report.versions))
    const current = [...reports.values()]
    const virtualIps = current.flatMap((report) => report.virtualIps)
    // The most recent use comes last, and so replaces the others.
    virtualIps.sort((left, right) => right.idleMs - left.idleMs)
    return {
      missing,
      isComplete: missing.length === 0 && !hasNewDaemon,
      loads: summed(loads),
      tasks: new Map(current.flatMap(({ tasks }) => tasks.map((task) => [task.id, task] as const))),
      virtualIpIdleMs: new Map(virtualIps.map(({ id, idleMs }) => [id, idleMs])),
      versions: summed(versions),
      versionTotals,
    }
  }
}

/** The ingress of a node whose daemon is down may still carry traffic. */
const isLost = ({ observed }: ClusterView, { id, state }: NodeView): boolean =>
  state === 'down' && observed.dataPath.get(id) !== true

/** The traffic of the rounds that a node missed must not look like a burst. */
const perRound = (load: ServiceLoad, rounds: number): ServiceLoad => ({
  ...load,
  requests: load.requests / rounds,
  finished: load.finished / rounds,
  busyMs: load.busyMs / rounds,
})

function increases<Count extends Series>(
  before: readonly Count[],
  after: readonly Count[],
): Count[] {
  const earlier = summed(before)
  return after.map((count) => deltaOf(count, earlier.get(count.id)))
}

const summed = <Count extends Series>(counts: readonly Count[]): Map<string, Count> =>
  new Map(sumById(counts).map((count) => [count.id, count]))
