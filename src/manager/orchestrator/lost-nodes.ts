// Decides when the tasks of a failed node are rescheduled.
import type { NodeId } from '#mesh/base/ids.ts'
import type { AddressCursors } from '../allocator/allocator.ts'
import type { NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type Observed } from '#model/observed.ts'
import type { ChangeSet } from './change-set.ts'
import { unhealthyTimeoutMs, type NodeFaults } from './node-health.ts'

/** The wait after SWIM declares a node dead. By then, two more probes have failed. */
const deadTimeoutMs = 2_000
/**
 * The wait if only the daemon is down and its tasks still serve, or if the node left gracefully.
 */
const gracefulTimeoutMs = 30_000
/** The wait for a node that this leader has never seen. The whole cluster may be starting. */
export const unseenTimeoutMs = 10_000
const budgetPeriodMs = 60_000

/** The input of the steps that check nodes. */
export interface NodeCheck {
  /** At least the nodes that changed, those that are failing and those that were, oldest first. */
  readonly nodes: readonly NodeView[]
  readonly state: LeaderState
  readonly faults: NodeFaults
}

/** The lost nodes, and the timers for the next pass. */
export interface LostNodes {
  readonly lost: ReadonlySet<NodeId>
  readonly state: LeaderState
}

/**
 * Finds the nodes whose tasks must run elsewhere: absent ones, and live ones that stay unhealthy.
 * At most a quarter of the nodes are evicted per minute. When many seem to fail at once, the
 * leader's view is more likely to be wrong, and restarting everything would make it worse.
 */
export function findLostNodes(
  changeSet: ChangeSet,
  observed: Observed,
  { nodes, state, faults }: NodeCheck,
): LostNodes {
  const { nowMs } = changeSet
  const absent = new Map(
    nodes
      .filter(({ id }) => !isPresent(presenceOf(observed, id)))
      .map(({ id }) => [id, state.absentSinceMs.get(id) ?? nowMs]),
  )
  // A fault outlasts a restart of the daemon: only a live node without one resets its timer.
  const unhealthy = new Map(
    nodes.flatMap(({ id }) => {
      const sinceMs = state.unhealthySinceMs.get(id)
      const isUnhealthy = faults.has(id) || (absent.has(id) && sinceMs !== undefined)
      return isUnhealthy ? [[id, sinceMs ?? nowMs] as const] : []
    }),
  )
  const failing = new Map([...unhealthy, ...absent])
  const evicted = new Set([...state.evicted].filter((node) => failing.has(node)))
  const recent = state.evictedAtMs.filter((atMs) => nowMs - atMs < budgetPeriodMs)
  const lost = new Set(evicted)
  const budget = Math.max(1, Math.floor(changeSet.load.nodeCount / 4))
  for (const [node, sinceMs] of oldestFirst(failing)) {
    if (evicted.has(node)) continue
    const dueAtMs =
      sinceMs + (absent.has(node) ? absenceTimeoutMs(observed, node) : unhealthyTimeoutMs)
    if (nowMs < dueAtMs) {
      changeSet.requeueAt(null, dueAtMs)
    } else if (!changeSet.load.infoOf(node).isBusy) {
      // Only nodes with a runnable task count against the rate limit.
      lost.add(node)
    } else if (recent.length < budget) {
      lost.add(node)
      evicted.add(node)
      recent.push(nowMs)
    } else {
      changeSet.requeueAt(null, (recent[0] ?? nowMs) + budgetPeriodMs)
    }
  }
  const since = { absentSinceMs: absent, unhealthySinceMs: unhealthy }
  return { lost, state: { ...since, evicted, evictedAtMs: recent } }
}

function absenceTimeoutMs(observed: Observed, node: NodeId): number {
  const presence = presenceOf(observed, node)
  if (presence === 'left' || observed.dataPath.get(node) === true) return gracefulTimeoutMs
  return presence === 'unseen' ? unseenTimeoutMs : deadTimeoutMs
}

const oldestFirst = (absent: ReadonlyMap<NodeId, number>): [NodeId, number][] =>
  [...absent].sort(([, left], [, right]) => left - right)

/**
 * The timers that a leader carries from one pass to the next. They are not replicated: a new leader
 * starts without them, and at worst waits for a timeout again.
 */
export interface LeaderState {
  /** When each absent node was first seen absent. */
  readonly absentSinceMs: ReadonlyMap<NodeId, number>
  /** When the engine or the data path of each unhealthy node was first seen unusable. */
  readonly unhealthySinceMs: ReadonlyMap<NodeId, number>
  /** Lost nodes whose tasks were rescheduled. A node stays here until it is alive and healthy. */
  readonly evicted: ReadonlySet<NodeId>
  /** The times of the evictions in the last minute, for the rate limit. */
  readonly evictedAtMs: readonly number[]
  readonly addressCursors?: AddressCursors
}

/** The state with which a leader starts its term. */
export const initialLeaderState: LeaderState = {
  absentSinceMs: new Map(),
  unhealthySinceMs: new Map(),
  evicted: new Set(),
  evictedAtMs: [],
}
