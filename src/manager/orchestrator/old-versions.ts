// Marks the tasks of old versions during an update. A page of one version names scripts that only its
// version has, so the ingress repeats a request for a missing script on a task of the other version.
import { isInFuture } from '#mesh/base/clock.ts'
import { isSite } from '#model/cluster/edge.ts'
import { internalPortsOf } from '#model/cluster/internal-ports.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import { isRollback, type ServiceView } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { isLingering, maxLingerMs, taskById, type TaskView } from '#model/task.ts'
import { holdsResources } from '../scheduler/cluster-load.ts'
import type { ChangeSet } from './change-set.ts'
import { hasCurrentContainer } from './task-dirty.ts'
import { isUpdatePaused, isUpdating } from './update-progress.ts'

/**
 * Keeps `Task.OldVersion` and `Task.Linger` current. It must run after the pass has stopped the replaced
 * tasks, so that a task's node learns of the stop and of `Linger` together.
 */
export function markOldVersions(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const old = oldTasksOf(changeSet, service)
    syncOldVersions(changeSet, service, old)
    startLinger(changeSet, service, old)

    for (const task of changeSet.tasksOf(service.id).filter(isLingering)) {
      const untilMs = parseRfc3339(task.body.Linger?.Until ?? '') ?? 0
      if (mayLinger(changeSet, service, task, untilMs)) changeSet.requeueAt(service.id, untilMs)
      else changeSet.unmarkTask(task, 'Linger')
    }
  }
}

/** Lists the tasks whose container a running update replaces. There are none unless the ingress may repeat requests. */
function oldTasksOf(changeSet: ChangeSet, service: ServiceView): TaskView[] {
  if (!isUpdating(service) || !servesHttp(changeSet, service)) return []
  const old = changeSet
    .tasksOf(service.id)
    .filter((task) => task.isRunnable || isJustReplaced(changeSet, task))
    .filter((task) => !hasCurrentContainer(task, service))

  // A cookie keeps a canary's visitors on one version, and a repeat would hide the canary's errors.
  const undoesCanary = isRollback(service.body) && old.some(({ body }) => body.Canary !== undefined)
  return service.mesh.traffic.canary !== null || undoesCanary ? [] : old
}

const servesHttp = ({ catalog }: ChangeSet, service: ServiceView): boolean =>
  isSite(catalog, service.id) ||
  internalPortsOf(service).length > 0 ||
  [...service.mesh.ingress.values()].some(({ protocol }) => protocol === 'http')

/** Whether this pass has stopped a task for its successor. */
const isJustReplaced = ({ catalog }: ChangeSet, { id, stopCause }: TaskView): boolean =>
  stopCause === 'updated' && taskById(catalog, id)?.isRunnable === true

/** Gives the `old` tasks their `OldVersion`, and removes that mark from the other runnable tasks. */
function syncOldVersions(
  changeSet: ChangeSet,
  service: ServiceView,
  old: readonly TaskView[],
): void {
  const versions = new Map<TaskView, number>()
  for (const task of old) {
    // Tasks of one version can come from different specs, for example before and after a scale.
    const first = old.find(({ body }) => isSameContainer(body.Spec, task.body.Spec)) ?? task
    versions.set(task, versions.get(first) ?? task.body.OldVersion ?? task.specVersion)
  }

  for (const task of changeSet.tasksOf(service.id)) {
    const OldVersion = versions.get(task)
    if (OldVersion === task.body.OldVersion) continue
    if (OldVersion !== undefined) changeSet.patchTask(task, { OldVersion })
    else if (task.isRunnable) changeSet.unmarkTask(task, 'OldVersion')
  }
}

/** Lets the last old task of a site linger, if this pass has stopped it while its successor runs. */
function startLinger(changeSet: ChangeSet, service: ServiceView, old: readonly TaskView[]): void {
  const { order, monitorMs } = service.rollout
  const serving = old.filter(isServing)
  if (order !== 'start-first' || serving.some(({ isRunnable }) => isRunnable)) return

  // The guard that the old task relies on would have to stay beyond the update.
  if (service.body.HeldRoutes !== undefined) return

  const last = serving.findLast((task) => hasRunningSuccessor(changeSet, task))
  if (last === undefined || !isSite(changeSet.catalog, service.id)) return

  const Until = formatRfc3339(changeSet.nowMs + Math.min(monitorMs, maxLingerMs))
  changeSet.patchTask(last, { Linger: { Until, SpecVersion: service.specVersion } })
}

const isServing = ({ state, body }: TaskView): boolean =>
  state === 'running' && body.IsLost !== true

/**
 * Whether the next task of a slot runs. Otherwise that task may be waiting for the old task's end: after a
 * fallback to stop-first, or in a restart on the same volume.
 */
const hasRunningSuccessor = (changeSet: ChangeSet, { serviceId, slot, node }: TaskView): boolean =>
  changeSet
    .tasksOf(serviceId)
    .filter((task) => task.slot === slot && (slot > 0 || task.node === node))
    .some((task) => task.isRunnable && isServing(task))

const lacksNode = ({ isRunnable, node }: TaskView): boolean => isRunnable && node === null

/** Whether a lingering task may stay. It is only a convenience, so it must hold nothing else up. */
function mayLinger(
  changeSet: ChangeSet,
  service: ServiceView,
  task: TaskView,
  untilMs: number,
): boolean {
  // The time may come from a former leader whose clock was ahead.
  const { nowMs } = changeSet
  if (nowMs >= untilMs || isInFuture(untilMs, nowMs + maxLingerMs)) return false

  const hasChanged = task.body.Linger?.SpecVersion !== service.specVersion
  if (hasChanged || isUpdatePaused(service) || !hasRunningSuccessor(changeSet, task)) return false
  if (changeSet.nodeOf(task)?.availability === 'drain') return false

  return !holdsResources(task) || !changeSet.tasksOf(service.id).some(lacksNode)
}
