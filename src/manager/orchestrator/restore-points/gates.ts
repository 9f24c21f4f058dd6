// What restore points ask of the other rules of a pass.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isSite } from '#model/cluster/edge.ts'
import { specAtRestorePoint } from '#model/data-rollback.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ServiceView } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import {
  isBeingMade,
  isRollingBack,
  ownersOf,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import type { ChangeSet } from '../change-set.ts'
import { awaitsPredecessor, isPrepared } from './owner-pass.ts'

const pointsOf = (changeSet: ChangeSet, service: ServiceView | undefined): RestorePoint[] =>
  service ? ownersOf(service).flatMap((owner) => changeSet.restorePointOf(owner) ?? []) : []

/** Whether the predecessor of a task must go on serving: the data is still being copied, or its site still runs. */
export const awaitsCopy = (changeSet: ChangeSet, task: TaskView): boolean =>
  pointsOf(changeSet, changeSet.service(task.serviceId)).some((point) => {
    if (task.specVersion <= point.Index) return false
    if (point.Phase !== 'stopping' || !point.Dependencies?.includes(task.serviceId)) {
      return point.Phase === 'copying'
    }
    const ofSites = (point.Undo?.Sites ?? []).flatMap((id) => changeSet.tasksOf(id))
    return ofSites.some((it) => isPrepared(it) && awaitsPredecessor(changeSet, it))
  })

/** Whether a task may not start yet: its code is later than an unfinished copy, or its backends start first. */
export function awaitsRestorePoint(changeSet: ChangeSet, task: TaskView): boolean {
  const service = changeSet.service(task.serviceId)
  return pointsOf(changeSet, service).some((point) => {
    if (isRollingBack(point)) return service !== undefined && !isBackend(changeSet, point, service)
    const awaitsDependency = point.Dependencies?.includes(task.serviceId) === false
    return task.specVersion > point.Index && (isBeingMade(point) || awaitsDependency)
  })
}

/** Returns when the wait of a service's new tasks for a copy has ended, or now if it goes on. */
export const copiedAtMs = (changeSet: ChangeSet, service: ServiceView): number =>
  Math.max(
    0,
    ...pointsOf(changeSet, service).map((it) => (isBeingMade(it) ? changeSet.nowMs : it.StepAtMs)),
  )

/** Whether a rollback keeps a service without tasks. The pass then leaves that service alone. */
export const isSuspended = (changeSet: ChangeSet, service: ServiceView): boolean =>
  pointsOf(changeSet, service).some(
    (point) =>
      isRollingBack(point) &&
      point.Phase !== 'starting' &&
      isReplacedByRollback(changeSet, point, service),
  )

/**
 * Whether a rollback replaces the tasks of a service. The others keep running, and with them what they have
 * in memory.
 */
export function isReplacedByRollback(
  { catalog }: ChangeSet,
  point: RestorePoint,
  service: ServiceView,
): boolean {
  const isReturned = service.specVersion > (point.Rollback?.Index ?? Infinity)
  return (
    isReturned || specAtRestorePoint(point, service) !== null || mountsCopy(catalog, point, service)
  )
}

/** Whether a service has restored data and no visitors, as a database does. It stops last, and starts first. */
export const isBackend = (
  { catalog }: ChangeSet,
  point: RestorePoint,
  service: ServiceView,
): boolean =>
  mountsCopy(catalog, point, service) &&
  !isJob(service.body.Spec.Mode) &&
  !isSite(catalog, service.id) &&
  (service.ports.length === 0 || service.specVersion <= point.Index)

const mountsCopy = (
  catalog: CatalogReader,
  { Volumes }: RestorePoint,
  service: ServiceView,
): boolean =>
  volumeMountsOf(catalog, service).some(({ source }) => Volumes.some(({ Name }) => Name === source))
