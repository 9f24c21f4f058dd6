import type { NodeId } from '../../mesh/base/ids.ts'
import type { Random } from '../../mesh/base/random.ts'
import type { Change } from '../../mesh/catalog/types.ts'
import { reconcileVirtualIps, releaseAddresses } from '../allocator/reconcile-addresses.ts'
import { clusterOf, defaultTaskHistoryLimit } from '../model/cluster/cluster.ts'
import { isPresent, presenceOf, type ClusterView, type Observed } from '../model/observed.ts'
import { deleteUnusedVersions } from '../model/secrets/unused-versions.ts'
import type { TaskView } from '../model/task.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { Scheduler, scheduleTasks } from '../scheduler/scheduler.ts'
import { ChangeSet } from './change-set.ts'
import { enforcePlacement } from './constraint-enforcer.ts'
import { reconcileGlobal } from './global.ts'
import { reconcileJob } from './jobs/reconcile-job.ts'
import { findLostNodes, type LeaderState } from './lost-nodes.ts'
import { findNodeFaults } from './node-health.ts'
import { updateNodes } from './node-status.ts'
import { reconcileReplicated } from './replicated.ts'
import { startDelayedTasks } from './restart.ts'
import { syncIngressPorts } from './task-dirty.ts'
import { removeTask, stopTask } from './task-lifecycle.ts'
import { reapTasks } from './task-reaper.ts'
import { adoptObservedStatus } from './task-status.ts'

/** Everything that a pass depends on. */
export interface ReconcileInput {
  readonly view: ClusterView
  /** The leader's wall clock. */
  readonly nowMs: number
  readonly random: Random
  readonly state: LeaderState
}

/** The outcome of one pass. */
export interface ReconcileResult {
  /** One transaction. Empty if the cluster has converged. */
  readonly changes: readonly Change[]
  /** When to run the next pass even if nothing changes. Null if no timer is pending. */
  readonly requeueAtMs: number | null
  readonly state: LeaderState
  /** Why tasks are pending, by task id and by service id. */
  readonly explanations: ReadonlyMap<string, Explanation>
}

/**
 * Runs one reconciliation pass: computes the changes that move the cluster towards its desired
 * state. It is pure and level-triggered. The same input gives the same result, and once its changes
 * are applied, another pass changes nothing.
 */
export function reconcile({ view, nowMs, random, state }: ReconcileInput): ReconcileResult {
  const changeSet = new ChangeSet(view, { nowMs, random, addressCursors: state.addressCursors })
  adoptObservedStatus(changeSet)
  const faults = findNodeFaults(view.observed)
  const found = findLostNodes(changeSet, view.observed, { state, faults })
  updateNodes(changeSet, view.observed, { state: found.state, faults })
  retireTasks(changeSet, view.observed, found.lost)
  removeTasksWithoutService(changeSet)
  enforcePlacement(changeSet)
  syncIngressPorts(changeSet)
  changeSet.allocator.updateNodeRanges(changeSet.nodes())
  const explanations = reconcileServices(changeSet, view.observed)
  // An absent node that this pass left without runnable tasks now counts as lost too.
  const final = findLostNodes(changeSet, view.observed, { state: found.state, faults })
  startDelayedTasks(changeSet, final.lost)
  const historyLimit = clusterOf(view.catalog)?.taskHistoryLimit ?? defaultTaskHistoryLimit
  reapTasks(changeSet, { lost: final.lost, historyLimit })
  releaseAddresses(changeSet, final.lost)
  reconcileVirtualIps(changeSet)
  const edits = changeSet.changes()
  // An edit can add a reference, so versions are collected only in a pass without any.
  const changes = edits.length > 0 ? edits : deleteUnusedVersions(view.catalog)
  const next = { ...final.state, addressCursors: changeSet.allocator.cursors }
  return { changes, requeueAtMs: changeSet.requeueAtMs, state: next, explanations }
}

/**
 * Stops terminated tasks and those of lost nodes. On a lost node that is still alive, a task that
 * no other node could take is kept: it may still serve, and stopping it would gain nothing.
 */
function retireTasks(changeSet: ChangeSet, observed: Observed, lost: ReadonlySet<NodeId>): void {
  let scheduler: Scheduler | undefined
  const mustMove = (task: TaskView): boolean => {
    if (task.node === null || !lost.has(task.node)) return false
    if (!isPresent(presenceOf(observed, task.node))) return true
    scheduler ??= new Scheduler(changeSet, observed)
    return task.slot > 0 && scheduler.selectNode(task).kind === 'node'
  }
  for (const task of changeSet.tasks()) {
    if (!task.isRunnable) continue
    if (task.state === 'orphaned' || mustMove(task)) stopTask(changeSet, task, 'node-lost')
    else if (task.hasEnded) changeSet.patchTask(task, { DesiredState: 'shutdown' })
    else if (lacksAddresses(task)) stopTask(changeSet, task, 'updated')
  }
}

/** During an upgrade, a leader without overlay networks assigns tasks and gives them no address. */
const lacksAddresses = ({ node, spec, body }: TaskView): boolean =>
  node !== null && spec.overlayIds.length > 0 && body.Addresses === undefined

function removeTasksWithoutService(changeSet: ChangeSet): void {
  for (const id of changeSet.serviceIds()) {
    if (changeSet.service(id) !== undefined) continue
    for (const task of changeSet.tasksOf(id)) removeTask(changeSet, task)
  }
}

function reconcileServices(changeSet: ChangeSet, observed: Observed): Map<string, Explanation> {
  const explanations = new Map<string, Explanation>()
  const others = changeSet.services().filter(({ mode }) => mode.kind !== 'replicated')
  for (const service of changeSet.services()) {
    if (service.mode.kind === 'replicated') reconcileReplicated(changeSet, service)
  }
  // Built after the replicated slots are reconciled, so that stopped tasks no longer add load.
  const scheduler = new Scheduler(changeSet, observed)
  for (const service of others) {
    const reconcileMode = service.mode.kind === 'global' ? reconcileGlobal : reconcileJob
    const explanation = reconcileMode(changeSet, service, scheduler)
    if (explanation !== null) explanations.set(service.id, explanation)
  }
  return new Map([...explanations, ...scheduleTasks(changeSet, scheduler)])
}
