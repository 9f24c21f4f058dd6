// Decides when the tasks of a failed node count as lost, and keeps each until a successor runs.
import type { NodeId } from '#mesh/base/ids.ts'
import type { AddressCursors } from '../allocator/allocator.ts'
import { clusterOf, lostAfterMs } from '#model/cluster/cluster.ts'
import { mayBeScript } from '#model/default-restart.ts'
import type { NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type Observed } from '#model/observed.ts'
import { holdsSlot, isUnstarted, tasksOfNode, type IsTaskLost, type TaskView } from '#model/task.ts'
import type { Scheduler } from '../scheduler/scheduler.ts'
import { isAtHome } from '../homes/bind-tasks.ts'
import type { ChangeSet } from './change-set.ts'
import { unhealthyTimeoutMs, type NodeFaults } from './node-health.ts'
import { dependencies } from './queue/work-queue.ts'
import { stopTask } from './task-lifecycle.ts'

/**
 * Shortest wait before a node's tasks are rescheduled if only its daemon is down and its tasks
 * still serve, or if it was stopped.
 */
const gracefulTimeoutMs = 30_000
/**
 * Shortest wait before the tasks of a manager that needs its unlock key are rescheduled. Its
 * ingress runs this long without a daemon.
 */
const lockedTimeoutMs = 600_000
/** The shortest wait for a node that this leader has never seen. The cluster may be starting. */
export const unseenTimeoutMs = 10_000
const budgetPeriodMs = 60_000

/** The input of the steps that check nodes. */
export interface NodeCheck {
  /**
   * The nodes to check, oldest first: at least those that changed, those that are failing and those
   * that were.
   */
  readonly nodes: readonly NodeView[]
  readonly state: LeaderState
  readonly faults: NodeFaults
}

/** The lost tasks, and the timers for the next pass. */
export interface LostTasks {
  readonly isLost: IsTaskLost
  /** The tasks of all services that were lost when the pass began. */
  readonly tasks: readonly TaskView[]
  readonly state: LeaderState
}

/**
 * Finds the tasks that must run elsewhere: those of absent nodes, and of live ones that stay unhealthy.
 * At most a quarter of the nodes are evicted per minute. When many seem to fail at once, the
 * leader's view is more likely to be wrong, and restarting everything would make it worse.
 *
 * It must run before the pass edits a task.
 */
export function findLostTasks(changeSet: ChangeSet, check: NodeCheck): LostTasks {
  const { observed, nowMs } = changeSet
  const timers = runTimers(observed, check, nowMs)
  const failing = new Map([...timers.unhealthySinceMs, ...timers.absentSinceMs])
  const evicted = new Set([...check.state.evicted].filter((node) => failing.has(node)))
  const recent = check.state.evictedAtMs.filter((atMs) => nowMs - atMs < budgetPeriodMs)
  const budget = Math.max(1, Math.floor(changeSet.load.nodeCount / 4))

  const deadlines = new Map(
    [...failing.keys()].map((node) => [node, deadlineOf(changeSet, timers, node)]),
  )
  const dueAtMs = (task: TaskView): number => {
    const deadline = task.node === null ? undefined : deadlines.get(task.node)
    if (deadline === undefined) return Infinity
    const waitMs = rescheduleAfterMs(changeSet, task)
    // The task has no slot to return to, so nothing is gained by waiting for its node.
    if (!holdsSlot(task)) return Math.min(deadline(null), deadline(waitMs))
    return task.body.IsLost === true && waitMs !== Infinity ? nowMs : deadline(waitMs)
  }
  const isLostAt = (task: TaskView, atMs: number): boolean =>
    nowMs >= atMs && task.node !== null && (evicted.has(task.node) || !needsEviction(task))
  const requeueAt = (atMs: number): void => {
    if (atMs > nowMs && atMs < Infinity) changeSet.requeueAt(null, atMs)
  }

  const tasks: TaskView[] = []
  // Each pass reads every task of every failing node, so it looks each one up only once.
  for (const [node] of oldestFirst(failing)) {
    const own = tasksOfNode(changeSet.catalog, node)
      .filter((task) => task.isRunnable || !task.hasEnded)
      .map((task) => ({ task, atMs: dueAtMs(task) }))

    // Evict the node if a task is due and the budget allows it.
    const isDue = own.some(({ task, atMs }) => needsEviction(task) && nowMs >= atMs)
    if (isDue && !evicted.has(node) && recent.length < budget) {
      evicted.add(node)
      recent.push(nowMs)
    }
    if (isDue && !evicted.has(node)) {
      changeSet.requeueAt(null, (recent[0] ?? nowMs) + budgetPeriodMs)
    }

    requeueAt(statusDueAtMs(observed, timers, node))
    for (const { task, atMs } of own) {
      if (isLostAt(task, atMs)) tasks.push(task)
      else requeueAt(atMs)
    }
  }

  const isLost: IsTaskLost = (task) => isLostAt(task, dueAtMs(task))
  return { isLost, tasks, state: { ...timers, evicted, evictedAtMs: recent } }
}

