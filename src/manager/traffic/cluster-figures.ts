// Checks the report of each node by itself, so that none can cancel the figures of another.
import type { NodeId } from '#mesh/base/ids.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { deltaOf, isInRange, sumById, type Series } from '#model/stats/sum-counts.ts'
import { taskById } from '#model/task.ts'
import type { ServiceLoad, TaskLoad, TrafficReport, VersionCount } from '#model/traffic/figures.ts'

/** The figures of one node in one round. The maps are by series id, and empty if nothing is known. */
export interface NodeFigures {
  readonly id: NodeId
  readonly name: string
  /** The load of each service since the last round, with the current gauges. */
  readonly loads: ReadonlyMap<string, ServiceLoad>
  /** The counts of each canary's two versions since the last round. */
  readonly versions: ReadonlyMap<string, VersionCount>
  /**
   * The counts of each canary's two versions since that canary began, also under an earlier leader.
   */
  readonly versionTotals: ReadonlyMap<string, VersionCount>
}

/** The figures of the whole cluster in one round. */
export interface FigureRound {
  /** The names of the nodes whose load is unknown. */
  readonly missing: readonly string[]
  /** No node is missing, and none is reporting for the first time. */
  readonly isComplete: boolean
  /** The figures of every node of the catalog. */
  readonly nodes: readonly NodeFigures[]
  /**
   * The load of each task, by task id. It comes from the node to which the catalog assigns the
   * task.
   */
  readonly tasks: ReadonlyMap<string, TaskLoad>
  /** By service id: the time since the last connection to a virtual IP. See `TrafficReport`. */
  readonly virtualIpIdleMs: ReadonlyMap<string, number>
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

/**
 * Turns the cumulative reports of the nodes into the figures of each round. For that, it keeps the
 * last report of each node.
 */
export class ClusterFigures {
  #last = new Map<NodeId, TrafficReport>()
  /** For how many rounds in a row each node has sent no report. */
  #missedRounds = new Map<NodeId, number>()

  /**
   * Turns the nodes' reports into the figures of a round. A report with an impossible figure counts
   * as absent. A node's first report is only the baseline for its next. So is a report with another
   * epoch or with a counter that fell, as after a restart; the node's load is then unknown for this
   * round.
   */
  read(view: ClusterView, reports: ReadonlyMap<NodeId, TrafficReport>): FigureRound {
    const missing: string[] = []
    const nodes: NodeFigures[] = []
    const tasks = new Map<string, TaskLoad>()
    const virtualIpIdleMs = new Map<string, number>()
    const missedRounds = new Map<NodeId, number>()
    const latest = new Map<NodeId, TrafficReport>()
    let hasBaseline = false

    for (const node of nodesOf(view.catalog)) {
      const before = this.#last.get(node.id)
      const report = ifPossible(reports.get(node.id))
      const known = report ?? before
      if (known !== undefined) latest.set(node.id, known)
      const rounds = (this.#missedRounds.get(node.id) ?? 0) + 1
      if (report === undefined) missedRounds.set(node.id, rounds)

      const increase = before && report && increaseOf(before, report)
      hasBaseline ||= report !== undefined && !increase
      const isLoadUnknown = report?.isComplete !== true || increase === null
      if (isLoadUnknown && !isLost(view, node)) missing.push(node.name)
      nodes.push({ id: node.id, name: node.name, ...seriesOf(increase, known, rounds) })

      if (report === undefined) continue
      for (const task of ownTaskLoads(view, node.id, report)) tasks.set(task.id, task)
      for (const { id, idleMs } of report.virtualIps) {
        virtualIpIdleMs.set(id, Math.min(idleMs, virtualIpIdleMs.get(id) ?? idleMs))
      }
    }

    this.#last = latest
    this.#missedRounds = missedRounds
    const isComplete = missing.length === 0 && !hasBaseline
    return { missing, isComplete, nodes, tasks, virtualIpIdleMs }
  }
}

/**
 * Sums the figures of one node by series id.
 *
 * @param increase - What the node has counted in the last `rounds` rounds, if that is known.
 * @param known - The node's latest report, which may be from an earlier round.
 */
function seriesOf(
  increase: ReturnType<typeof increaseOf> | undefined,
  known: TrafficReport | undefined,
  rounds: number,
): Omit<NodeFigures, 'id' | 'name'> {
  return {
    loads: summed(increase?.loads.map((load) => perRound(load, rounds)) ?? []),
    versions: summed(increase?.versions ?? []),
    versionTotals: summed(known?.versions ?? []),
  }
}

/** Returns the loads of the reported tasks that the catalog assigns to the reporting node. */
const ownTaskLoads = ({ catalog }: ClusterView, node: NodeId, report: TrafficReport): TaskLoad[] =>
  report.tasks.filter(({ id }) => taskById(catalog, id)?.node === node)

/**
 * Whether the figures of a series can be true. An attempt and its error are counted together, so no
 * period has more errors than requests.
 */
const isPossible = (count: Series & Partial<VersionCount>): boolean =>
  isInRange(count) && (count.errors ?? 0) <= (count.requests ?? 0)

function ifPossible(report: TrafficReport | undefined): TrafficReport | undefined {
  if (report === undefined) return undefined
  const { versions, loads, tasks, virtualIps } = report
  return [...versions, ...loads, ...tasks, ...virtualIps].every(isPossible) ? report : undefined
}

/**
 * Returns the increase of the counters between two reports, or null if the counters have begun
 * again.
 */
function increaseOf(
  before: TrafficReport,
  after: TrafficReport,
): Pick<TrafficReport, 'loads' | 'versions'> | null {
  const loads = increases(before.loads, after.loads)
  const versions = increases(before.versions, after.versions)
  const hasRisen = before.epoch === after.epoch && [...loads, ...versions].every(isPossible)
  return hasRisen ? { loads, versions } : null
}

/**
 * Whether a node is down, and its data path too. The ingress of a node whose daemon is down may
 * still carry traffic.
 */
const isLost = ({ observed }: ClusterView, { id, state }: NodeView): boolean =>
  state === 'down' && observed.dataPath.get(id) !== true

/**
 * Divides a node's load by the number of rounds that it covers. The traffic of the rounds that the
 * node missed must not look like a burst.
 */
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
  return sumById(after).map((count) => deltaOf(count, earlier.get(count.id)))
}

const summed = <Count extends Series>(counts: readonly Count[]): Map<string, Count> =>
  new Map(sumById(counts).map((count) => [count.id, count]))
