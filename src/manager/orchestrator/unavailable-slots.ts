// Lets an update go on without the slots that have no node. Swarm waits for them, so a service
// with a task on each node cannot be corrected during an outage.
import type { TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { rescheduleAfterMs } from './lost-nodes.ts'
import { outgoingOf, type Slot } from './slot.ts'
import type { SlotInProgress } from './update-parallelism.ts'

/**
 * Age of a successor without a node after which the update skips its slot. The pass that creates a
 * task cannot know if it finds a node, and its repetition must change nothing.
 */
const skipAfterMs = 1000

/**
 * Takes the slots without a node out of the update's parallelism, deadline and completion, because they
 * say nothing about the new spec. If no slot has a node, nothing would try that spec, so the update waits.
 * An old task that returns with its node starts the update again.
 */
export function skipUnavailableSlots<T extends SlotInProgress>(
  changeSet: ChangeSet,
  all: T[],
): T[] {
  if (all.every(({ slot }) => isUnavailable(changeSet, slot))) return all
  return all.map((each) => {
    if (!isUnavailable(changeSet, each.slot)) return each
    const { successor } = each.slot
    const dueAtMs = (successor?.createdAtMs ?? 0) + skipAfterMs
    if (successor !== null && changeSet.nowMs < dueAtMs) {
      if (each.progress.isIncluded) changeSet.requeueAt(successor.serviceId, dueAtMs)
      return each
    }
    const failure = each.progress.failure?.kind === 'ended-early' ? each.progress.failure : null
    const progress = { ...skipped, failure, isIncluded: failure !== null }
    return { ...each, slot: { ...each.slot, isBlocked: true }, progress }
  })
}

const skipped = { isWaiting: false, isBusy: false, freeAtMs: 0, doneAtMs: 0, deadlineAtMs: null }

function isUnavailable(changeSet: ChangeSet, slot: Slot): boolean {
  const { successor, tasks, number } = slot
  const isOnDownNode = (task: TaskView): boolean => {
    const node = changeSet.nodeOf(task)
    return node?.state === 'down' && node.availability !== 'drain'
  }
  // Beside an old task that has a node, a successor that finds none does count against the new spec.
  const task = outgoingOf(slot)[0] ?? successor
  if (task === null) return number === 0 && tasks.some(isOnDownNode)
  if (task.node === null) return task === successor
  // Any other task of a down node is soon lost, and then replaced.
  return isOnDownNode(task) && rescheduleAfterMs(changeSet, task) === Infinity
}
