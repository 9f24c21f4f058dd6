// Corrects the stored times from which delays and deadlines are measured.
import { isInFuture } from '#mesh/base/clock.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import type { Task } from '#model/docker.ts'
import { endedAtMs, notBeforeMs, runningAtMs, runTimeMs, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { restartDelayMs } from './restart.ts'

/**
 * Replaces times that lie in the future with the present, so that each wait lasts at most its own
 * interval from now. They come from a node, or an earlier leader, whose clock was ahead. If it is
 * this leader's clock that is behind, running waits only begin again.
 */
export function correctFutureTimes(changeSet: ChangeSet): void {
  const { nowMs, timestamp } = changeSet
  for (const service of changeSet.services()) {
    const status = service.updateStatus
    if (status === null || !isInFuture(parseRfc3339(status.StartedAt) ?? 0, nowMs)) continue
    const UpdateStatus = { ...status, StartedAt: timestamp }
    changeSet.replaceService(service, { ...service.body, UpdateStatus })
  }

  for (const task of changeSet.tasks()) {
    const isStampAhead = isInFuture(Math.max(task.createdAtMs, task.updatedAtMs), nowMs)
    const delay = correctedDelay(task, nowMs)
    const progress = task.body.IsUpdate === true ? correctedProgress(task, nowMs) : null
    if (!isStampAhead && delay === null && progress === null) continue
    changeSet.patchTask(task, {
      ...(isStampAhead && { ClockCorrectedAt: timestamp }),
      ...delay,
      ...progress,
    })
  }
}

function correctedDelay(task: TaskView, nowMs: number): Partial<Task> | null {
  if (task.body.NotBefore === undefined) return null
  const latestMs = nowMs + restartDelayMs(task)
  return isInFuture(notBeforeMs(task), latestMs) ? { NotBefore: formatRfc3339(latestMs) } : null
}

/**
 * Returns a patch that corrects a task's start and end if they lie in the future, or null. An
 * update's delay and monitor period begin at these times, which the task's node has reported.
 */
function correctedProgress(task: TaskView, nowMs: number): Partial<Task> | null {
  const isStartAhead = isInFuture(runningAtMs(task) ?? 0, nowMs)
  const isEndAhead = task.hasEnded && isInFuture(endedAtMs(task), nowMs)
  if (!isStartAhead && !isEndAhead) return null
  // The run time stays, because it decides whether the task failed the update.
  const RunningAt = formatRfc3339(nowMs - (task.hasEnded ? runTimeMs(task) : 0))
  return {
    ...(isStartAhead && { RunningAt }),
    Status: { ...task.body.Status, Timestamp: formatRfc3339(nowMs) },
  }
}
