// Decides which slots may replace their task now, during a rolling update or a node drain.
import type { ServiceView } from '#model/service.ts'
import { compareTaskAges, newestFirst, runningAtMs, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { decideStart, outgoingOf, type Slot } from './slot.ts'
import { isTaskDirty } from './task-dirty.ts'
import { deadlineMs, isUpdating, type UpdateProgress } from './update-progress.ts'

/**
 * How long a task on a drained node waits for its successor to run. The operator wants the node
 * empty, so a successor that is unschedulable or has failed must not block the drain for longer.
 */
const successorTimeoutMs = 60_000

/**
 * Returns how long a drained task waits for its successor. A first successor that has a node is
 * only slow, and gets as much time as in an update.
 */
function waitLimitMs({ successor }: Slot, sinceMs: number | null, service: ServiceView): number {
  const isStarting = successor?.createdAtMs === sinceMs && successor.node !== null
  return isStarting ? Math.max(successorTimeoutMs, deadlineMs(service)) : successorTimeoutMs
}

/** A slot with the progress of the current update in it. */
export interface SlotInProgress {
  readonly slot: Slot
  readonly progress: UpdateProgress
}

/** The slots that may or must replace their task in this pass. */
export interface SlotSelection {
  /** Slots whose task may be replaced now. */
  readonly mayReplace: ReadonlySet<Slot>
  /** Slots on drained nodes that have waited too long for a successor. */
  readonly mustStop: ReadonlySet<Slot>
}

/**
 * Selects slots so that updates and drains together change at most `parallelism` of them at a time.
 */
export function selectSlotsToReplace(
  changeSet: ChangeSet,
  service: ServiceView,
  all: readonly SlotInProgress[],
): SlotSelection {
  const { nowMs } = changeSet
  const waits = new Map(all.map(({ slot }) => [slot, successorSince(slot, service)]))
  const dueAtMs = (slot: Slot): number => {
    const sinceMs = waits.get(slot) ?? null
    return (sinceMs ?? nowMs) + waitLimitMs(slot, sinceMs, service)
  }
  const isOverdue = (slot: Slot): boolean => nowMs >= dueAtMs(slot)
  for (const [slot, sinceMs] of waits) {
    if (sinceMs !== null && !isOverdue(slot)) changeSet.requeueAt(service.id, dueAtMs(slot))
  }

  // If one successor finds no node, the others would not either, so they do not wait in turn.
  const isUnschedulable = all.some(
    ({ slot: { successor } }) =>
      successor?.node === null && nowMs >= successor.createdAtMs + successorTimeoutMs,
  )
  const draining = all.flatMap(({ slot }) => (slot.draining.length > 0 ? [slot] : []))
  if (draining.length > 0) requeueForDrain(changeSet, service, all)
  const mustStop = new Set(draining.filter((slot) => isUnschedulable || isOverdue(slot)))

  // Give the rest of the parallelism to the slots that wait.
  const isReplacing = (slot: Slot): boolean =>
    slot.successor !== null && waits.get(slot) !== null && !isOverdue(slot)
  const busy = all.filter(({ slot, progress }) => progress.isBusy || isReplacing(slot))
  const free = Math.max(0, service.rollout.parallelism - busy.length)
  const waiting = all
    .filter(({ slot }) => needsReplacement(slot, service, nowMs) && !mustStop.has(slot))
    .sort(byPriority)
  return { mayReplace: new Set(waiting.slice(0, free).map(({ slot }) => slot)), mustStop }
}

/**
 * Requests a pass for each timer of a service's slots during a drain. A drain also depends on the
 * timers of other slots, even while no update is in progress.
 */
function requeueForDrain(
  changeSet: ChangeSet,
  { id }: ServiceView,
  all: readonly SlotInProgress[],
): void {
  for (const {
    slot: { successor },
    progress,
  } of all) {
    const givesUpAtMs = successor?.node === null ? successor.createdAtMs + successorTimeoutMs : null
    for (const atMs of [givesUpAtMs, progress.freeAtMs, progress.deadlineAtMs]) {
      if (atMs !== null && atMs > changeSet.nowMs) changeSet.requeueAt(id, atMs)
    }
  }
}

function needsReplacement(slot: Slot, service: ServiceView, nowMs: number): boolean {
  if (slot.successor !== null || slot.isBlocked === true) return false
  if (slot.draining.length > 0) return true
  if (slot.dirty.length === 0 || !isUpdating(service)) return false
  return decideStart(slot, service, nowMs).kind !== 'never'
}

/**
 * Orders the slots for replacement. Slots that have not failed go first, and among them the slots
 * that serve no traffic, because they lose nothing.
 */
function byPriority(left: SlotInProgress, right: SlotInProgress): number {
  return (
    Number(hasFailed(left)) - Number(hasFailed(right)) ||
    Number(isServing(left)) - Number(isServing(right)) ||
    left.slot.number - right.slot.number
  )
}

const hasFailed = ({ progress }: SlotInProgress): boolean => progress.failure !== null

const isServing = ({ slot }: SlotInProgress): boolean =>
  outgoingOf(slot).some((task) => task.state === 'running')

/**
 * Returns when the first successor of a drained task was created, or null if the slot is not
 * waiting for such a successor.
 */
function successorSince({ tasks, draining, successor }: Slot, service: ServiceView): number | null {
  if (successor?.state === 'running') return null
  const drained = draining.length > 0 ? draining : justDrained(tasks, successor)
  if (drained.length === 0) return null

  // A cancelled drain ends with a superseded successor. Its tasks would make this drain overdue.
  const superseded = tasks.filter((task) => task.stopCause === 'superseded')
  const isOfThisDrain = (task: TaskView): boolean =>
    isYoungerThanAll(task, drained) && (task === successor || isYoungerThanAll(task, superseded))
  const later = tasks.filter(
    (task) => isOfThisDrain(task) && !isTaskDirty(task, service, undefined),
  )
  return later.length === 0 ? null : Math.min(...later.map((task) => task.createdAtMs))
}

const isYoungerThanAll = (task: TaskView, others: readonly TaskView[]): boolean =>
  others.every((other) => compareTaskAges(task, other) > 0)

/** Returns the drained task that had to stop before its successor could start, if any. */
function justDrained(tasks: readonly TaskView[], successor: TaskView | null): TaskView[] {
  if (successor === null) return []
  // An abandoned successor that never ran can be younger than the drained task.
  const [before] = newestFirst(
    tasks.filter(
      (task) =>
        task !== successor && (runningAtMs(task) !== null || task.stopCause === 'node-drained'),
    ),
  )
  return before?.stopCause === 'node-drained' ? [before] : []
}
