// Decides which writes leave the rollback target of a service as it is, so that a rollback returns to
// a version that worked. In Swarm, every write makes the spec before it the target.
import { restartDelayMs } from '../restart.ts'
import { isTaskDirty } from '../task-dirty.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'
import { inSwarmForm } from '#model/formats/swarm-spec-form.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import {
  isRollback,
  previousSpecOf,
  specBeforeRestart,
  withStopped,
  type ServiceView,
} from '#model/service.ts'
import { runningAtMs, runTimeMs, tasksOfService, type TaskView } from '#model/task.ts'

/**
 * Whether the current spec comes from an update none of whose tasks has been ready for `monitor`.
 * Such a spec never becomes the target. It is derived from the catalog, so every leader agrees.
 */
export function isUnproven(catalog: CatalogReader, service: ServiceView, nowMs: number): boolean {
  const { mode, rollout, updateStatus, updateVersion } = service
  // The spec that a rollback restores has worked before, which counts unless the rollback fails.
  if (isRollback(service.body) && updateStatus?.State !== 'rollback_paused') return false

  const tasks = tasksOfService(catalog, service.id)
  const isOwn = (task: TaskView): boolean =>
    task.isRunnable ? !isTaskDirty(task, service, undefined) : task.specVersion >= updateVersion
  if (tasks.some((task) => isOwn(task) && wasReadyFor(task, rollout.monitorMs, nowMs))) return false

  // The leader sets the status shortly after the write. Until then, the earlier version runs.
  if (updateStatus === null) {
    return tasks.some((task) => task.isRunnable && !isOwn(task) && runningAtMs(task) !== null)
  }

  // An update completes only after `monitor`, unless it tolerates the failure of every task. The task
  // that proved it may have left the history since.
  if (updateStatus.State === 'completed') {
    const toleratesAll = rollout.failureAction === 'continue' || rollout.maxFailureRatio >= 1
    return toleratesAll && tasks.length > 0
  }

  // A stop during the update has removed the tasks.
  return tasks.length > 0 || isScaledToZero(mode)
}

/**
 * Whether no version of the service has worked so far, so that its next update has no target. A first
 * spec counts only after its tasks have failed: Docker's clients expect a previous spec after an update
 * that follows `create` at once.
 */
export function hasNeverWorked(
  catalog: CatalogReader,
  service: ServiceView,
  nowMs: number,
): boolean {
  const { body, rollout, updateStatus } = service
  if (body.PreviousSpec !== undefined || isRollback(body)) return false

  const tasks = tasksOfService(catalog, service.id)
  if (tasks.some((task) => wasReadyFor(task, rollout.monitorMs, nowMs))) return false
  if (updateStatus !== null) return isUnproven(catalog, service, nowMs)
  return tasks.some((task) => hasFailedSinceCreation(task, service))
}

/**
 * Whether a task has failed after a series of failures that is long enough to fill the service's life.
 * The short history alone would also blame a version that ran for a month, and then lost its database.
 */
function hasFailedSinceCreation(task: TaskView, { createdAtMs, rollout }: ServiceView): boolean {
  const { Restarts = 0 } = task.body
  const hasFailedAgain = Restarts > 0 && (task.state === 'failed' || task.state === 'rejected')
  const seriesMs = Restarts * (restartDelayMs(task) + rollout.monitorMs)
  return hasFailedAgain && task.createdAtMs - createdAtMs <= seriesMs
}

function wasReadyFor(task: TaskView, durationMs: number, nowMs: number): boolean {
  const sinceMs = runningAtMs(task)
  if (sinceMs === null) return false
  return (task.hasEnded ? runTimeMs(task) : nowMs - sinceMs) >= durationMs
}

/** Whether a write changes only `mesh.stopped`. A client may write back the defaults that it was shown. */
export function isStopOrStart(from: ServiceSpec, to: ServiceSpec): boolean {
  if (isStopped(from.Labels) === isStopped(to.Labels)) return false
  const [before, after] = [from, to].map((spec) => inSwarmForm('service', withStopped(spec, true)))
  return jsonEqual(before, after)
}

/** Gives the next service the previous spec of the current service, or none if that has none. */
export function withSamePreviousSpec(
  current: Service,
  { PreviousSpec: _replaced, ...next }: Service,
): Service {
  const previous = previousSpecOf(current)
  return previous === undefined ? next : { ...next, PreviousSpec: previous }
}

/**
 * Turns a forced update into a restart, which keeps the previous spec. If the restart fails, the service
 * returns to the tasks before it, and not to the previous spec; see `Amendment.RestartedFrom`.
 *
 * @param next - The service after the forced update.
 */
export function asRestart(current: Service, next: Service): Service {
  const { PreviousSpec: target } = next
  if (current.PreviousSpec === undefined || target === undefined) return next
  if (current.JobStatus !== undefined) return withSamePreviousSpec(current, next)

  // The restart of a version that has not worked goes on with the target of that version's update.
  const isTarget = [current.Spec, specBeforeRestart(current)].some((it) => jsonEqual(it, target))
  if (!isTarget) return next

  const RestartedFrom = target.TaskTemplate.ForceUpdate ?? 0
  const Amendment = { SinceVersion: next.SpecVersion.Index, RestartedFrom }
  return { ...withSamePreviousSpec(current, next), Amendment }
}
