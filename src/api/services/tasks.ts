// Handlers for `/tasks`.
import { isId } from '#mesh/base/ids.ts'
import { byCreation } from '#mesh/catalog/object-groups.ts'
import { getBody } from '#model/catalog-object.ts'
import type { Task } from '#model/docker.ts'
import { isInLatestRun, visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById, serviceByName } from '#model/service.ts'
import { runningAtMs, taskById, tasksByNode, tasksByService } from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { needsNewTask } from '#manager/orchestrator/task-dirty.ts'
import { valueFilterFor } from '../auth/readers.ts'
import { visibleTo } from '../server/releaser-scope.ts'
import { findNode } from '../cluster/nodes.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { ambiguous, hasStatus } from '../server/api-error.ts'
import {
  matchesChoiceFilter,
  matchesFilter,
  matchesLabelFilter,
  parseFilters,
  type Filters,
} from '../server/filters.ts'
import {
  findService,
  asStored,
  findObject,
  listObjects,
  type Stored,
  type Visibility,
} from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { sendList } from '../server/streaming.ts'
import { renderTask } from './render-service.ts'
import { describeRemovedTask, recallRemovedTasks } from './removed-task.ts'

const filterKeys = [
  'id',
  'service',
  'name',
  'node',
  'label',
  'desired-state',
  '_up-to-date',
  'runtime',
]

export const listTasks: ApiHandler<'GET /tasks'> = async (context, request) => {
  const filters = parseFilters(request.query, filterKeys)
  const view = await context.linearizableView()
  const isVisible = visibleTo(view.catalog, request.caller)
  const resolved = resolveNames(filters, view, context.deps.node.self, isVisible)
  const tasks = candidatesOf(resolved, view).filter(
    (task) => isVisible(task) && matchesFilters(task, resolved, view),
  )
  const nowMs = context.deps.clock.nowMs()
  const show = valueFilterFor(view.catalog, request)
  await sendList(request, tasks, (task) => ({
    ...show(renderTask(task, view)),
    ...(filters.has('_up-to-date') && { UptimeMs: uptimeMs(task, view, nowMs) }),
  }))
}

/** Returns how long a task has been running, or 0. A node whose clock is behind cannot make a task older than it is. */
function uptimeMs({ id }: Stored<Task>, { catalog }: ClusterView, nowMs: number): number {
  const task = taskById(catalog, id)
  if (task?.state !== 'running') return 0
  return Math.max(0, nowMs - Math.max(runningAtMs(task) ?? nowMs, task.createdAtMs))
}

/** Returns the tasks that may match, in order of creation. It uses an index if a filter has one. */
function candidatesOf(filters: Filters, { catalog }: ClusterView): readonly Stored<Task>[] {
  for (const [key, index] of [
    ['service', tasksByService] as const,
    ['node', tasksByNode] as const,
  ]) {
    const ids = [...new Set(filters.get(key))]
    if (ids.length === 0) continue
    const tasks = ids.flatMap((id) => catalog.lookup(index, id))
    return tasks.sort(byCreation).map((task) => asStored('task', task))
  }
  return listObjects(catalog, 'task')
}

export const inspectTask: ApiHandler<'GET /tasks/{}'> = async (context, request) => {
  const view = await context.linearizableView()
  const isVisible = visibleTo(view.catalog, request.caller)
  const task = findTaskWithLog(context, view, request.reference, isVisible)
  sendJson(request, 200, valueFilterFor(view.catalog, request)(renderTask(task, view)))
}

/**
 * Resolves a task as `findTask` does, or the id or id prefix of a removed task whose log was just read.
 *
 * @throws ApiError 404 if no task matches, or 400 if several do.
 */
export function findTaskWithLog(
  context: ApiContext,
  view: ClusterView,
  reference: string,
  isVisible: Visibility,
): Stored<Task> {
  const removed = recallRemovedTasks(context, reference)
    .filter(({ id }) => view.catalog.get('task', id) === undefined)
    .flatMap((task) => describeRemovedTask(context, task, isVisible) ?? [])
  const [first] = removed
  if (first?.id === reference) return first

  try {
    return findTask(view, reference, isVisible)
  } catch (error) {
    if (first === undefined || !hasStatus(error, 404)) throw error
    if (removed.length > 1) throw ambiguous('task', reference, removed.length)
    return first
  }
}

