// What restore points ask of the other rules of a pass.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { isSite } from '#model/cluster/edge.ts'
import { specAtRestorePoint } from '#model/data-rollback.ts'
import { isJob } from '#model/jobs/job.ts'
import { releaseById } from '#model/releases/release.ts'
import type { ServiceView } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import {
  isActive,
  isBeingMade,
  isRollingBack,
  ownersOf,
  servicesOfOwner,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import type { ChangeSet } from '../change-set.ts'
import { isStarting, startsAfter } from '../start-order.ts'

const pointsOf = (changeSet: ChangeSet, service: ServiceView | undefined): RestorePoint[] =>
  service ? ownersOf(service).flatMap((owner) => changeSet.restorePointOf(owner) ?? []) : []

/** Whether the predecessor of a task must go on serving, because the data is still being copied. */
export const awaitsCopy = (changeSet: ChangeSet, task: TaskView): boolean =>
  pointsOf(changeSet, changeSet.service(task.serviceId)).some(
    (point) => point.Phase === 'copying' && task.specVersion > point.Index,
  )

/**
 * Whether a task may not start yet: its code is later than an unfinished copy, it would write while that is
 * finished, or the services that it needs start first.
 */
export function awaitsRestorePoint(changeSet: ChangeSet, task: TaskView): boolean {
  const service = changeSet.service(task.serviceId)
  if (service === undefined) return false
  return pointsOf(changeSet, service).some((point) => {
    if (point.Phase === 'starting') return awaitsBackend(changeSet, point, service)
    if (!isBeingMade(point)) return false
    const isFinishing =
      point.Phase === 'finishing' || (point.Phase === 'stopping' && point.HeldAtMs !== undefined)
    const mayWrite = isFinishing && mountsCopy(changeSet.catalog, point, service)
    return task.specVersion > point.Index || mayWrite
  })
}

/**
 * Whether a service waits for another one that a rollback starts: one of its `depends_on`, or a backend that needs
 * only backends.
 */
export function awaitsBackend(
  changeSet: ChangeSet,
  point: RestorePoint,
  service: ServiceView,
): boolean {
  const replaced = servicesOfOwner(changeSet.catalog, point.Stack ?? service.id, point)
    .map((stored) => changeSet.service(stored.id) ?? stored)
    .filter((it) => isReplacedByRollback(changeSet, point, it))
  const callers = replaced.filter((it) => !isBackend(changeSet, point, it))

  const isImplied = (other: ServiceView): boolean =>
    !isBackend(changeSet, point, service) &&
    !callers.some((caller) => caller === other || startsAfter(other, caller))
  return replaced.some(
    (other) =>
      (startsAfter(service, other) || isImplied(other)) &&
      isStarting(changeSet, other, point.StepAtMs),
  )
}

/** Returns when the wait of a service's new tasks for a restore point has ended, or now if it goes on. */
export const copiedAtMs = (changeSet: ChangeSet, service: ServiceView): number =>
  Math.max(
    0,
    ...pointsOf(changeSet, service).map((it) => (isActive(it) ? changeSet.nowMs : it.StepAtMs)),
  )

/** Whether a rollback keeps a service without tasks. The pass then leaves that service alone. */
export const isSuspended = (changeSet: ChangeSet, service: ServiceView): boolean =>
  pointsOf(changeSet, service).some(
    (point) =>
      isRollingBack(point) &&
      point.Phase !== 'checking' &&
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
  const release = releaseById(catalog, point.Rollback?.Release ?? '')
  const getsSpec = release
    ? release.Services.some(({ Name, Action }) => Name === service.name && Action !== undefined)
    : specAtRestorePoint(point, service) !== null
  return isReturned || getsSpec || mountsCopy(catalog, point, service)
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

/** Whether a service mounts a volume of a restore point. */
export const mountsCopy = (
  catalog: CatalogReader,
  { Volumes }: RestorePoint,
  service: ServiceView,
): boolean =>
  volumeMountsOf(catalog, service).some(({ source }) => Volumes.some(({ Name }) => Name === source))
