import { jsonEqual } from '../model/json-equal.ts'
import type { NodeView } from '../model/node.ts'
import type { ServiceView } from '../model/service.ts'
import type { TaskView } from '../model/task.ts'
import { isTaskDirty } from './task-dirty.ts'
import { checkStaticFilters } from '../scheduler/scheduler.ts'
import { stopTask } from './task-lifecycle.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Stops tasks whose node no longer satisfies their placement or no longer has the resources that
 * they reserved, like SwarmKit's constraint enforcer. A task that is not dirty first adopts its
 * service's current placement, and is checked against that. As in Swarm, a paused node keeps its
 * tasks. Drained nodes are emptied slot by slot elsewhere.
 */
export function enforcePlacement(changeSet: ChangeSet): void {
  for (const service of changeSet.services()) {
    for (const task of changeSet.tasksOf(service.id)) {
      if (task.isRunnable) syncPlacement(changeSet, service, task)
    }
  }
  const onNodes = Map.groupBy(
    changeSet
      .tasks()
      .filter((task) => task.isRunnable && changeSet.service(task.serviceId) !== undefined),
    (task) => task.node,
  )
  for (const node of changeSet.nodes()) {
    if (node.availability !== 'active') continue
    for (const task of findViolators(node, onNodes.get(node.id) ?? [])) {
      stopTask(changeSet, task, 'not-eligible')
    }
  }
}

function syncPlacement(changeSet: ChangeSet, service: ServiceView, task: TaskView): void {
  const node = task.node === null ? undefined : changeSet.node(task.node)
  const { Placement: desired } = service.body.Spec.TaskTemplate
  const { Placement: current, ...rest } = task.body.Spec
  if (jsonEqual(current, desired) || isTaskDirty(task, service, node)) return
  changeSet.patchTask(task, {
    Spec: { ...rest, ...(desired !== undefined && { Placement: desired }) },
  })
}

/** `tasks` is ordered oldest first, so older tasks keep their reservations. */
function findViolators(node: NodeView, tasks: readonly TaskView[]): TaskView[] {
  let { nanoCpus, memoryBytes } = node.resources
  const replaced = new Set(tasks.map((task) => task.body.StartsAfter))
  return tasks.filter((task) => {
    if (checkStaticFilters(node, task) !== null) return true
    // It never runs together with its stop-first successor, which is counted instead.
    if (replaced.has(task.id)) return false
    const { reservations } = task.spec
    if (reservations.nanoCpus > nanoCpus || reservations.memoryBytes > memoryBytes) return true
    nanoCpus -= reservations.nanoCpus
    memoryBytes -= reservations.memoryBytes
    return false
  })
}
