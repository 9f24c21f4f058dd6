// Tells from the tasks alone that a service's data is as its former version has left it.
import { formerSpecOf } from '#model/releases/by-hand.ts'
import type { DeployMember } from '#model/service-deploy.ts'
import { servicesInStack, stackOfService, type ServiceView } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import {
  endedAtMs,
  hasFailedToStart,
  mayRun,
  newestFirst,
  runningAtMs,
  type TaskView,
} from '#model/task.ts'
import { classifyTaskMounts, sharesData, writesData } from '#model/volumes/mounts.ts'
import { mountsOfSlots } from '#model/volumes/users.ts'
import { isBeingMade } from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { allTasksOf } from './members.ts'

/** Whether no task has started on a service's data since its former version stopped. */
export function isDataUntouched(changeSet: ChangeSet, service: DeployMember): boolean {
  const { catalog } = changeSet
  const { Data = [], Compared } = service.body.Deploy
  const stack = stackOfService(service) ?? ''

  // No new task starts before the restore point is made.
  const point = changeSet.restorePointOf(stack)
  const isOwnPoint = point !== undefined && point.Id === Compared?.RestorePoint
  if (isOwnPoint && (isBeingMade(point) || point.Phase === 'aborted')) return true

  const former = formerSpecOf(catalog, service.body)?.TaskTemplate
  const own = lastStartedOf(changeSet, service)
  if (!former || !own?.every(({ body }) => isSameContainer(body.Spec, former))) return false

  const stoppedAtMs = Math.min(...own.filter(({ hasEnded }) => hasEnded).map(endedAtMs))
  const hasStartedBefore = (task: TaskView): boolean =>
    (runningAtMs(task) ?? Infinity) < stoppedAtMs
  return servicesInStack(catalog, stack)
    .filter((other) => other.id !== service.id && writesTo(changeSet, other, Data))
    .every((other) => lastStartedOf(changeSet, other)?.every(hasStartedBefore))
}

const mayHaveStarted = (task: TaskView): boolean =>
  task.hasEnded ? !hasFailedToStart(task) : mayRun(task)

/** Lists the last task of each slot that may have started. Null if the history of a slot does not reach that far. */
function lastStartedOf(changeSet: ChangeSet, service: ServiceView): TaskView[] | null {
  const bySlot = Map.groupBy(allTasksOf(changeSet, service), (it) => it.slot || it.node)
  const last = [...bySlot.values()].flatMap((it) => newestFirst(it).find(mayHaveStarted) ?? [])
  return last.length > 0 && last.length === bySlot.size ? last : null
}

/** Whether a service or one of its tasks mounts some of these volumes and folders for writing. */
function writesTo(changeSet: ChangeSet, service: ServiceView, data: readonly string[]): boolean {
  const ofTasks = allTasksOf(changeSet, service).flatMap((it) => classifyTaskMounts(it, service))
  return [...mountsOfSlots(service, writesData), ...ofTasks.filter(writesData)].some(({ source }) =>
    data.some((it) => sharesData(it, source)),
  )
}
