import { newestFirst, type IsTaskLost, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { maxCountedAttempts } from './restart.ts'
import { isFailedAttempt, isUpdating } from './update-progress.ts'

interface ReaperOptions {
  readonly isLost: IsTaskLost
  /** The number of tasks kept per slot, including the running one. Negative keeps all. */
  readonly historyLimit: number
}

/**
 * Deletes terminated tasks that are marked for removal, and each slot's history beyond the limit.
 */
export function reapTasks(changeSet: ChangeSet, options: ReaperOptions): void {
  for (const id of changeSet.serviceIds()) {
    const tasks = changeSet.tasksOf(id)
    const hasHistory = tasks.some((task) => !task.isRunnable || hasNoSlot(changeSet, task))
    if (hasHistory) reapService(changeSet, tasks, options)
  }
}

function reapService(changeSet: ChangeSet, all: readonly TaskView[], options: ReaperOptions): void {
  const slots = new Map<string, TaskView[]>()
  for (const task of all) {
    if (task.desired === 'remove' || hasNoSlot(changeSet, task)) {
      if (isGone(task, options.isLost)) changeSet.deleteTask(task)
      continue
    }
    const slot = `${task.slot === 0 ? task.node : task.slot} ${overlappedRunOf(changeSet, task)}`
    slots.getOrInsertComputed(slot, () => []).push(task)
  }
  for (const tasks of slots.values()) reapHistory(changeSet, tasks, options)
}

/**
 * Returns the index of a task's run if that is an earlier run of its job that is still running, and
 * else an empty string. Such a run needs a history of its own.
 */
function overlappedRunOf(changeSet: ChangeSet, { body, serviceId }: TaskView): string {
  const runs = changeSet.service(serviceId)?.body.JobStatus?.EarlierRuns
  const run = runs?.find(({ JobIteration }) => JobIteration.Index === body.JobIteration?.Index)
  return run?.State === 'running' ? String(run.JobIteration.Index) : ''
}

function reapHistory(
  changeSet: ChangeSet,
  tasks: readonly TaskView[],
  { isLost, historyLimit }: ReaperOptions,
): void {
  if (historyLimit < 0) return
  const service = changeSet.service(tasks[0]?.serviceId ?? '')
  if (service === undefined) return

  const attempts = Math.max(
    service.template.restart.maxAttempts,
    service.stable?.template.restart.maxAttempts ?? 0,
  )
  // Tasks that count towards `MaxAttempts` must be kept.
  const counted = attempts > 0 && attempts <= maxCountedAttempts ? attempts + 1 : 0
  const surplus = tasks.length - Math.max(historyLimit, counted)
  if (surplus <= 0) return

  // The newest task is kept, because it decides whether and when the slot is restarted.
  const [newest, ...older] = newestFirst(tasks)
  // A job's slot is complete even if a lost node reported that after the task was replaced.
  const run = newest?.body.JobIteration?.Index
  const completion = older.find(
    ({ state, body }) =>
      state === 'complete' && run !== undefined && body.JobIteration?.Index === run,
  )
  const failedAttempt = isUpdating(service) && older.find((task) => isFailedAttempt(task, service))

  const deletable = older
    .filter((task) => !task.isRunnable && isGone(task, isLost) && task !== failedAttempt)
    .filter((task) => task !== completion)
    .toReversed()
  for (const task of deletable.slice(0, surplus)) changeSet.deleteTask(task)
}

/**
 * Whether a global service's task has lost its slot. Its slot is its node, so it disappears when
 * the node is removed.
 */
const hasNoSlot = (changeSet: ChangeSet, task: TaskView): boolean =>
  task.slot === 0 && task.node !== null && changeSet.node(task.node) === undefined

/** Whether a task is not running, or is on a lost node that may never report its termination. */
const isGone = (task: TaskView, isLost: IsTaskLost): boolean =>
  task.hasEnded || task.node === null || isLost(task)
