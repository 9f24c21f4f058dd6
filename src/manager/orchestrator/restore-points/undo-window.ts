// Decides whether a failed update may return to its restore point by itself. It may only if that loses no
// write that was confirmed to a client, so each rule here closes the window when in doubt.
import { accessStateOf } from '#model/access/access-state.ts'
import { listWays } from '#model/access/list-ways.ts'
import type { AccessWay } from '#model/access/way.ts'
import { beginRollback } from '#model/data-rollback.ts'
import type { UpdateCause } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import { oneOffsOf, stackOfService, type ServiceView } from '#model/service.ts'
import { holdsSlot, taskById, type TaskView } from '#model/task.ts'
import { isCachePath } from '#model/volumes/image-volumes.ts'
import { classifyTaskMounts } from '#model/volumes/mounts.ts'
import { isPassive } from '#model/volumes/passive-services.ts'
import { isRollingBack, type RestorePoint } from '#model/volumes/restore-point.ts'
import { findUncopiedData } from '#model/volumes/uncopied-data.ts'
import { usesByName } from '#model/volumes/users.ts'
import type { ChangeSet } from '../change-set.ts'
import { isInPlace, mayRun, type OwnerPass } from './owner-pass.ts'

/** Returns a restore point to which no update returns by itself any more. */
export function closeUndoWindow(point: RestorePoint, UndoObstacle: string): RestorePoint {
  const { Undo, ...rest } = point
  return Undo === undefined ? point : { ...rest, UndoObstacle }
}

/** Returns the restore point with its window closed if an undo is no longer safe, or with its current nodes. */
export function reviewUndoWindow(pass: OwnerPass): RestorePoint {
  const { point, tasks } = pass
  const { Undo, Phase } = point
  // Before `finishing`, the copies get every write.
  if (Undo === undefined || Phase === 'copying' || Phase === 'stopping') return point

  const live = tasks.flatMap(({ node, hasEnded }) => (hasEnded ? [] : (node ?? [])))
  const Nodes = [...new Set([...Undo.Nodes, ...live])]
  const obstacle =
    findOtherUse(pass) ?? findWayIn(pass, Undo.Sites) ?? findOtherCode(pass, Undo.Sites)
  return obstacle ? closeUndoWindow(point, obstacle) : { ...point, Undo: { ...Undo, Nodes } }
}

/** Finds data that the restore point lacks, and users of the data other than the stack's own programs. */
function findOtherUse(pass: OwnerPass): string | undefined {
  const { changeSet, point, services, tasks } = pass
  const moved = point.Volumes.find((volume) => !isInPlace(changeSet, volume))
  if (moved !== undefined) return `volume ${moved.Name} was moved or restored`

  const [uncopied] = findUncopiedData(changeSet.catalog, services, point)
  if (uncopied !== undefined) return `the restore point lacks ${uncopied}`

  for (const { id, name, labels } of services) {
    const paths = tasks.flatMap(
      (it) => (it.serviceId === id && mayRun(it) && it.body.ImageVolumes) || [],
    )
    const path = paths.find((it) => !isCachePath(labels, it))
    if (path !== undefined) return `the restore point lacks an anonymous volume of ${name}`
  }

  const uses = usesByName(changeSet.catalog)
  for (const { Name } of point.Volumes) {
    const other = uses.get(Name)?.find(({ service }) => stackOfService(service) !== point.Stack)
    if (other !== undefined) return `a service outside the stack mounts ${Name}`
  }

  const visited = point.Undo?.Nodes.find((node) => pass.reportOf(node)?.isVisited)
  return (
    visited &&
    `a command, a forwarded port or another container on ${pass.nameOf(visited)} may have changed the data`
  )
}

