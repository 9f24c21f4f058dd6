// Removes the jobs of `meshctl run` that their clients have left behind.
import { oneOffsOf, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import type { ChangeSet } from '../change-set.ts'

/** Time in which a client can still read why its task has ended. */
const endedGraceMs = 10_000

/** Longest wait for a node. From there on, the node stops a task that has no client. */
const maxPendingMs = 10 * 60_000

/** Lists the ids of the one-offs of the removed services in the scope. */
export const listOrphanedOneOffs = (changeSet: ChangeSet): string[] =>
  changeSet
    .serviceIds()
    .filter((id) => changeSet.service(id) === undefined)
    .flatMap((id) => oneOffsOf(changeSet.catalog, id).map((oneOff) => oneOff.id))

/** Deletes each one-off whose task has ended or finds no node, or whose service is gone. */
export function removeAbandonedOneOffs(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    const { OneOff } = service.body
    if (OneOff === undefined) continue

    const isOrphan = changeSet.service(OneOff.ServiceID) === undefined
    const dueMs = isOrphan ? changeSet.nowMs : removalTimeOf(changeSet, service)
    if (dueMs <= changeSet.nowMs) changeSet.deleteService(service)
    else if (dueMs < Infinity) changeSet.requeueAt(service.id, dueMs)
  }
}

function removalTimeOf({ catalog }: ChangeSet, { id, createdAtMs }: ServiceView): number {
  const tasks = tasksOfService(catalog, id)
  const stopped = tasks.find(({ isRunnable }) => !isRunnable)
  if (stopped !== undefined) return stopped.updatedAtMs + endedGraceMs
  return tasks.some(({ node }) => node !== null) ? Infinity : createdAtMs + maxPendingMs
}
