import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeView } from '#model/node.ts'
import type { ServiceView } from '#model/service.ts'
import { holdsSlot, seenFromSlot, type TaskView } from '#model/task.ts'
import { checkOtherWriters } from '../homes/placement.ts'
import { explain, type Explanation, type NodeRejection } from '../scheduler/explain.ts'
import { notActive, type TaskRequirements } from '../scheduler/filters.ts'
import { checkStaticFilters, type Scheduler } from '../scheduler/scheduler.ts'
import type { ChangeSet } from './change-set.ts'
import { buildSlot, reconcileSlot, type CreateTask, type Slot } from './slot.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import { awaitsDependents } from './stop-order.ts'
import { createTask, stopTask } from './task-lifecycle.ts'
import { skipUnavailableSlots } from './unavailable-slots.ts'
import { selectSlotsToReplace, type SlotInProgress } from './update-parallelism.ts'
import { slotProgress } from './update-progress.ts'
import { advanceUpdate, isUpdateSuspended } from './update.ts'

/**
 * Reconciles a global service to one task on every eligible node. Each task is assigned to its node
 * when it is created. A node that cannot take a task now gets one in a later pass.
 *
 * @returns Why eligible nodes lack a task, or why no node is eligible. Null if nothing is
 *   missing.
 */
export function reconcileGlobal(
  changeSet: ChangeSet,
  service: ServiceView,
  scheduler: Scheduler,
): Explanation | null {
  const slots = skipUnavailableSlots(changeSet, slotsOf(changeSet, service, scheduler))
  const after = advanceUpdate(changeSet, service, slots)
  // A rollback changed the spec, so the eligible nodes and dirty tasks must be determined again.
  if (after.specVersion !== service.specVersion) return reconcileGlobal(changeSet, after, scheduler)

  const { mayReplace } = selectSlotsToReplace(changeSet, after, slots)
  const resumed = isUpdateSuspended(changeSet, after) && { isUpdate: true }
  const missing: NodeRejection[] = []
  const writer = checkOtherWriters(changeSet, after)
  for (const { slot, node } of slots) {
    const [old] = slot.dirty
    const rejection: NodeRejection | null = writer
      ? { filter: 'volume', ...writer }
      : scheduler.checkNode(node, { ...requirementsOf(after), replaces: old })

    const create: CreateTask = (options) => {
      if (rejection !== null) missing.push(rejection)
      if (rejection !== null || changeSet.isFull) return null
      // Start-first falls back to stop-first if the node has no capacity for both tasks.
      const fitsBeside =
        old === undefined || scheduler.checkNode(node, requirementsOf(after)) === null
      const startsAfter = fitsBeside ? options.startsAfter : old
      const task = createTask(changeSet, after, { ...options, ...resumed, slot: 0, startsAfter })
      return scheduler.assign(task, node)
    }

    if (slot.isBlocked === true && old !== undefined && rejection !== null) missing.push(rejection)
    reconcileSlot(changeSet, after, slot, { mayReplace: mayReplace.has(slot), create })
  }

  return missing.length > 0 ? explain(missing) : explainNoEligibleNode(changeSet.nodes(), after)
}

interface NodeSlot extends SlotInProgress {
  readonly node: NodeId
}

/**
 * Returns one slot for each node that should have a task, and stops the tasks of excluded nodes.
 */
function slotsOf(changeSet: ChangeSet, service: ServiceView, scheduler: Scheduler): NodeSlot[] {
  const tasksByNode = Map.groupBy(
    changeSet.tasksOf(service.id).filter(holdsSlot),
    (task) => task.node,
  )
  return changeSet.nodes().flatMap((node) => {
    const tasks = tasksByNode.get(node.id) ?? []
    if (mustBeEmpty(node, service)) {
      const due = tasks.filter((task) => task.isRunnable && !awaitsDependents(changeSet, task))
      for (const task of due) stopTask(changeSet, task, causeOf(node))
      return []
    }
    const slot = slotOnNode(changeSet, service, scheduler, node, tasks.map(seenFromSlot))
    return slot.tasks.length === 0 && checkEligibility(node, service) !== null
      ? []
      : [{ node: node.id, slot, progress: slotProgress(slot, service, changeSet) }]
  })
}

/**
 * Builds the slot of a global service on one node. As in Swarm, a paused node keeps its task even
 * if that task is dirty.
 */
function slotOnNode(
  changeSet: ChangeSet,
  service: ServiceView,
  scheduler: Scheduler,
  node: NodeView,
  tasks: readonly TaskView[],
): Slot {
  const slot = buildSlot(changeSet, service, 0, tasks)
  const [kept] = slot.dirty
  if (kept === undefined || slot.successor !== null) return slot
  if (node.availability === 'pause') return { ...slot, dirty: [], successor: kept }
  const rejection = scheduler.checkNode(node.id, { ...requirementsOf(service), replaces: kept })
  return { ...slot, isBlocked: rejection !== null }
}

function mustBeEmpty(node: NodeView, service: ServiceView): boolean {
  const { constraints } = service.template
  return node.availability === 'drain' || findUnsatisfied(node, constraints) !== undefined
}

/** Explains why no node is eligible, or returns null if at least one is. */
export function explainNoEligibleNode(
  nodes: readonly NodeView[],
  service: ServiceView,
): Explanation | null {
  const rejections = nodes.flatMap((node) => checkEligibility(node, service) ?? [])
  return rejections.length === nodes.length ? explain(rejections) : null
}

/** Returns why a node must not run this service, or null if it should. */
export function checkEligibility(node: NodeView, service: ServiceView): NodeRejection | null {
  if (node.availability === 'drain') return { filter: 'availability', ...notActive('drained') }
  return checkStaticFilters(node, requirementsOf(service))
}

const causeOf = (node: NodeView): 'node-drained' | 'not-eligible' =>
  node.availability === 'drain' ? 'node-drained' : 'not-eligible'

/** What the scheduler needs to know about a new task of `service` that has no numbered slot. */
export const requirementsOf = (service: ServiceView): TaskRequirements => ({
  serviceId: service.id,
  spec: service.template,
  slot: 0,
})
