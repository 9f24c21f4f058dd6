// Renders services and tasks as Docker's JSON.
import { inSwarmForm } from '#model/formats/swarm-spec-form.ts'
import type { Service, ServiceDeploy, ServiceSpec, Task, TaskSpec } from '#model/docker.ts'
import { visibleDesiredState, visibleSlot } from '#model/jobs/job.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { scopedNetworksOf } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import type {
  ApiService,
  ApiServiceDeploy,
  ApiServiceStatus,
  ApiTask,
} from '#model/responses/objects.ts'
import { manualRollbackSpecOf } from '#model/rollback.ts'
import { serviceById, servingOf } from '#model/service.ts'
import { renderAttachments, renderEndpoint } from '../networks/render-network.ts'
import type { Stored } from '../server/lookup.ts'
import { renderMeta, taskStatus } from '../server/render.ts'
import { renderTraffic } from '../traffic/render-traffic.ts'
import { withCurrentCount } from '../traffic/replicas.ts'
import { withoutServiceAuth, withoutTaskAuth } from './registry-auth.ts'
import { visibleUpdateStatus } from './update-status.ts'

/** Renders a service, without its registry credentials. */
export function renderService(
  stored: Stored<Service>,
  status: ApiServiceStatus | null,
  view: ClusterView,
  nowMs: number,
): ApiService {
  const visible = withoutServiceAuth(stored.body)
  const { Amendment, IsImported: _b, Stable: _c, HeldRoutes, Deploy, ...body } = visible
  const target = Amendment && manualRollbackSpecOf(visible)
  const hasOtherTarget = target !== undefined && !jsonEqual(target, body.PreviousSpec)

  const service = serviceById(view.catalog, stored.id)
  // These are the ports that are open, which during a canary are those of the stable version.
  const serving = service?.stable ? { ...stored, body: servingOf(service).body } : stored
  const Traffic = service && renderTraffic(view.catalog, service)

  return {
    ...renderMeta(stored),
    ...body,
    Spec: renderSpec(
      service ? withCurrentCount(view.catalog, service, body.Spec) : body.Spec,
      view,
    ),
    ...(body.PreviousSpec && { PreviousSpec: renderSpec(body.PreviousSpec, view) }),
    ...(hasOtherTarget && { RollbackSpec: renderSpec(target, view) }),
    Endpoint: inSwarmForm('endpoint', renderEndpoint(serving, view.catalog)),
    ServiceStatus: status ?? undefined,
    UpdateStatus: visibleUpdateStatus(stored, view, nowMs),
    ...(Traffic && { Traffic }),
    ...(Deploy && { Deploy: renderDeploy(Deploy, HeldRoutes !== undefined) }),
  }
}

const renderDeploy = (
  { State, StartsAfter }: ServiceDeploy,
  holdsGuard: boolean,
): ApiServiceDeploy => ({
  State,
  ...(StartsAfter && { StartsAfter }),
  ...(holdsGuard && { HoldsGuard: true }),
})

/** Renders a spec from which the registry credentials are removed. */
export const renderSpec = (spec: ServiceSpec, view: ClusterView): ServiceSpec =>
  inSwarmForm('service', { ...spec, TaskTemplate: withNetworkIds(spec.TaskTemplate, view) })

/**
 * Replaces the names of swarm-scoped node-local networks in a task spec by their ids. A stored spec
 * has the names, by which the engines know them.
 */
function withNetworkIds(task: TaskSpec, { catalog }: ClusterView): TaskSpec {
  const scoped = scopedNetworksOf(catalog, task)
  if (scoped.length === 0) return task
  const Networks = (task.Networks ?? []).map((one) => ({
    ...one,
    Target: scoped.find(({ Spec }) => Spec.Name === one.Target)?.ID ?? one.Target,
  }))
  return { ...task, Networks }
}

/** Renders a task, without its registry credentials and the routes of its requests, which may be of other stacks. */
export function renderTask(stored: Stored<Task>, view: ClusterView): ApiTask {
  const {
    Addresses: _stored,
    BaselineRequest: _asked,
    ReportsImageVolumes: _held,
    ...body
  } = withoutTaskAuth(stored.body)
  const ProbeRequests = body.ProbeRequests?.map(({ Routes: _routes, ...request }) => request)
  const { Runtime: _implied, ...spec } = withNetworkIds(body.Spec, view)
  return {
    ...renderMeta(stored),
    ...body,
    ...(ProbeRequests && { ProbeRequests }),
    Labels: body.Labels ?? {},
    Spec: inSwarmForm('task', spec),
    Volumes: null,
    NetworksAttachments: renderAttachments(stored, view.catalog),
    Slot: visibleSlot(stored.body),
    DesiredState: visibleDesiredState(stored.body),
    Status: inSwarmForm('taskStatus', taskStatus(stored, view)),
  }
}