/** Finds a program that may do work of its own or confirm writes from memory, and the end of the update. */
function findOtherCode(pass: OwnerPass, sites: readonly string[]): string | undefined {
  const { changeSet, services } = pass
  for (const service of services) {
    const { id, name, body } = service
    const started = changeSet.tasksOf(id).filter(mayRun)
    if (oneOffsOf(changeSet.catalog, id).length > 0) return `a one-off container of ${name} has run`
    if (isJob(body.Spec.Mode) && started.length > 0) return `job ${name} has run`
    const isKnown = (task: TaskView): boolean =>
      isPassive(task.spec.image, classifyTaskMounts(task, service))
    if (!sites.includes(id) && !started.every(isKnown)) {
      return `${name} was running, and may have confirmed writes that the restore point lacks`
    }
  }

  const isUpdating = ({ id, updateStatus }: ServiceView): boolean =>
    sites.includes(id) &&
    updateStatus?.State === 'updating' &&
    changeSet.tasksOf(id).some(holdsSlot)
  return services.some(isUpdating) ? undefined : 'no site was being updated'
}

/** Finds a way by which a client from outside can have reached the stack. */
function findWayIn(pass: OwnerPass, sites: readonly string[]): string | undefined {
  const { changeSet, point, services } = pass
  const { catalog, observed } = changeSet
  const ways = listWays(
    accessStateOf({ catalog, observed }),
    ({ kind, stack }) => kind === 'service' && stack === point.Stack,
  ).filter(leadsInside)

  for (const { id, name } of services) {
    const own = ways.filter(({ destination }) => destination.name === name)
    const isSite = sites.includes(id)
    // Without a known way, a service gets its work from elsewhere, as a bot does.
    if (isSite && own.length === 0) return `${name} is no site`

    const direct = own.find(({ kind }) => kind === 'network' || kind === 'host-port')
    if (direct !== undefined) return `clients can reach ${name} through ${direct.address}`
    const isReachable = (task: TaskView): boolean =>
      mayRun(task) && !(isSite && staysWithheld(task))
    if (own.length > 0 && changeSet.tasksOf(id).some(isReachable)) {
      return `${name} has served clients`
    }
  }
  return undefined

  // A task is admitted once it is ready. One that has not started is withheld in this pass.
  function staysWithheld(task: TaskView): boolean {
    const isUnstarted = wasWaiting(changeSet, task)
    const isReady = task.isRunnable && task.state === 'running'
    return (task.body.IsWithheld === true || isUnstarted) && !isReady
  }
}

/** Whether the catalog does not yet let a task start. */
const wasWaiting = ({ catalog }: ChangeSet, { id }: TaskView): boolean =>
  (taskById(catalog, id)?.desired ?? 'ready') === 'ready'

function leadsInside({ clients, destination }: AccessWay): boolean {
  if (clients.kind !== 'network') return clients.kind !== 'nobody'
  const isRestricted = clients.allowed?.every(({ stack }) => stack === destination.stack)
  return !clients.isPrivate && isRestricted !== true
}

/** Whether a failure of a service's update would now begin a rollback with the data. */
export function canUndo(changeSet: ChangeSet, service: ServiceView): boolean {
  const point = changeSet.restorePointOf(stackOfService(service) ?? '')
  if (point?.Phase !== 'ready' || point.Undo === undefined) return false
  return [...point.Undo.Sites, ...(point.Dependencies ?? [])].includes(service.id)
}

/** Begins the rollback of a service's stack, for which `canUndo` holds. */
export function undoUpdate(changeSet: ChangeSet, service: ServiceView, cause: UpdateCause): void {
  const stack = stackOfService(service) ?? ''
  const point = changeSet.restorePointOf(stack)
  if (point) changeSet.replaceRestorePoint(stack, beginRollback(point, changeSet.nowMs, cause))
}

/** Withholds the tasks that start in an undo window, and admits them when it has closed. */
export function syncWithheldTasks(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const point = changeSet.restorePointOf(stackOfService(service) ?? '')
    const isCopying = point?.Phase === 'copying' || point?.Phase === 'stopping'
    const isInWindow = point?.Undo?.Sites.includes(service.id) === true && !isCopying

    for (const task of changeSet.tasksOf(service.id)) {
      if (!task.isRunnable) continue
      if (isInWindow && wasWaiting(changeSet, task)) changeSet.patchTask(task, { IsWithheld: true })
      else if (task.body.IsWithheld && !isInWindow && !(point && isRollingBack(point))) {
        changeSet.unmarkTask(task, 'IsWithheld')
      }
    }
  }
}