/**
 * Resolves a task's name, id or id prefix.
 *
 * @throws ApiError 404 if no task matches, or 400 if several do.
 */
export function findTask(
  view: ClusterView,
  reference: string,
  isVisible?: Visibility,
): Stored<Task> {
  return findObject(view.catalog, 'task', reference, taskName, isVisible)
}

/** Returns a task's name: `service.slot.id`, or `service.node.id` for a global service. */
const taskName = ({ id, body }: Stored<Task>): string =>
  `${body.ServiceName}.${visibleSlot(body) ?? body.NodeID ?? ''}.${id}`

/**
 * Replaces service and node names by ids. The id of a removed object is kept, since its tasks may
 * still be stopping.
 *
 * @throws ApiError 404 for an unknown name, as in Swarm.
 */
function resolveNames(
  filters: Filters,
  view: ClusterView,
  self: string,
  isVisible: Visibility,
): Filters {
  const toIds = (key: string, find: (reference: string) => { readonly id: string }): string[] =>
    (filters.get(key) ?? []).map((reference) => {
      try {
        return find(reference).id
      } catch (error) {
        if (hasStatus(error, 404) && isId(reference)) return reference
        throw error
      }
    })
  // A removal polls with the ids of all its services, and a search that fails is dear.
  const isPlainId = (it: string): boolean => isId(it) && !serviceByName(view.catalog, it)
  const services = toIds('service', (reference) =>
    isPlainId(reference) ? { id: reference } : findService(view, reference, isVisible),
  )
  const nodes = toIds('node', (reference) => findNode(view, reference, self))
  return new Map([...filters, ['service', services], ['node', nodes]])
}

function matchesFilters(task: Stored<Task>, filters: Filters, view: ClusterView): boolean {
  const { id, body } = task
  return (
    matchesFilter(filters, 'id', (prefix) => id.startsWith(prefix)) &&
    matchesFilter(filters, 'service', (service) => service === body.ServiceID) &&
    matchesFilter(filters, 'node', (node) => node === body.NodeID) &&
    matchesFilter(filters, 'name', (prefix) => taskName(task).startsWith(prefix)) &&
    matchesChoiceFilter(filters, 'desired-state', visibleDesiredState(body)) &&
    matchesFilter(filters, 'runtime', (runtime) => runtime === 'container') &&
    matchesFilter(filters, '_up-to-date', (value) => isTrue(value) === isUpToDate(task, view)) &&
    (!filters.has('label') || matchesLabelFilter(filters, 'label', labelsOf(body, view)))
  )
}

const isTrue = (text: string): boolean => ['1', 'true'].includes(text.toLowerCase())

/**
 * Whether a task matches its service's current spec, or belongs to its job's latest run. Docker's
 * CLI uses the `_up-to-date` filter to follow the progress of an update.
 */
function isUpToDate({ id, body }: Stored<Task>, view: ClusterView): boolean {
  const task = taskById(view.catalog, id)
  const service = serviceById(view.catalog, body.ServiceID)
  if (task === undefined || service === undefined) return false
  if (body.JobIteration !== undefined) {
    // A replaced task may stay `running` on a lost node, and would hide its successor's completion.
    return (
      isInLatestRun(body, service.body) && (task.stopCause === null || task.state === 'complete')
    )
  }
  // The CLI would report success as soon as enough tasks of a canary run.
  if (canaryOnTrial(trafficStateOf(view.catalog, service.id), service) !== null) return false
  return !needsNewTask(view.catalog, task, service, nodeById(view.catalog, body.NodeID ?? ''))
}

function labelsOf(task: Task, view: ClusterView): Readonly<Record<string, string>> {
  const service = getBody(view.catalog, 'service', task.ServiceID)
  return { ...service?.Spec.Labels, ...task.Spec.ContainerSpec.Labels, ...task.Labels }
}
