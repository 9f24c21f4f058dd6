// The `UpdateStatus` that clients see. Docker's CLI, Terraform and deployment scripts poll it until it
// is `completed` or `paused`, so it must get there also where meshd has no task to replace.
import { needsNewTask } from '#manager/orchestrator/task-dirty.ts'
import type { Service, ServiceSpec, UpdateStatus } from '#model/docker.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { inSwarmForm } from '#model/formats/swarm-spec-form.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { canaryOnTrial, trafficStateOf } from '#model/traffic/state.ts'
import { describeCanary } from '#model/traffic/canary.ts'
import type { Stored } from '../server/lookup.ts'

/** Returns the stored status of a service's update, with only Docker's fields. */
export function apiUpdateStatus({ UpdateStatus: stored }: Service): UpdateStatus | undefined {
  if (stored === undefined) return undefined
  const { Cause: _internal, ...status } = stored
  return status
}

/** Returns the stored status of a service's update, or one that ends a wait that nothing else would. */
export function visibleUpdateStatus(
  { id, body, updatedAtMs }: Stored<Service>,
  view: ClusterView,
  nowMs: number,
): UpdateStatus | undefined {
  const service = serviceById(view.catalog, id)
  const stored = jobUpdateStatus(body, formatRfc3339(updatedAtMs)) ?? apiUpdateStatus(body)
  if (service === undefined || stored?.State.endsWith('paused') === true) return stored
  const completed = (Message: string): UpdateStatus => {
    const CompletedAt = formatRfc3339(updatedAtMs)
    return { State: 'completed', StartedAt: stored?.StartedAt ?? CompletedAt, CompletedAt, Message }
  }
  // The spec still has its replicas, so a client would wait for them.
  if (service.mesh.isStopped) return completed('the service is stopped')
  const { mode, updateStatus } = service
  if (updateStatus?.State === 'updating' && isScaledToZero(mode)) {
    return completed('the update continues when the service has replicas')
  }
  const canary = canaryOnTrial(trafficStateOf(view.catalog, id), service)
  if (stored && canary) return { ...stored, Message: describeCanary(canary, service) }
  return (
    stored ?? (wasUpdatedInPlace(service, view, nowMs) ? completed('update completed') : stored)
  )
}

/**
 * Whether the last write needed no new container, although Swarm would have replaced the tasks and
 * reported that. As there, it counts after the monitor period, by when all nodes have a new port.
 */
function wasUpdatedInPlace(service: ServiceView, { catalog }: ClusterView, nowMs: number): boolean {
  const { Spec, PreviousSpec, JobStatus } = service.body
  if (PreviousSpec === undefined || JobStatus !== undefined) return false
  if (nowMs < service.updatedAtMs + service.rollout.monitorMs) return false
  if (jsonEqual(comparedBySwarm(Spec), comparedBySwarm(PreviousSpec))) return false
  const tasks = tasksOfService(catalog, service.id).filter(({ isRunnable }) => isRunnable)
  return (
    tasks.length > 0 &&
    tasks.every(
      (task) =>
        task.state === 'running' &&
        !needsNewTask(catalog, task, service, nodeById(catalog, task.node ?? '')),
    )
  )
}

/**
 * Returns the parts of a spec whose change makes Swarm replace tasks. A client may write back the
 * defaults that the API showed it, which is no change. Swarm also keeps a task whose node fits a
 * new placement (SwarmKit's `IsTaskDirtyPlacementConstraintsOnly`).
 */
function comparedBySwarm(spec: ServiceSpec): object {
  const { TaskTemplate, EndpointSpec } = inSwarmForm('service', spec)
  return { TaskTemplate: { ...TaskTemplate, Placement: null }, Ports: EndpointSpec?.Ports ?? [] }
}

/**
 * Returns an `UpdateStatus` that ends a client's wait for a job, or null if the tasks alone will
 * end it. Docker's CLI follows a job until all of its tasks are complete, or until the status is
 * `paused` or `completed`.
 */
function jobUpdateStatus({ JobStatus: job }: Service, updatedAt: string): UpdateStatus | null {
  if (job === undefined) return null
  const { State, Message, LastExecution: StartedAt = updatedAt } = job
  const completed = { State: 'completed', StartedAt, CompletedAt: updatedAt } as const
  if (job.IsRequested !== true) return { ...completed, Message: 'the update did not start a run' }
  if (State === 'failed') return { State: 'paused', StartedAt, Message: `job failed: ${Message}` }
  return State === 'completed' && Message !== undefined ? { ...completed, Message } : null
}
