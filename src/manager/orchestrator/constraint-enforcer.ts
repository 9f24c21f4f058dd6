import type { NodeId } from '#mesh/base/ids.ts'
import { diskFaultOf } from '#model/cluster/disk-fault.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NodeView } from '#model/node.ts'
import type { ServiceView } from '#model/service.ts'
import { isUnstarted, type TaskView } from '#model/task.ts'
import { isTaskDirty } from './task-dirty.ts'
import { checkStaticFilters, type Scheduler } from '../scheduler/scheduler.ts'
import { dependencies } from './queue/work-queue.ts'
import { stopTask } from './task-lifecycle.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Stops tasks whose node no longer satisfies their placement or no longer has the resources that
 * they reserved, like SwarmKit's constraint enforcer. A task that is not dirty first adopts its
 * service's current placement, and is checked against that. As in Swarm, a paused node keeps its
 * tasks. Drained nodes are emptied slot by slot elsewhere.
 *
 * @param requestService - Called for a service outside the scope whose task must stop.
 */
export function enforcePlacement(changeSet: ChangeSet, requestService: (id: string) => void): void {
  const nodeIds = new Set<NodeId>()
  for (const service of changeSet.services()) {
    for (const task of changeSet.tasksOf(service.id)) {
      if (!task.isRunnable) continue
      syncPlacement(changeSet, service, task)
      if (task.node !== null) nodeIds.add(task.node)
    }
  }

  // Find the tasks whose reservations no longer fit their node.
  const violators = new Set<string>()
  for (const id of nodeIds) {
    const node = changeSet.node(id)
    if (node?.availability !== 'active' || !isOvercommitted(changeSet, node)) continue
    const tasks = changeSet
      .tasksOn(id)
      .filter((task) => task.isRunnable && changeSet.service(task.serviceId) !== undefined)
    for (const task of findExcessTasks(node, tasks)) {
      violators.add(task.id)
      if (!changeSet.includes(task.serviceId)) requestService(task.serviceId)
    }
  }

  for (const task of changeSet.services().flatMap(({ id }) => changeSet.tasksOf(id))) {
    const node = task.isRunnable ? changeSet.nodeOf(task) : undefined
    if (node?.availability !== 'active') continue
    if (violators.has(task.id) || checkStaticFilters(node, task) !== null) {
      stopTask(changeSet, task, 'not-eligible')
    }
  }
}

function isOvercommitted({ load }: ChangeSet, { id, resources }: NodeView): boolean {
  const { nanoCpus, memoryBytes } = load.infoOf(id).reservedWithout(undefined)
  return nanoCpus > resources.nanoCpus || memoryBytes > resources.memoryBytes
}

function syncPlacement(changeSet: ChangeSet, service: ServiceView, task: TaskView): void {
  const { Placement: desired } = service.body.Spec.TaskTemplate
  if (jsonEqual(task.body.Spec.Placement, desired)) return
  if (isTaskDirty(task, service, changeSet.nodeOf(task))) return
  const { Placement: _current, ...rest } = task.body.Spec
  changeSet.patchTask(task, {
    Spec: { ...rest, ...(desired !== undefined && { Placement: desired }) },
  })
}

/**
 * Returns the tasks whose reservations exceed the node's resources. `tasks` is ordered oldest
 * first, so older tasks keep their reservations.
 */
function findExcessTasks(node: NodeView, tasks: readonly TaskView[]): TaskView[] {
  let { nanoCpus, memoryBytes } = node.resources
  const replaced = new Set(tasks.map((task) => task.body.StartsAfter))
  return tasks.filter((task) => {
    // It stops in any case.
    if (checkStaticFilters(node, task) !== null) return false
    // It never runs together with its stop-first successor, which is counted instead.
    if (replaced.has(task.id)) return false
    const { reservations } = task.spec
    if (reservations.nanoCpus > nanoCpus || reservations.memoryBytes > memoryBytes) return true
    nanoCpus -= reservations.nanoCpus
    memoryBytes -= reservations.memoryBytes
    return false
  })
}

/** Stops each unstarted task of a node with a disk fault, if another node fits its successor. */
export function moveUnstartedTasks(changeSet: ChangeSet, scheduler: Scheduler): void {
  for (const task of changeSet.tasks()) {
    if (task.node === null || task.slot === 0 || !task.isRunnable || !isUnstarted(task)) continue
    // The fault may be reported after the assignment.
    changeSet.waitFor(task.serviceId, 'nodes')
    const fault = diskFaultOf(changeSet.observed, task.node)
    if (fault === undefined) continue
    for (const dependency of dependencies) changeSet.waitFor(task.serviceId, dependency)
    const cause = fault.kind === 'hanging' ? 'disk-hang' : 'disk-fault'
    const requirements = { ...task, data: changeSet.placeData(task) }
    if (scheduler.fitsAnyNode(requirements)) stopTask(changeSet, task, cause)
  }
}
