// Sums the reports of the nodes.
import type { NodeId } from '#mesh/base/ids.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { deltaOf, sumById, type Series } from '#model/stats/sum-counts.ts'
import type { TrafficReport, VersionCount } from '#model/traffic/figures.ts'

/** The figures of the whole cluster in one round. The maps are by series id. */
export interface FigureRound {
  /** The names of the nodes whose load is unknown. */
  readonly missing: readonly string[]
  /** Since the last round. */
  readonly versions: ReadonlyMap<string, VersionCount>
  /** Since each canary began, also under an earlier leader. */
  readonly versionTotals: ReadonlyMap<string, VersionCount>
}

/** Keeps the last report of each node. */
export class ClusterFigures {
  #last = new Map<NodeId, TrafficReport>()

  /** The first report of a daemon is only the baseline for its next one. */
  read(view: ClusterView, reports: ReadonlyMap<NodeId, TrafficReport>): FigureRound {
    const missing: string[] = []
    const versions: VersionCount[] = []
    const latest = new Map<NodeId, TrafficReport>()
    for (const node of nodesOf(view.catalog)) {
      const [before, report] = [this.#last.get(node.id), reports.get(node.id)]
      const known = report ?? before
      if (known !== undefined) latest.set(node.id, known)
      if (report?.isComplete !== true && !isLost(view, node)) missing.push(node.name)
      if (report === undefined || before?.epoch !== report.epoch) continue
      versions.push(...increases(before.versions, report.versions))
    }
    this.#last = latest
    const versionTotals = summed([...latest.values()].flatMap((report) => report.versions))
    return { missing, versions: summed(versions), versionTotals }
  }
}

/** The ingress of a node whose daemon is down may still carry traffic. */
const isLost = ({ observed }: ClusterView, { id, state }: NodeView): boolean =>
  state === 'down' && observed.dataPath.get(id) !== true

function increases<Count extends Series>(
  before: readonly Count[],
  after: readonly Count[],
): Count[] {
  const earlier = summed(before)
  return after.map((count) => deltaOf(count, earlier.get(count.id)))
}

const summed = <Count extends Series>(counts: readonly Count[]): Map<string, Count> =>
  new Map(sumById(counts).map((count) => [count.id, count]))
