// Decides when the tasks of a failed node are rescheduled.
import type { NodeId } from '../../mesh/base/ids.ts'
import type { AddressCursors } from '../allocator/allocator.ts'
import { isPresent, presenceOf, type Observed } from '../model/observed.ts'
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
  { state, faults }: { readonly state: LeaderState; readonly faults: NodeFaults },
): LostNodes {
  const { nowMs } = changeSet
  const nodes = changeSet.nodes()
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
  const busy = busyNodes(changeSet)
  const lost = new Set(evicted)
  const budget = Math.max(1, Math.floor(nodes.length / 4))
  for (const [node, sinceMs] of oldestFirst(failing)) {
    if (evicted.has(node)) continue
    const dueAtMs =
      sinceMs + (absent.has(node) ? absenceTimeoutMs(observed, node) : unhealthyTimeoutMs)
    if (nowMs < dueAtMs) {
      changeSet.requeueAt(dueAtMs)
    } else if (!busy.has(node)) {
      lost.add(node)
    } else if (recent.length < budget) {
      lost.add(node)
      evicted.add(node)
      recent.push(nowMs)
    } else {
      changeSet.requeueAt((recent[0] ?? nowMs) + budgetPeriodMs)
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

/** Nodes with a runnable task. Only these count against the eviction rate limit. */
function busyNodes(changeSet: ChangeSet): Set<NodeId> {
  const runnable = changeSet.tasks().filter((task) => task.isRunnable)
  return new Set(runnable.flatMap((task) => task.node ?? []))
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
