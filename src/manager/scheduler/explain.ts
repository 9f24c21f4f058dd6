// Turns the filters' rejections into an explanation for the operator. The API returns it as JSON.
import { withRemedy } from '#mesh/base/mesh-error.ts'
import { countOf } from '#model/formats/words.ts'
import type { TaskCause } from '#model/docker.ts'
import { type FilterName, type FilterRejection, filters, joinHint } from './filters.ts'

/** Why a task cannot be scheduled. */
export interface Explanation {
  /** The number of nodes that were considered. */
  readonly nodes: number
  /** One line for each reason, in the order of the filters. */
  readonly lines: readonly ExplanationLine[]
  /** What the operator can try. */
  readonly hint: string
  /** A volume keeps the task waiting. There is one line, which concerns all nodes. */
  readonly isForVolume?: true
}

/** One reason, with the number of nodes that it excludes. */
export interface ExplanationLine extends NodeRejection {
  readonly nodes: number
  /** The line as it is shown, such as `2 nodes: constraint node.labels.zone==a not satisfied`. */
  readonly text: string
}

/** The first filter that rejected a node, and its reason. */
export interface NodeRejection extends FilterRejection {
  readonly filter: FilterName
}

/** Groups the rejections, one for each node, by reason. */
export function explain(rejections: readonly NodeRejection[]): Explanation {
  const groups = Map.groupBy(rejections.toSorted(byFilter), (one) => `${one.filter} ${one.reason}`)
  const lines = [...groups.values()].flatMap(([first, ...others]) => {
    if (first === undefined) return []
    const nodes = others.length + 1
    return { ...first, nodes, text: `${countOf(nodes, 'node')}: ${first.reason}` }
  })
  return { nodes: rejections.length, lines, hint: hintFor(lines) }
}

/** Explains a task that waits for its volume. The reasons of the other nodes do not matter then. */
export function explainVolume(rejection: NodeRejection, nodes: number): Explanation {
  const line = { ...rejection, nodes, text: rejection.reason }
  return { nodes, lines: [line], hint: rejection.hint, isForVolume: true }
}

/** Formats an explanation in Swarm's style, for `Status.Err` of a pending task. */
export function formatPendingError({ lines, hint, isForVolume }: Explanation): string {
  if (isForVolume === true) {
    return withRemedy(`no suitable node (${lines[0]?.reason})`, hint)
  }
  if (lines.length === 0) return 'no suitable node (there are no nodes)'
  const reasons = lines.map(({ reason, nodes }) => `${reason} on ${countOf(nodes, 'node')}`)
  return `no suitable node (${reasons.join('; ')})`
}

/** Returns `Status.Cause` of a pending task, or null if no volume has a part in the wait. */
export function pendingCauseOf({ lines, isForVolume }: Explanation): TaskCause | null {
  const [first] = lines
  if (isForVolume && first?.isRoutine) return { Code: 'volume-wait', Reason: first.reason }
  const Volumes = [...new Set(lines.flatMap(({ volumes = [] }) => volumes))]
  return Volumes.length === 0 ? null : { Code: 'volume-blocked', Volumes }
}

/** Returns the hint of the reason that excludes the most nodes. In a tie, the later filter wins. */
function hintFor(lines: readonly ExplanationLine[]): string {
  let main: ExplanationLine | undefined
  for (const line of lines) if (main === undefined || line.nodes >= main.nodes) main = line
  return main?.hint ?? joinHint
}

const rank = new Map(filters.map((filter, at) => [filter.name, at]))

function byFilter(left: NodeRejection, right: NodeRejection): number {
  const order = (rank.get(left.filter) ?? 0) - (rank.get(right.filter) ?? 0)
  return order || (left.reason < right.reason ? -1 : 1)
}
