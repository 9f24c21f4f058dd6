// Placement rules, written independently of the scheduler's filters so that they can check them.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '#model/catalog-object.ts'
import type { Node } from '#model/docker.ts'
import { tasksOf, type TaskView } from '#model/task.ts'

/** Returns why a task must not have been assigned to its node, or null if it fits. */
export function checkPlacement(task: TaskView, catalog: CatalogReader): string | null {
  const node = getBody(catalog, 'node', task.node ?? '')
  if (node === undefined) return 'its node is not a member'
  if (node.Spec.Availability !== 'active') return `its node is ${node.Spec.Availability}`
  const neighbours = withoutReplaced(
    tasksOf(catalog).filter((other) => other.node === task.node && !other.hasEnded),
  )
  return (
    findViolatedConstraint(task, node) ??
    findResourceShortage(neighbours, node, [task]) ??
    portConflict(task, neighbours) ??
    findExcessReplicas(task, neighbours)
  )
}

/** Leaves out tasks whose stop-first successor is in the list: the two never run together. */
export function withoutReplaced(tasks: readonly TaskView[]): TaskView[] {
  const waiting = tasks.filter((task) => task.desired !== 'running')
  const replaced = new Set(waiting.map((task) => task.body.StartsAfter))
  return tasks.filter((task) => !replaced.has(task.id))
}

/** Returns the first constraint that the node violates. It knows only the simulation's own form. */
export function findViolatedConstraint(task: TaskView, node: Node): string | null {
  for (const text of task.body.Spec.Placement?.Constraints ?? []) {
    const [, unwanted] = text.split('node.labels.zone!=')
    if (unwanted === undefined) return `an unknown constraint ${text}`
    if (node.Spec.Labels?.['zone'] === unwanted) return text
  }
  return null
}

/**
 * Names a resource that `tasks` overcommit. It counts only if a task in `requesting` reserves it.
 */
export function findResourceShortage(
  tasks: readonly TaskView[],
  { Description: { Resources } }: Node,
  requesting: readonly TaskView[] = tasks,
): string | null {
  const short = (['MemoryBytes', 'NanoCPUs'] as const).find(
    (resource) =>
      reserved(requesting, resource) > 0 && reserved(tasks, resource) > Resources[resource],
  )
  return short === undefined ? null : `more ${short} are reserved than there are`
}

const reserved = (tasks: readonly TaskView[], resource: 'MemoryBytes' | 'NanoCPUs'): number =>
  tasks.reduce((sum, { body }) => sum + (body.Spec.Resources?.Reservations?.[resource] ?? 0), 0)

function portConflict(task: TaskView, neighbours: readonly TaskView[]): string | null {
  const ports = portsOf(task)
  const conflicting = neighbours.find(
    (other) => other.id !== task.id && portsOf(other).some((port) => ports.includes(port)),
  )
  return conflicting === undefined ? null : `its host port is held by ${conflicting.id}`
}

const portsOf = ({ body }: TaskView): (number | undefined)[] =>
  (body.HostPorts ?? []).map((port) => port.PublishedPort)

function findExcessReplicas(task: TaskView, neighbours: readonly TaskView[]): string | null {
  const max = task.body.Spec.Placement?.MaxReplicas ?? 0
  const ownTasks = neighbours.filter(
    (other) => other.serviceId === task.serviceId && other.isRunnable,
  )
  const slots = new Set(ownTasks.map((other) => other.slot))
  return max > 0 && slots.size > max ? `${slots.size} replicas, at most ${max} are allowed` : null
}
