// Finds the tasks that have left the catalog, and whose logs their nodes still keep.
import QuickLRU from 'quick-lru'
import * as z from 'zod'
import { isId, type NodeId } from '#mesh/base/ids.ts'
import type { LogQuery } from '#model/container-status.ts'
import { keptLogLimits } from '#model/disk/log-retention.ts'
import type { Task } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { RemovedTask } from '#model/responses/extensions.ts'
import { serviceById } from '#model/service.ts'
import { memoize } from '#model/catalog-object.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import type { ApiDeps } from '../server/deps.ts'
import type { Stored, Visibility } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { formatLogQuery, parseLogQuery } from './log-query.ts'

/** A removed task, with the node that says that it has run it. */
export interface LocatedTask {
  readonly id: string
  readonly serviceId: string
  readonly slot: number
  readonly node: NodeId
}

const reportSchema = z
  .array(z.object({ ID: z.string(), Slot: z.int().min(0) }))
  .max(keptLogLimits.service.logs)

/** The removed tasks whose logs an API has sent lately, by their ids. */
const recentlyRead = memoize(
  (_context: ApiContext) =>
    new QuickLRU<string, LocatedTask>({ maxSize: 10_000, maxAge: 3_600_000 }),
)

/** `GET /mesh/logs/removed`: the removed tasks of `service` with a log on this node. Workers serve it too. */
export const reportRemovedTasks: ApiHandler<'GET /mesh/logs/removed'> = async (
  { deps },
  request,
) => {
  const { query } = request
  sendJson(request, 200, await listOwn(deps, query.get('service') ?? '', parseLogQuery(query)))
}

/** Lists this node's removed tasks that have lines for `query`. With `tail`, they count as one task. */
async function listOwn(
  { keptLogs, view }: ApiDeps,
  serviceId: string,
  query: LogQuery,
): Promise<RemovedTask[]> {
  const tasks: RemovedTask[] = []
  let missingLines = query.tail ?? Infinity
  for (const { taskId, slot } of await keptLogs.list(serviceId)) {
    if (missingLines <= 0) break
    if (view().catalog.get('task', taskId) !== undefined) continue
    tasks.push({ ID: taskId, Slot: slot })
    if (query.tail !== null) missingLines -= (await keptLogs.readCopy(taskId, query)).length
  }
  return tasks
}

/** Asks all nodes for the removed tasks of a service. A node that is down, or too old, has none. */
export async function findRemovedTasks(
  context: ApiContext,
  serviceId: string,
  query: LogQuery,
): Promise<LocatedTask[]> {
  if (query.tail === 0) return []
  const { deps } = context
  const parameters = new URLSearchParams([['service', serviceId], ...formatLogQuery(query)])
  const { reports } = await deps.fanOut.collect({
    path: `/mesh/logs/removed?${parameters.toString()}`,
    schema: reportSchema,
    local: () => listOwn(deps, serviceId, query),
  })

  // A node has no say about a task of the catalog.
  const { catalog } = deps.view()
  const tasks = [...reports].flatMap(([node, report]) =>
    report
      .filter(({ ID }) => isId(ID) && catalog.get('task', ID) === undefined)
      .map(({ ID: id, Slot: slot }) => ({ id, serviceId, slot, node })),
  )
  for (const task of tasks) recentlyRead(context).set(task.id, task)
  return tasks
}

/**
 * Describes a removed task whose log was just read. Clients inspect each task of a log for its name, and
 * Docker's CLI ends if that fails.
 */
export function describeRemovedTask(
  context: ApiContext,
  id: string,
  isVisible: Visibility,
): Stored<Task> | undefined {
  const task = recentlyRead(context).get(id)
  const service = task && serviceById(context.localView().catalog, task.serviceId)
  if (!task || !service || !isVisible({ kind: 'service', id: service.id })) return undefined

  const body: Task = {
    ServiceID: service.id,
    ServiceName: service.name,
    ...(task.slot > 0 && { Slot: task.slot }),
    ...(service.body.JobStatus && { JobIteration: { Index: 0 } }),
    NodeID: task.node,
    Spec: { ContainerSpec: { Image: '' } },
    Status: { Timestamp: formatRfc3339(0), State: 'remove', Message: 'only its log is kept' },
    DesiredState: 'remove',
    SpecVersion: { Index: 0 },
    Generation: 0,
  }
  return { kind: 'task', id, claims: [], version: 0, createdAtMs: 0, updatedAtMs: 0, body }
}