/**
 * Whether a task counts as lost only once its node is evicted. Only a task that gets a successor
 * counts against the rate limit.
 */
const needsEviction = (task: TaskView): boolean =>
  task.isRunnable && task.slot > 0 && task.body.IsLost !== true

/**
 * How long a task waits for its node: `Infinity` if it is never replaced for the node's absence, and
 * null for the cluster's default.
 */
export function rescheduleAfterMs(changeSet: ChangeSet, task: TaskView): number | null {
  if (isAtHome(changeSet, task)) return Infinity
  const service = changeSet.versionOf(task)
  // A successor would repeat what a script has done so far.
  if (service !== undefined && mayBeScript(service.body) && !isUnstarted(task)) return Infinity
  return service?.mesh.rescheduleMs ?? null
}

type NodeTimers = Pick<LeaderState, 'absentSinceMs' | 'silentSinceMs' | 'unhealthySinceMs'>

function runTimers(
  observed: Observed,
  { nodes, state, faults }: NodeCheck,
  nowMs: number,
): NodeTimers {
  const run = (timers: ReadonlyMap<NodeId, number>, isRunning: (id: NodeId) => boolean) =>
    new Map(nodes.filter(({ id }) => isRunning(id)).map(({ id }) => [id, timers.get(id) ?? nowMs]))
  const isAbsent = (id: NodeId): boolean => !isPresent(presenceOf(observed, id))
  return {
    absentSinceMs: run(state.absentSinceMs, isAbsent),
    silentSinceMs: run(state.silentSinceMs, (id) => isAbsent(id) && !observed.dataPath.get(id)),
    // A fault outlasts a restart of the daemon: only a live node without one resets its timer.
    unhealthySinceMs: run(
      state.unhealthySinceMs,
      (id) => faults.has(id) || (isAbsent(id) && state.unhealthySinceMs.has(id)),
    ),
  }
}

/** Returns when a task of a failing node is lost, as a function of its `rescheduleAfterMs`. */
function deadlineOf(
  changeSet: ChangeSet,
  timers: NodeTimers,
  node: NodeId,
): (waitMs: number | null) => number {
  const { catalog, observed, nowMs } = changeSet
  const defaultMs = lostAfterMs(catalog)
  const atLeast = (sinceMs: number, minMs: number) => (waitMs: number | null) =>
    sinceMs + Math.max(minMs, waitMs ?? defaultMs)

  const absentSinceMs = timers.absentSinceMs.get(node)
  const silentSinceMs = timers.silentSinceMs.get(node)
  if (absentSinceMs === undefined) {
    return atLeast(timers.unhealthySinceMs.get(node) ?? nowMs, unhealthyTimeoutMs)
  }
  if (silentSinceMs === undefined) {
    // Under autolock, a manager's daemon cannot return before an operator has unlocked it.
    const isLocked = clusterOf(catalog)?.isAutolocked && changeSet.node(node)?.role === 'manager'
    return atLeast(absentSinceMs, isLocked ? lockedTimeoutMs : gracefulTimeoutMs)
  }

  const presence = presenceOf(observed, node)
  if (presence === 'unseen') return atLeast(silentSinceMs, unseenTimeoutMs)
  const earliestMs = presence === 'left' ? absentSinceMs + gracefulTimeoutMs : 0
  return (waitMs) =>
    waitMs === null ? Math.max(earliestMs, silentSinceMs + defaultMs) : silentSinceMs + waitMs
}

/** When a node that is unseen or unhealthy is shown as Down. A dead one is at once. */
function statusDueAtMs(observed: Observed, timers: NodeTimers, node: NodeId): number {
  const absentSinceMs = timers.absentSinceMs.get(node)
  if (absentSinceMs === undefined) {
    return (timers.unhealthySinceMs.get(node) ?? 0) + unhealthyTimeoutMs
  }
  return presenceOf(observed, node) === 'unseen' ? absentSinceMs + unseenTimeoutMs : 0
}

const oldestFirst = (absent: ReadonlyMap<NodeId, number>): [NodeId, number][] =>
  [...absent].sort(([, left], [, right]) => left - right)

/**
 * Marks lost tasks, which frees their slots for successors, and stops them once a successor runs. If
 * the node returns before that, the mark is removed, and the slot drops its surplus task as usual.
 * The mark is in the catalog, so that a new leader does not drop a successor that is starting.
 */
