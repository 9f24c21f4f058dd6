// Why the tasks of a service do not stay running.
import type { ServiceSummary, TaskSummary } from '#model/cluster/watch.ts'

/** A slot whose tasks end by themselves. */
export interface FailingSlot {
  /** The slot's latest task that ended by itself, or its newest task if the history has none. */
  readonly failed: TaskSummary
  /** The task that replaces `failed`, unless the orchestrator has given up. */
  readonly current: TaskSummary | undefined
}

/**
 * Whether a task has ended by itself. An exit with 0 counts, because a service's task is restarted
 * then too.
 */
const hasExited = ({ State }: TaskSummary): boolean =>
  State === 'failed' || State === 'rejected' || State === 'complete'

/**
 * Lists the slots whose last task failed and has no running successor, and those that the doctor
 * calls failing. Jobs report their failures themselves.
 */
export function failingSlots(
  service: ServiceSummary,
  tasks: readonly TaskSummary[],
): FailingSlot[] {
  if (service.IsStopped || service.Mode.endsWith('-job')) return []
  if (!tasks.some(hasExited) && !service.FailingTasks) return []

  const isDegraded = service.RunningTasks < service.DesiredTasks
  const slots = Map.groupBy(tasks, ({ Slot, NodeID }) => Slot ?? NodeID)
  return [...slots.values()].flatMap((slot) => {
    const [newest, ...earlier] = slot.toSorted((a, b) => b.CreatedAtMs - a.CreatedAtMs)
    if (newest === undefined) return []
    if (hasExited(newest)) return isDegraded ? { failed: newest, current: undefined } : []

    if (newest.DesiredState === 'shutdown' || newest.DesiredState === 'remove') return []
    const failed = earlier.slice(0, 1).find(hasExited)
    if (service.FailingTasks?.includes(newest.ID)) {
      return { failed: failed ?? newest, current: newest }
    }
    return failed && newest.State !== 'running' ? { failed, current: newest } : []
  })
}

/** Groups failing slots by their error, the latest failure first. */
export function groupByCause(slots: readonly FailingSlot[]): [string, TaskSummary[]][] {
  const failed = slots.map((slot) => slot.failed).sort((a, b) => b.UpdatedAtMs - a.UpdatedAtMs)
  return [
    ...Map.groupBy(
      failed,
      ({ Err, ExitCode }) =>
        Err ?? (ExitCode === undefined ? 'its tasks keep exiting' : `exited with code ${ExitCode}`),
    ),
  ]
}

/** Counts a service's running tasks, and adds the latest error of those that fail. */
export function describeReplicas(service: ServiceSummary, tasks: readonly TaskSummary[]): string {
  const { RunningTasks, DesiredTasks } = service
  const count = `${RunningTasks}/${DesiredTasks} running`
  const cause = groupByCause(failingSlots(service, tasks))[0]?.[0]
  if (cause === undefined) return count
  return `${count}${RunningTasks < DesiredTasks ? '' : ', but keeps crashing'}: ${cause}`
}
