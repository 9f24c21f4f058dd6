// Reconciles one slot to one up-to-date task. Replicated and global services share this logic.
import type { ServiceView } from '#model/service.ts'
import { compareTaskStates, newestFirst, notBeforeMs, type TaskView } from '#model/task.ts'
import { classifyTaskMounts, writesData } from '#model/volumes/mounts.ts'
import { staysForVolume } from '../homes/bind-tasks.ts'
import type { ChangeSet } from './change-set.ts'
import { requestsBeforeStop } from './probe-requests.ts'
import { decideRestart, type RestartDecision } from './restart.ts'
import { awaitsDependents } from './stop-order.ts'
import { needsNewTask } from './task-dirty.ts'
import { stopTask, type NewTaskOptions } from './task-lifecycle.ts'
import {
  awaitsFirstAnswer,
  awaitsFirstAttempt,
  isUpdating,
  type SlotTasks,
} from './update-progress.ts'
import { awaitsProof, awaitsTurn } from './deploys/gates.ts'
import { awaitsCopy } from './restore-points/gates.ts'

/** A slot of a replicated service, or a node of a global one, with its current and past tasks. */
export interface Slot extends SlotTasks {
  /** 0 for a global service. */
  readonly number: number
  /** The task that is not dirty but runs on a node that is being drained, if any. */
  readonly draining: readonly TaskView[]
  /** Any further runnable tasks. They are stopped. */
  readonly surplus: readonly TaskView[]
}

/** Classifies the tasks of a slot by their role in it. */
export function buildSlot(
  changeSet: ChangeSet,
  service: ServiceView,
  number: number,
  tasks: readonly TaskView[],
): Slot {
  const runnable = tasks.filter((task) => task.isRunnable)
  const isDraining = (task: TaskView): boolean => mustLeaveNode(changeSet, task)
  // A drain asks nothing of a successor, so the update replaces a task that has yet to answer.
  const isDirty = (task: TaskView): boolean =>
    needsNewTask(changeSet.catalog, task, service, changeSet.nodeOf(task)) ||
    (awaitsFirstAnswer(task, service) && isDraining(task))

  const current = runnable.filter((task) => !isDirty(task))
  const successor = mostAdvancedTask(current.filter((task) => !isDraining(task)))
  // Of the tasks that must be replaced, one keeps serving until then.
  const outgoing = mostAdvancedTask(runnable.filter((task) => isDirty(task) || isDraining(task)))
  const dirty = outgoing !== null && isDirty(outgoing) ? [outgoing] : []
  const draining = outgoing !== null && !isDirty(outgoing) ? [outgoing] : []
  const surplus = runnable.filter((task) => task !== successor && task !== outgoing)
  return { number, tasks, dirty, draining, successor, surplus }
}

/** Whether a task's node is drained, and the task does not stay for the sake of a volume or of its dependents. */
const mustLeaveNode = (changeSet: ChangeSet, task: TaskView): boolean =>
  changeSet.nodeOf(task)?.availability === 'drain' &&
  !staysForVolume(changeSet, task) &&
  !awaitsDependents(changeSet, task)

/** Creates a task for a slot. Returns null if none can be created now. */
export type CreateTask = (options: Omit<NewTaskOptions, 'slot'>) => TaskView | null

/** What the caller allows or requires for a slot in this pass. */
export interface SlotPlan {
  /** The update parallelism allows the outgoing task to be replaced now. */
  readonly mayReplace: boolean
  /** The outgoing task must stop now, even without a running successor. */
  readonly mustStop?: boolean
  readonly create: CreateTask
}

/** Moves a slot one step towards having exactly one task that matches its service. */
export function reconcileSlot(
  changeSet: ChangeSet,
  service: ServiceView,
  slot: Slot,
  plan: SlotPlan,
): void {
  const { mayReplace, mustStop = false } = plan
  for (const task of slot.surplus) stopTask(changeSet, task, 'superseded')
  const outgoing = outgoingOf(slot)
  if (slot.successor !== null) {
    for (const task of outgoing) {
      // The successor of an update cannot be prepared at a home that is drained.
      const isHomeDrained = Boolean(task.body.KeptVolumes?.length) && mustLeaveNode(changeSet, task)
      const isReplaced = mayStop(task, slot.successor, { service, slot, nowMs: changeSet.nowMs })
      const isNeeded =
        task.state === 'running' &&
        (awaitsCopy(changeSet, slot.successor) ||
          awaitsTurn(changeSet, service) ||
          awaitsProof(changeSet, service, task))
      if (mustStop || isHomeDrained || (isReplaced && !isNeeded)) {
        stopOutgoing(changeSet, slot, task)
      }
    }
  } else if (outgoing.length === 0) {
    const isUpdate = isUpdating(service) && awaitsFirstAttempt(slot.tasks, service)
    const start = decideRestart(slot.tasks, service, changeSet.nowMs)
    startTask(changeSet, service, plan, start, { isUpdate, history: slot.tasks })
  } else if (mayReplace || mustStop) {
    replaceOutgoing(changeSet, service, slot, plan)
  }
}

