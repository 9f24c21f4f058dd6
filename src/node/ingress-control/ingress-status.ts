// Derives the ingress's part of this node's gossiped status record.

import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { TokenBucket } from '#mesh/base/rate-limit.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { maxReportedDetours, type IngressStatus, type Observed } from '#model/observed.ts'
import type { IngressSupervisor } from './ingress-supervisor.ts'
import { closedPortReasons } from './port-status.ts'

const checkPeriodMs = 1000
/** Consecutive failed checks before a peer is reported, so that a late PONG causes no gossip. */
const minFailures = 3
/**
 * The rate limit on reported changes of unreachable peers and detours. Every node verifies each
 * change of the record, so a link that flaps is reported only this often.
 */
const pathChanges = { burst: 6, perSecond: 0.1 }

export interface IngressStatusDeps {
  readonly clock: Clock
  /** The address of published ports; `0.0.0.0` for all addresses. */
  readonly publishAddr: string
  readonly secondaryHost: () => string | null
  readonly observed: () => Pick<Observed, 'members' | 'dataPath' | 'nodes'>
  /**
   * Returns the factor by which timeouts are stretched; see `MeshNode.slowdown`. While the cluster
   * is slow, an early report would be wrong, and slow it further.
   */
  readonly slowdown: () => number
  /** Receives each report. It may be called with an unchanged status. */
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
  const dataPath = new DataPathMonitor(deps.observed, (node) => ingress.relayTo(node))
  const changes = new TokenBucket(pathChanges.burst, pathChanges.perSecond)
  let paths = { unreachablePeers: dataPath.unreachablePeers, detours: dataPath.detours }
  let checks = 0
  let sent = 1

  const report = (): void => {
    deps.onStatus({
      ingressReady: ingress.pid !== null,
      ingressEngine: ingress.engine,
      isHandingOver: ingress.isHandingOver,
      ...closedPortReasons(ingress.portConflicts, ingress),
      ...(publishAddr !== '0.0.0.0' && { publishAddr }),
      secondaryHost: deps.secondaryHost(),
      ...paths,
    })
  }
  ingress.onStatusChange(report)
  report()

  return deps.clock.every(checkPeriodMs, () => {
    const factor = deps.slowdown()
    if (++checks % factor === 0) dataPath.check()
    // It is repeated for a new ingress or worker thread, and because it ends by itself.
    if (factor !== sent || (factor > 1 && checks % factor === 0)) ingress.setSlowdown(factor)
    sent = factor

    const found = { unreachablePeers: dataPath.unreachablePeers, detours: dataPath.detours }
    if (!jsonEqual(found, paths) && changes.take(deps.clock.monotonicMs())) paths = found
    report()
  })
}

/** Finds the live peers whose data path this node's ingress cannot reach, or only by a detour. */
export class DataPathMonitor {
  readonly #observed: IngressStatusDeps['observed']
  readonly #relayTo: (node: NodeId) => NodeId | undefined
  #failures = new Map<NodeId, number>()
  /** The last relay of each peer that is not reached directly, and for how many checks that has been so. */
  #detours = new Map<NodeId, { readonly relay: NodeId; readonly checks: number }>()

  constructor(
    observed: IngressStatusDeps['observed'],
    relayTo: (node: NodeId) => NodeId | undefined = () => undefined,
  ) {
    this.#observed = observed
    this.#relayTo = relayTo
  }

  /** The relay of each peer that has been on a detour for several checks, by the peer's node id. */
  get detours(): Record<string, string> {
    const lasting = [...this.#detours].filter(([, { checks }]) => checks >= minFailures)
    const entries = lasting.map(([node, { relay }]) => [node, relay] as const)
    return Object.fromEntries(entries.slice(0, maxReportedDetours))
  }

  /**
   * The peers that have failed several checks in a row. They are sorted, so that an unchanged set
   * is not published again.
   */
  get unreachablePeers(): NodeId[] {
    return [...this.#failures]
      .flatMap(([node, count]) => (count >= minFailures ? [node] : []))
      .sort()
  }

  /**
   * Counts one more failure for each live peer that is unreachable now, and resets all others. A peer
   * that has no ingress yet says so itself. If all nodes said it too, each join would cost N² messages.
   */
  check(): void {
    const { members, dataPath, nodes } = this.#observed()
    const failures = new Map<NodeId, number>()
    for (const [node, isReachable] of dataPath) {
      const state = members.get(node)?.state
      if (isReachable || (state !== 'alive' && state !== 'suspect')) continue
      if (nodes.get(node)?.ingressReady !== true) continue
      failures.set(node, (this.#failures.get(node) ?? 0) + 1)
    }
    this.#failures = failures

    const before = this.#detours
    this.#detours = new Map()
    for (const [node, isReachable] of dataPath) {
      const last = before.get(node)
      // A late PONG must not make a detour look like the direct way.
      const isLate = !isReachable && (failures.get(node) ?? minFailures) < minFailures
      const relay = isLate ? last?.relay : this.#relayTo(node)
      if (relay !== undefined) this.#detours.set(node, { relay, checks: (last?.checks ?? 0) + 1 })
    }
  }
}
