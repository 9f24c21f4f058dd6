// Restart policy, back-off and delayed starts, like SwarmKit's restart supervisor.
import { backoffMs } from '#mesh/base/backoff.ts'
import { isInFuture } from '#mesh/base/clock.ts'
import { mayBeScript, restartsAsServer } from '#model/default-restart.ts'
import type { ServiceView } from '#model/service.ts'
import {
  endedAtMs,
  hasEndedByItself,
  isUnstarted,
  newestFirst,
  notBeforeMs,
  runningAtMs,
  runTimeMs,
  seenFromSlot,
  taskById,
  wasInterrupted,
  type IsTaskLost,
  type TaskView,
} from '#model/task.ts'
import type { TaskCause } from '#model/docker.ts'
import type { ChangeSet } from './change-set.ts'
import { hasCurrentContainer } from './task-dirty.ts'
import { awaitsDeploy } from './deploys/gates.ts'
import { awaitsRestorePoint } from './restore-points/gates.ts'
import { awaitsDependencies } from './start-order.ts'

/** When a new task may start. */
export type TaskStart =
  | { readonly kind: 'now' }
  /** The task is created and assigned now, so that its image is pulled during the delay. */
  | {
      readonly kind: 'after'
      readonly delayMs: number
      readonly failures: number
      readonly quickExits: number
      /** The error of the previous task. */
      readonly err?: string
      readonly cause?: TaskCause
    }

/** Whether and when a slot gets a new task. */
export type RestartDecision =
  | TaskStart
  /** No task is created before `atMs`. */
  | { readonly kind: 'later'; readonly atMs: number }
  | { readonly kind: 'never' }

/**
 * Highest `MaxAttempts` of a restart policy that is enforced. Attempts are counted from the
 * retained history, so a higher value is treated as unlimited.
 */
export const maxCountedAttempts = 1000

/**
 * Applies the restart policy to a slot.
 *
 * @param history - All tasks of the slot. The newest one decides.
 */
export function decideRestart(
  history: readonly TaskView[],
  service: ServiceView,
  nowMs: number,
): RestartDecision {
  const [last, ...earlier] = newestFirst(history)
  if (last === undefined || !hasEndedByItself(last)) return { kind: 'now' }
  // A changed spec gets a new task, regardless of the restart policy.
  if (!hasCurrentContainer(last, service)) return { kind: 'now' }

  const { condition, delayMs, isDefaultDelay } = service.template.restart
  if (condition === 'none') return { kind: 'never' }
  const endsWithZero = condition === 'on-failure' && !restartsAsServer(service.body)
  if (endsWithZero && last.state === 'complete') return { kind: 'never' }
  if (mayBeScript(service.body) && mayHaveRun(last)) return { kind: 'never' }
  if (hasExhaustedAttempts(last, earlier, service)) return { kind: 'never' }

  // The task was rejected before its delay ended. Replacing it at once would create a tight loop.
  if (nowMs < notBeforeMs(last)) return { kind: 'later', atMs: notBeforeMs(last) }

  // The default delay only slows down a crash loop. After a first crash, it would lengthen the outage.
  const failures = countQuickFailures(last)
  const isFirstCrash = last.state === 'failed' && failures === 0
  const { Err: err, Cause: cause } = last.body.Status
  return {
    kind: 'after',
    delayMs: isFirstCrash && isDefaultDelay ? 0 : delayMs + restartBackoffMs(failures),
    failures,
    quickExits: countQuickExits(last),
    ...(err !== undefined && { err }),
    ...(cause !== undefined && { cause }),
  }
}

/** Whether the program of a task that has ended may have done a part of its work. A failed start has no `Cause`. */
const mayHaveRun = (task: TaskView): boolean =>
  task.body.Status.Cause !== undefined || runningAtMs(task) !== null

/**
 * Whether a slot has used up the `MaxAttempts` of its restart policy. The window ends at the last
 * termination and not at the current time, so the result is stable.
 */
function hasExhaustedAttempts(
  last: TaskView,
  earlier: readonly TaskView[],
  service: ServiceView,
): boolean {
  const { maxAttempts, windowMs } = service.template.restart
  if (maxAttempts === 0 || maxAttempts > maxCountedAttempts) return false
  // An end that a clock ahead has recorded must not stay within the window.
  const isInWindow = (task: TaskView): boolean =>
    windowMs === 0 || Math.abs(endedAtMs(last) - endedAtMs(task)) <= windowMs
  const attempts = earlier.filter(
    (task) => hasEndedByItself(task) && isInWindow(task) && hasCurrentContainer(task, service),
  )
  return attempts.length >= maxAttempts
}

/** A task that ran at least this long did not fail quickly, and so resets the back-off. */
export const minStableRunMs = 60_000
/** This many consecutive quick failures wait only for the restart delay, as in Swarm. */
const failuresWithoutBackoff = 3
const initialBackoffMs = 1_000
/**
 * Upper bound of the restart back-off. Kept short, because the cause of a failure is often fixed
 * outside the service.
 */