export function settleLostTasks(
  changeSet: ChangeSet,
  scheduler: Scheduler,
  isLost: IsTaskLost,
): void {
  for (const task of changeSet.tasks()) {
    if (!task.isRunnable || task.body.IsLost === true || !isLost(task)) continue
    if (task.body.JobIteration === undefined) changeSet.patchTask(task, { IsLost: true })
    else if (mustLeaveJob(changeSet, scheduler, task)) stopTask(changeSet, task, 'node-lost')
  }

  const lost = changeSet.tasks().filter((task) => task.isRunnable && task.body.IsLost === true)
  for (const [serviceId, tasks] of Map.groupBy(lost, (task) => task.serviceId)) {
    changeSet.waitFor(serviceId, 'nodes')
    const assigned = changeSet
      .tasksOf(serviceId)
      .filter(({ isRunnable, slot, node, body }) => isRunnable && slot > 0 && node && !body.IsLost)
    const bySlot = Map.groupBy(assigned, (task) => task.slot)
    for (const task of tasks) settle(changeSet, task, bySlot.get(task.slot) ?? [])
  }
}

/**
 * Stops a lost task once it is replaced, or removes its mark if its node has returned.
 *
 * @param successors - The other tasks of its slot that have a node and are not lost.
 */
function settle(changeSet: ChangeSet, task: TaskView, successors: readonly TaskView[]): void {
  const node = changeSet.nodeOf(task)
  const isReplaced = successors.some(({ state }) => state === 'running')
  if (node === undefined || node.availability === 'drain' || isReplaced) {
    return stopTask(changeSet, task, 'node-lost')
  }
  const hasReturned = isPresent(presenceOf(changeSet.observed, node.id)) && node.state !== 'down'
  // A reboot has ended the task, so a successor is given up only after the node has reported on it.
  const record = changeSet.recordOf(task)
  const isConfirmed = record !== undefined && record.isUnconfirmed !== true
  const isRetained = hasReturned && (isConfirmed || successors.length === 0)
  if (!isRetained && rescheduleAfterMs(changeSet, task) !== Infinity) return
  changeSet.unmarkTask(task, 'IsLost')
  // A successor that has found no node is dropped, so that an update replaces the task in its turn.
  for (const other of changeSet.tasksOf(task.serviceId)) {
    if (other.slot === task.slot && other.node === null) stopTask(changeSet, other, 'superseded')
  }
}

/**
 * Whether the lost task of a job must stop. It gets no successor beside it, because the work would
 * be done twice. So it is stopped if another node can take it, or if it belongs to a global job,
 * whose run must end without its node.
 */
function mustLeaveJob(changeSet: ChangeSet, scheduler: Scheduler, task: TaskView): boolean {
  for (const dependency of dependencies) changeSet.waitFor(task.serviceId, dependency)
  return task.slot === 0 || scheduler.fitsAnyNode(task)
}

/**
 * The timers that a leader carries from one pass to the next. They are not replicated: a new leader
 * starts without them, and at worst waits for a timeout again.
 */
export interface LeaderState {
  /** When each absent node was first seen absent. */
  readonly absentSinceMs: ReadonlyMap<NodeId, number>
  /** When the data path of each absent node was first seen not to answer either. */
  readonly silentSinceMs: ReadonlyMap<NodeId, number>
  /** When the engine or the data path of each unhealthy node was first seen unusable. */
  readonly unhealthySinceMs: ReadonlyMap<NodeId, number>
  /** Lost nodes whose tasks were rescheduled. A node stays here until it is alive and healthy. */
  readonly evicted: ReadonlySet<NodeId>
  /** The times of the evictions in the last minute, for the rate limit. */
  readonly evictedAtMs: readonly number[]
  readonly addressCursors?: AddressCursors
  /** The time of the first pass, or of the first since the clock was set. */
  readonly leadsSinceMs?: number
}

/**
 * Postpones the timers of failing nodes by `lostMs`. In that time the leader did not run, or waited
 * for a commit, so it would not have seen a node return.
 */
export function postponeTimers(state: LeaderState, lostMs: number, nowMs: number): LeaderState {
  const postpone = (timers: ReadonlyMap<NodeId, number>): ReadonlyMap<NodeId, number> =>
    new Map(
      [...timers].map(([node, sinceMs]) => [
        node,
        state.evicted.has(node) ? sinceMs : Math.min(nowMs, sinceMs + lostMs),
      ]),
    )
  return {
    ...state,
    absentSinceMs: postpone(state.absentSinceMs),
    silentSinceMs: postpone(state.silentSinceMs),
    unhealthySinceMs: postpone(state.unhealthySinceMs),
  }
}

/** The state with which a leader starts its term. */
export const initialLeaderState: LeaderState = {
  absentSinceMs: new Map(),
  silentSinceMs: new Map(),
  unhealthySinceMs: new Map(),
  evicted: new Set(),
  evictedAtMs: [],
}
