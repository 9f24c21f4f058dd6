import type { NodeId } from '../../mesh/base/ids.ts'
import type { Observed } from '../model/observed.ts'

export const dataPathCheckMs = 1000
/** Consecutive failed checks before a peer is reported, so that a late PONG causes no gossip. */
const minFailures = 3

/** Finds the live peers whose data path this node's ingress cannot reach, for the node's record. */
export class DataPathMonitor {
  readonly #observed: () => Pick<Observed, 'members' | 'dataPath'>
  #failures = new Map<NodeId, number>()

  constructor(observed: () => Pick<Observed, 'members' | 'dataPath'>) {
    this.#observed = observed
  }

  /** Sorted, so that an unchanged set is not published again. */
  get unreachablePeers(): NodeId[] {
    return [...this.#failures]
      .flatMap(([node, count]) => (count >= minFailures ? [node] : []))
      .sort()
  }

  /** To be called every `dataPathCheckMs`. */
  check(): void {
    const { members, dataPath } = this.#observed()
    const failures = new Map<NodeId, number>()
    for (const [node, isReachable] of dataPath) {
      const state = members.get(node)?.state
      if (isReachable || (state !== 'alive' && state !== 'suspect')) continue
      failures.set(node, (this.#failures.get(node) ?? 0) + 1)
    }
    this.#failures = failures
  }
}
