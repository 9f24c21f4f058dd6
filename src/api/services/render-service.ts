// Renders services and tasks as Docker's JSON.
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { Service, Task, UpdateStatus } from '#model/docker.ts'
import { visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiService, ApiServiceStatus, ApiTask } from '#model/responses/objects.ts'
import { renderAttachments, renderEndpoint } from '../networks/render-network.ts'
import type { Stored } from '../server/lookup.ts'
import { renderMeta, taskStatus } from '../server/render.ts'
import { withoutServiceAuth, withoutTaskAuth } from './registry-auth.ts'

/** Renders a service, without its registry credentials. */
export function renderService(
  stored: Stored<Service>,
  status: ApiServiceStatus | null,
  view: ClusterView,
): ApiService {
  const { updatedAtMs } = stored
  const { Amendment: _internal, ...body } = stored.body
  return {
    ...renderMeta(stored),
    ...withoutServiceAuth(body),
    Endpoint: renderEndpoint(stored, view.catalog),
    ServiceStatus: status ?? undefined,
    UpdateStatus: jobUpdateStatus(body, formatRfc3339(updatedAtMs)) ?? body.UpdateStatus,
  }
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
export function renderTask(stored: Stored<Task>, view: ClusterView): ApiTask {
  const { Addresses: _stored, ...body } = withoutTaskAuth(stored.body)
  return {
    ...renderMeta(stored),
    ...body,
    NetworksAttachments: renderAttachments(stored, view.catalog),
    Slot: visibleSlot(stored.body),
    DesiredState: visibleDesiredState(stored.body),
    Status: taskStatus(stored, view),
  }
}
