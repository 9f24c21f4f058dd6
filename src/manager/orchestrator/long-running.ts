// Finds out that a service without `restart` is no script; see `model/default-restart.ts`.
import { hasDefaultRestart } from '#model/default-restart.ts'
import { hasProcess } from '#model/observed.ts'
import { runningAtMs, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { minStableRunMs } from './restart.ts'

/**
 * Sets `Service.IsLongRunning` once a task has listened on a port, or has run for a minute, and
 * `Service.IsServer` once it has done both. The marks are in the service, so that they outlast the task,
 * its record and this leader.
 */
export function markLongRunning(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const { body } = service
    if (body.IsServer || !hasDefaultRestart(body.Spec)) continue

    const tasks = changeSet.tasksOf(service.id)
    const listening = tasks.filter((task) => hasListened(changeSet, task))
    const isLong = (task: TaskView): boolean => hasRunLong(changeSet, task)
    if (listening.some(isLong)) {
      changeSet.replaceService(service, { ...body, IsLongRunning: true, IsServer: true })
    } else if (!body.IsLongRunning && (listening.length > 0 || tasks.some(isLong))) {
      changeSet.replaceService(service, { ...body, IsLongRunning: true })
    }
  }
}

const hasListened = (changeSet: ChangeSet, task: TaskView): boolean =>
  Boolean(changeSet.recordOf(task)?.listeningPorts)

/**
 * Whether a task is seen to run a minute after its start. The time of a task's end is no evidence,
 * because a node that was down reports it late.
 */
function hasRunLong(changeSet: ChangeSet, task: TaskView): boolean {
  const sinceMs = runningAtMs(task)
  if (sinceMs === null || task.hasEnded) return false

  const dueAtMs = sinceMs + minStableRunMs
  if (changeSet.nowMs < dueAtMs) {
    changeSet.requeueAt(task.serviceId, dueAtMs)
    return false
  }
  changeSet.waitFor(task.serviceId, 'nodes')
  return hasProcess(changeSet.observed, task)
}
