// Renders services and tasks as Docker's JSON.
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { Service, Task, UpdateStatus } from '#model/docker.ts'
import { visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import type { ClusterView } from '#model/observed.ts'
import { renderAttachments, renderEndpoint } from '../networks/render-network.ts'
import type { Stored } from '../server/lookup.ts'
import { renderMeta, taskStatus, type ServiceStatus } from '../server/render.ts'
import { withoutServiceAuth, withoutTaskAuth } from './registry-auth.ts'

/** Renders a service, without its registry credentials. */
export function renderService(
  stored: Stored<Service>,
  status: ServiceStatus | null,
  view: ClusterView,
): object {
  const UpdateStatus = jobUpdateStatus(stored.body, formatRfc3339(stored.updatedAtMs))
  const statuses = {
    ...(status !== null && { ServiceStatus: status }),
    ...(UpdateStatus !== null && { UpdateStatus }),
  }
  const Endpoint = renderEndpoint(stored, view.catalog)
  return { ...renderMeta(stored), ...withoutServiceAuth(stored.body), Endpoint, ...statuses }
}

/**
 * Docker's CLI follows a job until all of its tasks are complete, or until `UpdateStatus` is
 * `paused` or `completed`. This returns that status if the tasks alone would never end the wait.
 */
function jobUpdateStatus({ JobStatus: job }: Service, updatedAt: string): UpdateStatus | null {
  if (job === undefined) return null
  const { State, Message, LastExecution: StartedAt = updatedAt } = job
  const completed = { State: 'completed', StartedAt, CompletedAt: updatedAt } as const
  if (job.IsRequested !== true) return { ...completed, Message: 'the update did not start a run' }
  if (State === 'failed') return { State: 'paused', StartedAt, Message: `job failed: ${Message}` }
  return State === 'completed' && Message !== undefined ? { ...completed, Message } : null
}

/** Renders a task, without its registry credentials. */
export function renderTask(stored: Stored<Task>, view: ClusterView): object {
  const { Addresses: _stored, ...body } = withoutTaskAuth(stored.body)
  return {
    ...renderMeta(stored),
    ...body,
    ...renderAttachments(stored, view.catalog),
    Slot: visibleSlot(stored.body),
    DesiredState: visibleDesiredState(stored.body),
    Status: taskStatus(stored, view),
  }
}
