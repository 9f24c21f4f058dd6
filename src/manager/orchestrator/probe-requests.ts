// Decides which new tasks must answer a request before they get visitors. An open port proves little:
// gunicorn, for example, opens its port before it loads the application.
import type { ProbeRequest, Task } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isRollback, type ServiceView } from '#model/service.ts'
import { newestFirst, runningAtMs, type TaskView } from '#model/task.ts'
import type { ChangeSet } from './change-set.ts'
import { firstPageRequestsOf } from './first-page.ts'
import { isTaskDirty } from './task-dirty.ts'

/**
 * Returns the requests for a task that an update creates, also in a slot that the update adds. A first
 * start, a restart and a drain get none, because no other version could serve in the task's place.
 * An update needs no old task for that: a sleeping service has none, and can still be rolled back.
 *
 * @param history - All tasks of the slot.
 */
export function probeRequestsOfNewTask(
  changeSet: ChangeSet,
  service: ServiceView,
  history: readonly TaskView[],
  isUpdate: boolean,
): Pick<Task, 'ProbeRequests' | 'OldAnswers'> {
  const isNewSlot = history.length === 0
  if (service.updateStatus?.State !== 'updating' || !(isUpdate || isNewSlot)) return {}
  const ProbeRequests = requestsOf(changeSet, service)
  if (ProbeRequests.length === 0) return {}

  // If the last task never served, the version that did may no longer be there to ask.
  const [last] = newestFirst(history)
  const OldAnswers = last && runningAtMs(last) === null && last.body.OldAnswers
  return { ProbeRequests, ...(OldAnswers && { OldAnswers }) }
}

/** Lists the requests that an old task has yet to answer before it may stop for `task`. */
export function requestsBeforeStop({ body, desired }: TaskView): ProbeRequest[] {
  const [check = 'NONE'] = body.Spec.ContainerSpec.Healthcheck?.Test ?? []
  if (body.StartsAfter === undefined || desired !== 'ready' || check !== 'NONE') return []
  return (body.ProbeRequests ?? []).filter((it) => body.OldAnswers?.[it.TargetPort] === undefined)
}

/** Whether a task of the current spec has yet to answer its requests. */
export const awaitsProbeRequests = (task: TaskView, service: ServiceView): boolean =>
  task.body.ProbeRequests !== undefined &&
  task.isRunnable &&
  task.state !== 'running' &&
  !isTaskDirty(task, service, undefined)

/**
 * Lets the requests of waiting tasks follow their service. A corrected route replaces no task, and
 * must still end the wait.
 */
export function syncProbeRequests(changeSet: ChangeSet): void {
  for (const task of changeSet.tasks()) {
    const service = task.body.ProbeRequests && changeSet.service(task.serviceId)
    if (!service || !awaitsProbeRequests(task, service)) continue

    // A request that stays the same keeps its baselines.
    const current = task.body.ProbeRequests ?? []
    const ProbeRequests = requestsOf(changeSet, service).map(
      (next) =>
        current.find((it) => it.Baselines && jsonEqual({ ...it, Baselines: [] }, next)) ?? next,
    )
    if (!jsonEqual(current, ProbeRequests)) changeSet.patchTask(task, { ProbeRequests })
  }
}

function requestsOf(changeSet: ChangeSet, service: ServiceView): ProbeRequest[] {
  // A canary is judged by its visitors' requests, and a rollback has no better version to wait for.
  const { body, mesh } = service
  if (mesh.traffic.canary !== null || isRollback(body)) return []

  changeSet.waitFor(service.id, 'edge')
  return firstPageRequestsOf(changeSet.catalog, service).map((it) => ({ ...it, Baselines: [] }))
}