/** The task that must be replaced, because it is dirty or on a drained node. At most one. */
export const outgoingOf = ({ dirty, draining }: Slot): readonly TaskView[] => [
  ...dirty,
  ...draining,
]

/**
 * Whether an outgoing task may stop now. A running task stays until its successor runs. With
 * stop-first it stays until the successor's image is pulled and its container is created, so a
 * failed pull costs no replica.
 */
function mayStop(
  task: TaskView,
  successor: TaskView,
  { service, slot, nowMs }: { service: ServiceView; slot: Slot; nowMs: number },
): boolean {
  if (successor.state === 'running' || task.state !== 'running') return true
  // A successor stops waiting when its predecessor is lost, and cannot be held back if that returns.
  const isWaiting = successor.body.StartsAfter === task.id && successor.desired !== 'running'
  if (!isWaiting) return !mayOverlap(service, slot)
  if (requestsBeforeStop(successor).length > 0) return false
  return compareTaskStates(successor.state, 'ready') >= 0 && nowMs >= notBeforeMs(successor)
}

function replaceOutgoing(
  changeSet: ChangeSet,
  service: ServiceView,
  slot: Slot,
  plan: SlotPlan,
): void {
  const outgoing = outgoingOf(slot)
  const start = decideStart(slot, service, changeSet.nowMs)
  const isUpdate = isUpdating(service) && slot.dirty.length > 0
  const isServing = outgoing.some((task) => task.state === 'running')
  const mayStay = isServing && plan.mustStop !== true
  const [startsAfter] = mayStay && !mayOverlap(service, slot) ? slot.dirty : []
  const keepsServing = mayStay && (mayOverlap(service, slot) || startsAfter !== undefined)
  if (start.kind === 'never') {
    for (const task of slot.draining) stopOutgoing(changeSet, slot, task)
    return
  }
  if (!keepsServing) for (const task of outgoing) stopOutgoing(changeSet, slot, task)
  startTask(changeSet, service, plan, start, { isUpdate, history: slot.tasks, startsAfter })
}

function startTask(
  changeSet: ChangeSet,
  service: ServiceView,
  { create }: SlotPlan,
  start: RestartDecision,
  options: Omit<NewTaskOptions, 'slot' | 'start'>,
): void {
  if (start.kind === 'never') return
  if (start.kind === 'later') changeSet.requeueAt(service.id, start.atMs)
  else create({ ...options, start })
}

function stopOutgoing(changeSet: ChangeSet, { draining }: Slot, task: TaskView): void {
  stopTask(changeSet, task, draining.includes(task) ? 'node-drained' : 'updated')
}

/**
 * Decides when the successor of a slot's outgoing task starts. The first successor starts at once.
 * After a successor has failed, the restart policy applies.
 */
export function decideStart(slot: Slot, service: ServiceView, nowMs: number): RestartDecision {
  const [newest] = newestFirst(slot.tasks)
  const isOutgoing = newest !== undefined && outgoingOf(slot).includes(newest)
  return isOutgoing ? { kind: 'now' } : decideRestart(slot.tasks, service, nowMs)
}

/**
 * Whether the old and the new task may run at the same time. An update is stop-first by default. A
 * drain is start-first, to avoid a gap, unless the service sets stop-first or the task writes data.
 * A task at the home of a volume has no successor that it could wait for.
 */
function mayOverlap(service: ServiceView, { dirty, draining }: Slot): boolean {
  if (dirty.length > 0) return service.rollout.order === 'start-first'
  if (draining.some(({ body }) => body.KeptVolumes?.length)) return false
  const order = service.body.Spec.UpdateConfig?.Order
  if (order) return order === 'start-first'
  return !draining.some((task) => classifyTaskMounts(task, service).some(writesData))
}

/** Returns the runnable task in the most advanced state, and the oldest of a tie. */
export function mostAdvancedTask(tasks: readonly TaskView[]): TaskView | null {
  const [best] = tasks
    .filter((task) => task.isRunnable)
    .sort((one, other) => {
      const ahead = compareTaskStates(other.state, one.state)
      return ahead || one.createdAtMs - other.createdAtMs || (one.id < other.id ? -1 : 1)
    })
  return best ?? null
}
