// Renders services and tasks as Docker's JSON.
import type { Service, Task } from '#model/docker.ts'
import { visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiService, ApiServiceStatus, ApiTask } from '#model/responses/objects.ts'
import { renderAttachments, renderEndpoint } from '../networks/render-network.ts'
import type { Stored } from '../server/lookup.ts'
import { renderMeta, taskStatus } from '../server/render.ts'
import { withoutServiceAuth, withoutTaskAuth } from './registry-auth.ts'
import { visibleUpdateStatus } from './update-status.ts'

/** Renders a service, without its registry credentials. */
export function renderService(
  stored: Stored<Service>,
  status: ApiServiceStatus | null,
  view: ClusterView,
  nowMs: number,
): ApiService {
  const { Amendment: _internal, ...body } = stored.body
  return {
    ...renderMeta(stored),
    ...withoutServiceAuth(body),
    Endpoint: renderEndpoint(stored, view.catalog),
    ServiceStatus: status ?? undefined,
    UpdateStatus: visibleUpdateStatus(stored, view, nowMs),
  }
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
