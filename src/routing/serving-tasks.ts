// Which tasks take traffic, for published ports and for the edge alike.
import type { NodeId } from '../../mesh/base/ids.ts'
import type { ClusterView, Observed, TaskRecord } from '../model/observed.ts'
import { portsOfRecord, portsOfTask, type TaskPorts } from '../model/task-ports.ts'
import { taskById } from '../model/task.ts'
import type { NodeHealth } from './node-health.ts'
import type { Endpoint } from './route-table.ts'

/** A task that runs, or is about to, on a node that is not down. */
export interface ServingTask {
  readonly endpoint: Omit<Endpoint, 'targetPort'>
  readonly ports: TaskPorts
  readonly record: TaskRecord
  readonly canBeTransparent: boolean
}

/**
 * Returns the state of a task's target port. `closed` means that the task runs, but the port has not
 * accepted a connection yet. UDP cannot be probed, so its ports are open as soon as the task runs.
 */
export function targetState(
  { record }: ServingTask,
  protocol: 'tcp' | 'udp',
  targetPort: number,
): 'open' | 'closed' | 'unavailable' {
  const { targets, closed } = portsOfRecord(record)
  if (targets[targetPort] === undefined) return 'unavailable'
  const isRunning = record.state === 'running'
  if (protocol === 'udp' ? isRunning : !closed.has(targetPort)) return 'open'
  return isRunning ? 'closed' : 'unavailable'
}

/** Whether the task can be dialled from a client's own address. */
export const canBeTransparent = (observed: Observed, node: NodeId, record: TaskRecord): boolean =>
  record.subnets !== undefined && observed.nodes.get(node)?.keepsClientAddresses === true

/** Filters early, because most tasks of a cluster may have no port at all. */
const hasTargets = ({ targets }: TaskRecord): boolean => Object.keys(targets).length > 0

/** Lists the tasks that may get traffic, by service id and in the order of their ids. */
export function servingTasksByService(
  view: ClusterView,
  nodeHealth: (node: NodeId) => NodeHealth,
): Map<string, ServingTask[]> {
  const serving = new Map<string, ServingTask[]>()
  const tasks = [...view.observed.tasks]
    .flatMap(([node, records]) =>
      [...records].map(([id, record]) => [id, { node, record }] as const),
    )
    .filter(([, { record }]) => record.serving && !record.draining && hasTargets(record))
    .sort(([left], [right]) => (left < right ? -1 : 1))
  for (const [id, { node, record }] of tasks) {
    // A record may be stale. The catalog decides the task's service, node and generation, and
    // whether it should still run.
    const task = taskById(view.catalog, id)
    if (task === undefined || task.node !== node || !task.isRunnable) continue
    if (task.generation !== record.generation) continue
    const health = nodeHealth(node)
    if (health === 'down') continue
    const { generation, slot } = task
    const endpoint = {
      task: id,
      node,
      generation,
      preferred: health === 'healthy',
      ...(slot > 0 && { slot }),
    }
    serving.getOrInsert(task.serviceId, []).push({
      endpoint,
      ports: portsOfTask(task.body),
      record,
      canBeTransparent: canBeTransparent(view.observed, node, record),
    })
  }
  return serving
}
