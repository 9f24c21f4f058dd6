// The nodes of a large cluster take turns in their probes.
import pMap from 'p-map'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { shuffled, type Random } from '#mesh/base/random.ts'
import { maxProbingNodes } from '#model/diagnosis/observations.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'

/** No turn begins after this time. The last turn may take 34 s, and clients wait for two minutes. */
const lastTurnMs = 75_000

/**
 * Orders the nodes for their turns: this node, the managers, the absent nodes, and then the others.
 * Equal nodes are shuffled, so that a second run reaches nodes for which the first had no time.
 */
export function orderTurns(
  { catalog, observed }: ClusterView,
  self: NodeId,
  random: Random,
): NodeId[] {
  const rankOf = ({ id, role }: NodeView): number => {
    if (id === self) return 0
    if (role === 'manager') return 1
    return isPresent(presenceOf(observed, id)) ? 3 : 2
  }
  return shuffled(nodesOf(catalog), random)
    .sort((a, b) => rankOf(a) - rankOf(b))
    .map(({ id }) => id)
}

/** Asks `maxProbingNodes` nodes at a time. The result lacks the nodes whose turn did not come in time. */
export async function askInTurns<Outcome>(
  nodes: readonly NodeId[],
  clock: Clock,
  ask: (node: NodeId) => Promise<Outcome>,
): Promise<Map<NodeId, Outcome>> {
  const outcomes = new Map<NodeId, Outcome>()
  const deadlineMs = clock.monotonicMs() + lastTurnMs
  const takeTurn = async (node: NodeId): Promise<void> => {
    if (clock.monotonicMs() < deadlineMs) outcomes.set(node, await ask(node))
  }

  await pMap(nodes, takeTurn, { concurrency: maxProbingNodes })
  return outcomes
}