const maxBackoffMs = 60_000

/** Whether a task has ended within its first minute, and no shutdown of its engine was the cause. */
const hasExitedQuickly = (task: TaskView): boolean =>
  runTimeMs(task) < minStableRunMs && !wasInterrupted(task)

/** Counts the consecutive quick exits in a slot, with any exit code, up to and including `last`. */
const countQuickExits = (last: TaskView): number =>
  hasExitedQuickly(last) ? (last.body.QuickExits ?? 0) + 1 : 0

/** Counts the consecutive quick failures in a slot, up to and including `last`. */
function countQuickFailures(last: TaskView): number {
  const isFailure = last.state === 'failed' || last.state === 'rejected'
  return isFailure && hasExitedQuickly(last) ? (last.body.Restarts ?? 0) + 1 : 0
}

/**
 * The delay on top of the restart delay: none for three failures, then 1 s, 2 s, 4 s … up to 1 min.
 */
function restartBackoffMs(failures: number): number {
  if (failures <= failuresWithoutBackoff) return 0
  return backoffMs(failures - failuresWithoutBackoff - 1, initialBackoffMs, maxBackoffMs)
}

/** The whole delay with which a task was created, if it has one. */
export const restartDelayMs = ({ spec, body }: TaskView): number =>
  spec.restart.delayMs + restartBackoffMs(body.Restarts ?? 0)

/**
 * Moves tasks from desired state `ready` to `running` once their restart delay has passed and the
 * previous task of their slot has terminated. A task on a lost node is not waited for, because its
 * termination may never be reported.
 */
export function startDelayedTasks(changeSet: ChangeSet, isLost: IsTaskLost): void {
  for (const serviceId of changeSet.serviceIds()) {
    const tasks = changeSet.tasksOf(serviceId)
    const stopping = tasks.filter(
      (task) => isStopping(task, isLost) && !isStuckOnDisk(changeSet, task),
    )
    for (const task of tasks) {
      if (seenFromSlot(task).desired !== 'ready') continue
      const dueAtMs = notBeforeMs(task)
      if (changeSet.nowMs < dueAtMs) changeSet.requeueAt(serviceId, dueAtMs)
      else if (!mustWait(changeSet, task, stopping) && !isHeldBack(changeSet, task)) {
        changeSet.patchTask(task, { DesiredState: 'running' })
      }
    }
  }
}

const isHeldBack = (changeSet: ChangeSet, task: TaskView): boolean =>
  [awaitsRestorePoint, awaitsDeploy, awaitsDependencies].some((awaits) => awaits(changeSet, task))

/**
 * Whether a task must wait for another task before it starts. A task waits for its stop-first
 * predecessor. Unless the service is start-first, it also waits for any task of its slot that is
 * still stopping.
 */
function mustWait(changeSet: ChangeSet, task: TaskView, stopping: readonly TaskView[]): boolean {
  const { StartsAfter } = task.body
  const predecessor = StartsAfter === undefined ? undefined : changeSet.task(StartsAfter)
  if (predecessor !== undefined && seenFromSlot(predecessor).isRunnable) return true
  const mayOverlap = changeSet.versionOf(task)?.rollout.order === 'start-first'
  // After its home has changed, a volume must not be written on two nodes.
  const excludes = (other: TaskView): boolean =>
    !mayOverlap || (Boolean(other.body.KeptVolumes?.length) && other.node !== task.node)
  return stopping.some(
    (other) => other.id === StartsAfter || (excludes(other) && sharesSlot(other, task)),
  )
}

/** Whether a task should stop but is still running on a node that is not lost. */
const isStopping = (task: TaskView, isLost: IsTaskLost): boolean =>
  !task.isRunnable && !task.hasEnded && task.node !== null && !isLost(task)

/** Time for a node to learn that it must not start a task, or to report that it already has. */
const hangGraceMs = 5000

/** Whether a task never ran, and its node may report its end only when its disk returns. */
function isStuckOnDisk(changeSet: ChangeSet, task: TaskView): boolean {
  if (task.stopCause !== 'disk-hang' || !isUnstarted(task)) return false
  const { catalog, nowMs } = changeSet
  const isStored = taskById(catalog, task.id)?.stopCause === task.stopCause
  const stoppedAtMs = isStored ? task.updatedAtMs : nowMs
  const dueAtMs = stoppedAtMs + hangGraceMs
  if (nowMs >= dueAtMs || isInFuture(stoppedAtMs, nowMs)) return true
  changeSet.requeueAt(task.serviceId, dueAtMs)
  return false
}

const sharesSlot = (one: TaskView, other: TaskView): boolean =>
  one.slot === other.slot && (one.slot > 0 || one.node === other.node)
