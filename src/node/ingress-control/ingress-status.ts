// Derives the ingress's part of this node's gossiped status record.

import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { IngressStatus, Observed } from '#model/observed.ts'
import type { IngressSupervisor } from './ingress-supervisor.ts'
import { closedPortReasons } from './port-status.ts'

const checkPeriodMs = 1000
/** Consecutive failed checks before a peer is reported, so that a late PONG causes no gossip. */
const minFailures = 3

export interface IngressStatusDeps {
  readonly clock: Clock
  /** The address of published ports; `0.0.0.0` for all addresses. */
  readonly publishAddr: string
  readonly observed: () => Pick<Observed, 'members' | 'dataPath'>
  /** May be called with an unchanged status. */
  readonly onStatus: (status: IngressStatus) => void
}

/**
 * Reports the status of the ingress now, once a second, and whenever an ingress becomes ready or
 * its closed ports change.
 *
 * @returns A function that stops the periodic reports.
 */
export function watchIngressStatus(
  ingress: IngressSupervisor,
  deps: IngressStatusDeps,
): () => void {
  const { publishAddr } = deps
  const dataPath = new DataPathMonitor(deps.observed)
  const report = (): void => {
    deps.onStatus({
      ingressReady: ingress.pid !== null,
      ingressEngine: ingress.engine,
      portConflicts: closedPortReasons(ingress.portConflicts, ingress.bindStates),
      ...(publishAddr !== '0.0.0.0' && { publishAddr }),
      unreachablePeers: dataPath.unreachablePeers,
    })
  }
  ingress.onStatusChange(report)
  report()
  return deps.clock.every(checkPeriodMs, () => {
    dataPath.check()
    report()
  })
}

/** Finds the live peers whose data path this node's ingress cannot reach. */
export class DataPathMonitor {
  readonly #observed: IngressStatusDeps['observed']
  #failures = new Map<NodeId, number>()

  constructor(observed: IngressStatusDeps['observed']) {
    this.#observed = observed
  }

  /** Sorted, so that an unchanged set is not published again. */
  get unreachablePeers(): NodeId[] {
    return [...this.#failures]
      .flatMap(([node, count]) => (count >= minFailures ? [node] : []))
      .sort()
  }

  /** Counts one more failure for each live peer that is unreachable now, and resets all others. */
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
