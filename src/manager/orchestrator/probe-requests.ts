// Decides which new tasks must answer a request before they get visitors. An open port proves little:
// gunicorn, for example, opens its port before it loads the application.
import { memoize } from '#model/catalog-object.ts'
import type { ProbeRequest, Task } from '#model/docker.ts'
import { routeLabel } from '#model/edge/read/mesh-route.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { middlewaresLabel } from '#model/labels/route-options.ts'
import { readLabel } from '#model/labels/service-labels.ts'
import { isRollback, type ServiceView } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { isTaskDirty } from './task-dirty.ts'

/**
 * Returns the requests for a task that an update creates, also in a slot that the update adds. A first
 * start, a restart and a drain get none, because no other version could serve in the task's place.
 * An update needs no old task for that: a sleeping service has none, and can still be rolled back.
 *
 * @param history - All tasks of the slot.
 */
export function probeRequestsOfNewTask(
  service: ServiceView,
  history: readonly TaskView[],
  isUpdate: boolean,
): Pick<Task, 'ProbeRequests'> {
  const isNewSlot = history.length === 0
  if (service.updateStatus?.State !== 'updating' || !(isUpdate || isNewSlot)) return {}
  const ProbeRequests = requestsOf(service)
  return ProbeRequests.length > 0 ? { ProbeRequests } : {}
}

/**
 * Lets the requests of waiting tasks follow their service. A corrected route or a change to stop-first
 * replaces no task, and must still end the wait.
 */
export function syncProbeRequests(changeSet: ChangeSet): void {
  for (const task of changeSet.tasks()) {
    const isWaiting = task.body.ProbeRequests && task.isRunnable && task.state !== 'running'
    const service = isWaiting && changeSet.service(task.serviceId)
    if (!service || isTaskDirty(task, service, undefined)) continue

    const ProbeRequests = requestsOf(service)
    if (!jsonEqual(task.body.ProbeRequests, ProbeRequests)) {
      changeSet.patchTask(task, { ProbeRequests })
    }
  }
}

/** Lists a request for each port of `mesh.route`, with the host and path of the port's first route. */
const requestsOf = memoize(({ body, labels, mesh, rollout }: ServiceView): ProbeRequest[] => {
  // A canary is judged by its visitors' requests, and a rollback has no better version to wait for.
  if (rollout.order !== 'start-first' || mesh.traffic.canary !== null || isRollback(body)) return []
  // A middleware may change the path, or add a field without which the application fails.
  if (middlewaresLabel in labels) return []

  const routesByPort = Map.groupBy(readLabel(labels, routeLabel) ?? [], ({ port }) => port)
  return [...routesByPort].flatMap(([TargetPort, [first]]) =>
    first === undefined || first.host.startsWith('*')
      ? []
      : { TargetPort, Host: first.host, Path: first.prefix || '/' },
  )
})
