// The `task` kind: its view, the order of its states, and the times in its lifecycle.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type {
  ObjectVersion,
  CatalogIndex,
  CatalogReader,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { parseRfc3339 } from './formats/rfc3339.ts'
import { memoize, typedBody } from './catalog-object.ts'
import {
  taskStates,
  type DesiredState,
  type StopCause,
  type Task,
  type TaskSpec,
  type TaskState,
} from './docker.ts'
import { visibleSlot } from './jobs/job.ts'
import { withoutPrivileges, type ContainerOptions } from './labels/container-options.ts'
import { parseMeshLabels } from './labels/mesh-labels.ts'
import { defaultUpdateDeadlineMs } from './labels/service-labels.ts'
import { taskSpecView, type TaskSpecView } from './task-spec.ts'
import { effectiveTaskSpecOf } from './anonymous-volumes.ts'

/** A task of the catalog, with defaults filled in. */
export interface TaskView extends ObjectVersion {
  readonly id: string
  readonly serviceId: string
  readonly serviceName: string
  /**
   * The task's replica number. It is 0 for the task of a global service, whose node acts as its
   * slot.
   */
  readonly slot: number
  readonly node: NodeId | null
  readonly generation: number
  readonly desired: DesiredState
  readonly state: TaskState
  /** The desired state is `ready` or `running`. */
  readonly isRunnable: boolean
  /** The observed state is terminal. */
  readonly hasEnded: boolean
  readonly stopCause: StopCause | null
  readonly spec: TaskSpecView
  readonly specVersion: number
  /** The service's `mesh.drain` label when the task was created, or null. */
  readonly drainMs: number | null
  /** The service's `mesh.update.deadline` label when the task was created, or the default. */
  readonly updateDeadlineMs: number
  /** The `mesh.container.*` labels that are in effect. */
  readonly containerOptions: ContainerOptions
  readonly body: Task
}

/** Returns the cached view of a task. In a worker's projection, other nodes' tasks have no spec. */
export const taskView: (object: StoredObject) => TaskView = memoize((object) =>
  buildTaskView(object, typedBody('task', object)),
)

// The tasks of a service share their spec and labels (see `FieldPool`), and so these views too.
const noLabels = {}
const labelsOf = memoize(parseMeshLabels)
const unprivileged = memoize(withoutPrivileges)
const specWithoutPorts = memoize((spec: TaskSpec) => taskSpecView(spec))
const noSpec = taskSpecView(undefined)

function specOf({ Spec, HostPorts = [], AnonymousVolumes }: Partial<Task>): TaskSpecView {
  if (Spec && AnonymousVolumes) {
    return taskSpecView(effectiveTaskSpecOf({ Spec, AnonymousVolumes }), HostPorts)
  }
  if (HostPorts.length > 0) return taskSpecView(Spec, HostPorts)
  return Spec === undefined ? noSpec : specWithoutPorts(Spec)
}

/** Builds a view without caching it, for a body that is not stored. */
export function buildTaskView(
  object: Pick<StoredObject, 'id' | 'version' | 'createdAtMs' | 'updatedAtMs'>,
  body: Task,
): TaskView {
  const mesh = labelsOf(body.Labels ?? noLabels)
  const { ClockCorrectedAt } = body
  const correctedAtMs = ClockCorrectedAt === undefined ? null : parseRfc3339(ClockCorrectedAt)

  return {
    id: object.id,
    version: object.version,
    createdAtMs: Math.min(object.createdAtMs, correctedAtMs ?? Infinity),
    updatedAtMs: object.updatedAtMs,
    serviceId: body.ServiceID,
    serviceName: body.ServiceName ?? '',
    slot: body.Slot ?? 0,
    node: body.NodeID === undefined ? null : nodeId(body.NodeID),
    generation: body.Generation,
    desired: body.DesiredState,
    state: body.Status.State,
    isRunnable: isRunnable(body.DesiredState),
    hasEnded: hasEnded(body.Status.State),
    stopCause: body.StopCause ?? null,
    spec: specOf(body),
    specVersion: body.SpecVersion?.Index ?? 0,
    drainMs: mesh.drainMs,
    updateDeadlineMs: mesh.updateDeadlineMs ?? defaultUpdateDeadlineMs,
    containerOptions: body.AllowsPrivileged ? mesh.container : unprivileged(mesh.container),
    body,
  }
}

/** Whether a task may change its own routes and firewall. */
export const hasNetAdmin = ({ spec, containerOptions }: TaskView): boolean =>
  containerOptions.isPrivileged === true ||
  (spec.settings.CapabilityAdd ?? []).some((name) => /^(?:(?:CAP_)?NET_ADMIN|ALL)$/i.test(name))

/** Lists all tasks in order of creation. */
export const tasksOf = (catalog: CatalogReader): TaskView[] => catalog.list('task').map(taskView)

/** Indexes tasks by the id of their service, which may have been removed. */
export const tasksByService: CatalogIndex = {
  kind: 'task',
  keyOf: (object) => typedBody('task', object).ServiceID,
}

/** Indexes assigned tasks by the id of their node, which may have been removed. */
export const tasksByNode: CatalogIndex = {
  kind: 'task',
  keyOf: (object) => typedBody('task', object).NodeID,
}

/** Lists the tasks of a service in order of creation. */
export const tasksOfService = (catalog: CatalogReader, serviceId: string): TaskView[] =>
  catalog.lookup(tasksByService, serviceId).map(taskView)

