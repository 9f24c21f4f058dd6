// Starts the services of a rollback in the order of their stack's `depends_on`, as a deploy does.
import { dependsOn } from '#model/dependencies.ts'
import { isJob } from '#model/jobs/job.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { servicesInStack, stackOfService, type ServiceView } from '#model/service.ts'
import { checkCondition } from '#model/start-conditions.ts'
import { endedAtMs, hasEndedByItself, type TaskView } from '#model/task.ts'
import { isAsleep } from '#model/traffic/state.ts'
import type { ChangeSet } from './change-set.ts'
import { allTasksOf } from './deploys/members.ts'
import { hasCurrentContainer } from './task-dirty.ts'

/** How often a task that waits looks at the other services, which its pass may lack. */
const pollMs = 250

/** Whether a service needs another one that does not need it. A cycle starts together. */
export const startsAfter = ({ body }: ServiceView, other: ServiceView): boolean =>
  dependsOn(body.Spec, other.body.Spec) && !dependsOn(other.body.Spec, body.Spec)

/** Whether a service has yet to get a ready task, and none has ended since `sinceMs`. */
export function isStarting(changeSet: ChangeSet, service: ServiceView, sinceMs: number): boolean {
  const isIdle = isScaledToZero(service.mode) || isAsleep(changeSet.trafficOf(service.id), service)
  if (isIdle || isJob(service.body.Spec.Mode)) return false

  const tasks = allTasksOf(changeSet, service)
    .filter((task) => hasCurrentContainer(task, service))
    .filter((task) => task.isRunnable || (hasEndedByItself(task) && endedAtMs(task) >= sinceMs))
    .map(({ body }) => body)
  return checkCondition('service_healthy', { needed: 1, tasks }) === 'waiting'
}

const isRollingBack = ({ updateStatus }: ServiceView): boolean =>
  updateStatus?.State === 'rollback_started'

/** Whether a task of a rollback waits for the rollback of a service that it depends on. That has a deadline. */
export function awaitsDependencies(changeSet: ChangeSet, { serviceId }: TaskView): boolean {
  const service = changeSet.service(serviceId)
  const stack = service && isRollingBack(service) ? stackOfService(service) : undefined
  if (service === undefined || stack === undefined) return false

  const isWaiting = servicesInStack(changeSet.catalog, stack)
    .map((stored) => changeSet.service(stored.id) ?? stored)
    .some(
      (it) => isRollingBack(it) && startsAfter(service, it) && isStarting(changeSet, it, Infinity),
    )
  if (isWaiting) changeSet.requeueAt(serviceId, changeSet.nowMs + pollMs)
  return isWaiting
}
