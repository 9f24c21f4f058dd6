// Tells whether a service is failing, so that no restore point holds up its remedy.
import type { ClusterView } from '#model/observed.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import type { ServiceView } from '#model/service.ts'
import {
  hasEndedByItself,
  holdsSlot,
  runningAtMs,
  runTimeMs,
  tasksOfService,
  type TaskView,
} from '#model/task.ts'
import { isAsleep, trafficStateOf } from '#model/traffic/state.ts'
import { isNodeLost } from '#model/volumes/copies.ts'
import { minStableRunMs } from '../orchestrator/restart.ts'

/** How long a task must run after a crash, at least, to count as working. */
const minRecoveryMs = 5000

/** Whether a service should run, and has no task that works or has only just begun to start. */
export function isFailing(view: ClusterView, service: ServiceView, nowMs: number): boolean {
  const { catalog } = view
  const isIdle =
    isScaledToZero(service.mode) || isAsleep(trafficStateOf(catalog, service.id), service)
  if (isIdle || service.body.JobStatus !== undefined) return false

  // In a crash loop, a task must outlast the others.
  const tasks = tasksOfService(catalog, service.id).filter(holdsSlot)
  const longestMs = Math.max(0, ...tasks.filter(hasEndedByItself).map(runTimeMs))
  const recoveryMs = Math.min(Math.max(2 * longestMs, minRecoveryMs), minStableRunMs)

  const mayWork = (task: TaskView): boolean => {
    if (!task.isRunnable || task.hasEnded || task.node === null) return false
    if (isNodeLost(view, task.node)) return false
    const sinceMs = runningAtMs(task)
    if (task.body.QuickExits) return sinceMs !== null && nowMs - sinceMs >= recoveryMs
    return sinceMs !== null || nowMs - task.createdAtMs < minStableRunMs
  }
  return tasks.length > 0 && !tasks.some(mayWork)
}
