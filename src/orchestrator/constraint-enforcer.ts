import { jsonEqual } from '../model/json-equal.ts'
import type { NodeView } from '../model/node.ts'
import type { ServiceView } from '../model/service.ts'
import type { TaskView } from '../model/task.ts'
import { isOutdated } from './task-dirty.ts'
import { lastingRefusal } from '../scheduler/scheduler.ts'
import { stopTask } from './stop-task.ts'
import type { ChangeSet } from './change-set.ts'

/**
 * Stops tasks whose node is no longer what they were placed for, or has too little by now for all
 * that it was given. A task that needs no replacement when its service changes takes over where it
 * may run, so that it is judged by that from then on. As in Swarm, a paused node keeps what it has,
 * and a drained one is emptied in its own way.
 */
export function enforcePlacement(sheet: ChangeSet): void {
  for (const service of sheet.services()) {
    for (const task of sheet.tasksOf(service.id)) {
      if (task.isRunnable) followPlacement(sheet, service, task)
    }
  }
  const onNodes = Map.groupBy(
    sheet.tasks().filter((task) => task.isRunnable && sheet.service(task.serviceId) !== undefined),
    (task) => task.node,
  )
  for (const node of sheet.nodes()) {
    if (node.availability !== 'active') continue
    for (const task of misplaced(node, onNodes.get(node.id) ?? [])) {
      stopTask(sheet, task, 'not-eligible')
    }
  }
}

function followPlacement(sheet: ChangeSet, service: ServiceView, task: TaskView): void {
  const node = task.node === null ? undefined : sheet.node(task.node)
  const { Placement: wanted } = service.body.Spec.TaskTemplate
  const { Placement: own, ...rest } = task.body.Spec
  if (jsonEqual(own, wanted) || isOutdated(task, service, node)) return
  sheet.patchTask(task, { Spec: { ...rest, ...(wanted !== undefined && { Placement: wanted }) } })
}

/** Whoever came first keeps its room; the oldest tasks are the first of the list. */
function misplaced(node: NodeView, tasks: readonly TaskView[]): TaskView[] {
  let { nanoCpus, memoryBytes } = node.resources
  const replaced = new Set(tasks.map((task) => task.body.StartsAfter))
  return tasks.filter((task) => {
    if (lastingRefusal(node, task) !== null) return true
    // It never runs together with its stop-first successor, which is counted instead.
    if (replaced.has(task.id)) return false
    const { reservations } = task.spec
    if (reservations.nanoCpus > nanoCpus || reservations.memoryBytes > memoryBytes) return true
    nanoCpus -= reservations.nanoCpus
    memoryBytes -= reservations.memoryBytes
    return false
  })
}