/** Lists the tasks of a node in order of creation. */
export const tasksOfNode = (catalog: CatalogReader, node: NodeId): TaskView[] =>
  catalog.lookup(tasksByNode, node).map(taskView)

/** Looks up a task by its full id. */
export function taskById(catalog: CatalogReader, id: string): TaskView | undefined {
  const object = catalog.get('task', id)
  return object && taskView(object)
}

/** Returns Swarm's name for a task: `web.2`, or `agent.<node id>` for a global service. */
export const taskName = (task: TaskView): string =>
  `${task.serviceName}.${visibleSlot(task.body) ?? task.node ?? ''}`

/** The position of each state in the lifecycle. A task only moves to a higher position. */
const stateOrder = {} as Record<TaskState, number>
for (const [at, state] of taskStates.entries()) stateOrder[state] = at

/** Negative if `left` comes before `right` in the lifecycle of a task. */
export const compareTaskStates = (left: TaskState, right: TaskState): number =>
  stateOrder[left] - stateOrder[right]

/** Whether a state is terminal. A task in such a state never runs again. */
export const hasEnded = (state: TaskState): boolean => stateOrder[state] > stateOrder.running

/** Whether a task should run, now or after its restart delay. SwarmKit calls this runnable. */
export const isRunnable = (desired: DesiredState): boolean =>
  desired === 'ready' || desired === 'running'

/** Whether an engine restart or a reboot ended a task, which is no evidence against its spec. */
export const wasInterrupted = (task: TaskView): boolean =>
  task.body.Status.Cause?.Code === 'interrupted'

/** When a task terminated. Meaningful only in a terminal state. */
export const endedAtMs = (task: TaskView): number =>
  parseRfc3339(task.body.Status.Timestamp) ?? task.updatedAtMs

/** When a task was first seen running, or null if it never was. */
export const runningAtMs = ({ body: { RunningAt } }: TaskView): number | null =>
  RunningAt === undefined ? null : parseRfc3339(RunningAt)

/** When the restart delay of a task ends, or 0 if it has none. */
export const notBeforeMs = ({ body: { NotBefore } }: TaskView): number =>
  NotBefore === undefined ? 0 : (parseRfc3339(NotBefore) ?? 0)

/** How long a terminated task ran, or 0 if it was never seen running. */
export function runTimeMs(task: TaskView): number {
  const since = runningAtMs(task)
  return since === null ? 0 : Math.max(0, endedAtMs(task) - since)
}

/** Whether a task terminated without the orchestrator stopping it. */
export const hasEndedByItself = (task: TaskView): boolean =>
  task.hasEnded && task.stopCause === null

/** Whether a task has failed, or could not start, for a reason that may lie in its spec. */
export const hasCrashed = (task: TaskView): boolean =>
  (task.state === 'failed' || task.state === 'rejected') &&
  hasEndedByItself(task) &&
  !wasInterrupted(task)

/**
 * Negative if `left` is the older of two tasks of one slot. The order of assignment decides, because
 * it needs no clock. A task without a node is the newest. Ties are broken deterministically.
 */
export const compareTaskAges = (left: TaskView, right: TaskView): number =>
  (left.generation || Number.MAX_SAFE_INTEGER) - (right.generation || Number.MAX_SAFE_INTEGER) ||
  left.createdAtMs - right.createdAtMs ||
  Number(left.id > right.id) - Number(left.id < right.id)

/** Returns the tasks of a slot in a new list, the newest first. */
export const newestFirst = (tasks: readonly TaskView[]): TaskView[] =>
  tasks.toSorted((left, right) => compareTaskAges(right, left))

/** Whether the catalog has no report that the task's container is being started. */
export const isUnstarted = ({ state }: TaskView): boolean =>
  compareTaskStates(state, 'starting') < 0

/** The `Status.Message` of a task whose container the engine could not start, as in Swarm. */
export const failedStartMessage = 'starting'

/** Whether a task has ended, and its node has reported that its program never ran. */
export const hasFailedToStart = (task: TaskView): boolean =>
  hasEndedByItself(task) &&
  (task.state === 'rejected' ||
    (task.state === 'failed' && task.body.Status.Message === failedStartMessage))

/** Whether a task's container may run now. */
export const mayRun = ({ desired, node, hasEnded }: TaskView): boolean =>
  node !== null && !hasEnded && desired !== 'ready'

/** Whether a task's node has failed for so long that the task is no longer waited for. */
export type IsTaskLost = (task: TaskView) => boolean

/** Returns a task as its slot sees it: a lost one counts as stopped. */
export const seenFromSlot = (task: TaskView): TaskView =>
  task.isRunnable && task.body.IsLost === true
    ? { ...task, isRunnable: false, desired: 'shutdown', stopCause: 'node-lost' }
    : task

/** Longest time for which a task lingers. */
export const maxLingerMs = 30_000

/**
 * Whether a replaced task still runs to serve the scripts of its version. It is not runnable, so it has
 * left the routes, DNS and the virtual IP, and counts as no replica. See `Task.Linger`.
 */
export const isLingering = ({ desired, hasEnded: isOver, body }: TaskView): boolean =>
  body.Linger !== undefined && desired === 'shutdown' && !isOver

/** Whether a task, running or not, still occupies its slot. */
export const holdsSlot = ({ desired, body }: TaskView): boolean =>
  desired !== 'remove' && body.IsVacated !== true

/** Whether a task runs, or has run. */
export const hasRun = (task: TaskView): boolean =>
  task.state === 'running' || task.state === 'complete' || runningAtMs(task) !== null
