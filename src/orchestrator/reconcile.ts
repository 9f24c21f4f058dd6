import { unreachable } from '../../mesh/base/assert.ts'
import type { NodeId } from '../../mesh/base/ids.ts'
import type { Random } from '../../mesh/base/random.ts'
import type { Change } from '../../mesh/catalog/types.ts'
import { clusterOf } from '../model/cluster/cluster.ts'
import { isPresent, presenceOf, type ClusterView, type Observed } from '../model/observed.ts'
import type { ServiceView } from '../model/service.ts'
import type { TaskView } from '../model/task.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { Placement, placeTasks } from '../scheduler/scheduler.ts'
import { ChangeSet } from './change-set.ts'
import { enforcePlacement } from './constraint-enforcer.ts'
import { releaseTasks } from './delayed-start.ts'
import { reconcileGlobal } from './global.ts'
import type { LeaderState } from './leader-state.ts'
import { findLostNodes } from './lost-nodes.ts'
import { NextDeadline } from './next-deadline.ts'
import { updateNodes } from './node-status.ts'
import { adoptObservedStatus } from './observed-status.ts'
import { reconcileReplicated } from './replicated.ts'
import { removeTask, stopTask } from './stop-task.ts'
import { followPorts } from './task-dirty.ts'
import { reapTasks } from './task-reaper.ts'

export interface ReconcileInput {
  readonly view: ClusterView
  /** The leader's wall clock. */
  readonly nowMs: number
  readonly random: Random
  readonly memory: LeaderState
}

export interface Reconciled {
  /** One transaction; empty when the cluster is as it should be. */
  readonly changes: readonly Change[]
  /** When to look again although nothing changed; null when nothing is waited for. */
  readonly wakeAtMs: number | null
  readonly memory: LeaderState
  /** Why tasks wait for a node, by task id and by service id. */
  readonly explanations: ReadonlyMap<string, Explanation>
}

const defaultHistoryLimit = 5

/**
 * What has to change so that what is becomes what is wanted. Looks at states, never at events: asked
 * again about the same view it answers the same, and about the view after its own changes nothing.
 */
export function reconcile({ view, nowMs, random, memory }: ReconcileInput): Reconciled {
  const sheet = new ChangeSet(view, { nowMs, random })
  const wake = new NextDeadline()
  adoptObservedStatus(sheet, view.observed)
  const found = findLostNodes(sheet, view.observed, { memory, wake })
  updateNodes(sheet, view.observed, found.memory)
  retireTasks(sheet, view.observed, found.lost)
  removeTasksWithoutService(sheet)
  enforcePlacement(sheet)
  followPorts(sheet)
  const explanations = reconcileServices(sheet, view, wake)
  // A silent node on which this pass left nothing to run is not waited for either.
  const { lost, memory: next } = findLostNodes(sheet, view.observed, { memory: found.memory, wake })
  releaseTasks(sheet, { lost, wake })
  const historyLimit = clusterOf(view.catalog)?.taskHistoryLimit ?? defaultHistoryLimit
  reapTasks(sheet, { lost, historyLimit })
  const changes = sheet.changes()
  return { changes, wakeAtMs: wake.atMs, memory: next, explanations }
}

/**
 * Stops tasks that ended, and those of lost nodes. On a lost node that is still alive, a task that no
 * other node could take is kept: it may still serve, and stopping it would gain nothing.
 */
function retireTasks(sheet: ChangeSet, observed: Observed, lost: ReadonlySet<NodeId>): void {
  let placement: Placement | undefined
  const mustMove = (task: TaskView): boolean => {
    if (task.node === null || !lost.has(task.node)) return false
    if (!isPresent(presenceOf(observed, task.node))) return true
    placement ??= new Placement(sheet, observed)
    return task.slot > 0 && placement.choose(task).kind === 'node'
  }
  for (const task of sheet.tasks()) {
    if (!task.isRunnable) continue
    if (task.state === 'orphaned' || mustMove(task)) stopTask(sheet, task, 'node-lost')
    else if (task.hasEnded) sheet.patchTask(task, { DesiredState: 'shutdown' })
  }
}

function removeTasksWithoutService(sheet: ChangeSet): void {
  for (const id of sheet.serviceIds()) {
    if (sheet.service(id) !== undefined) continue
    for (const task of sheet.tasksOf(id)) removeTask(sheet, task)
  }
}

function reconcileServices(
  sheet: ChangeSet,
  view: ClusterView,
  wake: NextDeadline,
): Map<string, Explanation> {
  const explanations = new Map<string, Explanation>()
  const globals: ServiceView[] = []
  for (const service of sheet.services()) {
    switch (service.mode.kind) {
      case 'replicated':
        reconcileReplicated(sheet, service, wake)
        break
      case 'global':
        globals.push(service)
        break
      default:
        unreachable(service.mode)
    }
  }
  // Counted after the places were decided, so that what was given up no longer weighs.
  const placement = new Placement(sheet, view.observed)
  for (const service of globals) {
    const explanation = reconcileGlobal(sheet, service, { placement, wake })
    if (explanation !== null) explanations.set(service.id, explanation)
  }
  for (const [id, explanation] of placeTasks(sheet, placement)) explanations.set(id, explanation)
  return explanations
}
