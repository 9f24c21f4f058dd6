import { visibleSlot } from '#model/jobs/job.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf, taskRecordOf, type ClusterView } from '#model/observed.ts'
import { taskById, tasksOfService, type TaskView } from '#model/task.ts'
import { notRunningCode } from '#wire/task-session/protocol.ts'
import { containerName } from '#model/container-template.ts'
import { advise, sessionRemedies, wordRemedy } from '#model/remedies.ts'
import { findService, suggestServices } from '../server/lookup.ts'
import { findNode } from '../cluster/nodes.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { ApiError, hasStatus, missing, notFound } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'
import { findTask } from '../services/tasks.ts'

/**
 * `GET /mesh/running-task/{target}`: picks the running task for `SERVICE`, `SERVICE.SLOT`,
 * `SERVICE.NODE` or a task's id or name. Of several it prefers one that can be reached and is not
 * being stopped, and then the lowest slot.
 *
 * @throws ApiError 404 if nothing has this name, or 409 if none of its tasks runs.
 */
export const findRunningTask: ApiHandler<'GET /mesh/running-task/{}'> = async (
  context,
  request,
) => {
  context.requireManager()
  if (context.deps.node.leader().leader !== null) await context.linearizableView().catch(() => {})
  const view = context.localView()
  const { reference } = request
  const rank = ({ node, desired }: TaskView): number => {
    const isReachable = node !== null && isPresent(presenceOf(view.observed, node))
    return (isReachable ? 0 : 2) + (desired === 'running' ? 0 : 1)
  }
  const [task] = tasksFor(view, reference, context.deps.node.self)
    .filter(({ body }) => body.IsVacated !== true)
    .filter(
      (each) => !each.hasEnded && (taskRecordOf(view.observed, each) ?? each).state === 'running',
    )
    .sort((left, right) => rank(left) - rank(right) || left.slot - right.slot)
  if (task === undefined) {
    const hint = `${wordRemedy(sessionRemedies.listTasks)}; \`meshctl run SERVICE COMMAND\` works without a task`
    throw notRunning(`${reference} has no running task`, hint)
  }
  sendJson(request, 200, {
    Name: containerName(task),
    NodeName: nodeNameOf(view, task),
  })
}

/** The name of a task's node, for messages. */
export const nodeNameOf = ({ catalog }: ClusterView, { node }: TaskView): string =>
  nodeById(catalog, node ?? '')?.name ?? node ?? ''

/** 409: the task has ended, or has not started yet. */
export const notRunning = (what: string, hint?: string): ApiError =>
  new ApiError({
    status: 409,
    code: notRunningCode,
    what,
    ...(hint === undefined ? advise(sessionRemedies.listTasks) : { hint }),
  })

function tasksFor(view: ClusterView, reference: string, self: string): TaskView[] {
  const service = unlessNotFound(() => findService(view, reference))
  if (service !== undefined) return tasksOfService(view.catalog, service.id)
  // A service's name has no dot, but that of a node may.
  const [, name = '', place = ''] = /^([^.]+)\.(.+)$/.exec(reference) ?? []
  const parent = unlessNotFound(() => findService(view, name))
  if (parent !== undefined) {
    const tasks = tasksOfService(view.catalog, parent.id)
    const { Global, GlobalJob } = parent.body.Spec.Mode ?? {}
    if (/^\d+$/.test(place) && !Global && !GlobalJob) {
      return tasks.filter(({ body }) => visibleSlot(body) === Number(place))
    }
    const node = unlessNotFound(() => findNode(view, place, self))
    if (node !== undefined) return tasks.filter((task) => task.node === node.id)
  }
  const task = taskById(view.catalog, unlessNotFound(() => findTask(view, reference))?.id ?? '')
  if (task !== undefined) return [task]
  if (parent !== undefined) throw notFound('node or task', place)
  throw missing(
    `service or task ${reference} not found`,
    undefined,
    suggestServices(view, reference) ?? undefined,
  )
}

function unlessNotFound<T>(find: () => T): T | undefined {
  try {
    return find()
  } catch (error) {
    if (hasStatus(error, 404)) return undefined
    throw error
  }
}
