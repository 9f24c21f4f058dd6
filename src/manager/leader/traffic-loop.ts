import type { NodeId } from '#mesh/base/ids.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { TrafficReport } from '#model/traffic/figures.ts'
import { controlPeriodMs, TrafficController } from '../traffic/traffic-controller.ts'
import { whileLeader, type LeaderController, type WhileLeaderDeps } from './while-leader.ts'

/** What the decisions about traffic need of the daemon. */
export interface TrafficLoopDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] & Pick<MeshNode, 'propose'>
  readonly view: () => ClusterView
  /**
   * Resolves with the reports of the nodes that respond, including this one.
   *
   * @param isFresh - A service is about to sleep, so no figure may be older than this call.
   */
  readonly collect: (isFresh: boolean) => Promise<ReadonlyMap<NodeId, TrafficReport>>
}

/** Acts on the traffic of services whenever this node leads: canaries, sleep, autoscaling and rebalancing. */
export function manageTraffic(
  deps: TrafficLoopDeps,
): LeaderController<{ readonly traffic: TrafficController }> {
  const { node, view, collect, clock } = deps
  // A round queries every node, so not even a retry comes much sooner than the next period.
  const minIntervalMs = controlPeriodMs / 2
  const spec = { name: 'traffic', kinds: [], resyncMs: controlPeriodMs, minIntervalMs }
  return whileLeader(spec, deps, () => {
    const traffic = new TrafficController()
    async function pass(signal: AbortSignal): Promise<void> {
      const needed = traffic.figuresNeeded(view().catalog)
      const isFresh = needed === 'fresh'
      const reports = needed === 'none' ? null : await collect(isFresh)
      if (signal.aborted) return
      const times = { nowMs: clock.nowMs(), monotonicMs: clock.monotonicMs() }
      const changes = traffic.decide({ view: view(), reports, isFresh, ...times })
      // A nearly full disk must not keep a bad canary in the routes. A change that loses against
      // another write is decided again in the next round.
      await Promise.all(changes.map((change) => node.propose([change], { isEssential: true })))
    }
    return { traffic, pass }
  })
}
