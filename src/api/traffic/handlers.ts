// The extensions of `/services` that concern traffic, and each node's report to the leader.
import { hash } from 'node:crypto'
import { assert } from '#mesh/base/assert.ts'
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import { movableTasksOf } from '#manager/traffic/rebalancer.ts'
import type { ClusterView } from '#model/observed.ts'
import { isScaledToZero } from '#model/service-mode.ts'
import { serviceById, type ServiceView } from '#model/service.ts'
import {
  canaryOnTrial,
  replicasOf,
  storeTrafficState,
  trafficStateOf,
  type CanaryState,
  type TrafficState,
} from '#model/traffic/state.ts'
import { endStep } from '#model/traffic/canary.ts'
import { findMoveObstacle } from '#model/traffic/conflicts.ts'
import type { TrafficReport } from '#model/traffic/figures.ts'
import { trafficReportSchema } from '#node/usage/traffic-reporter.ts'
import { previewName } from '#wire/tables/route-table.ts'
import { planWake } from '#model/traffic/sleep.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { findRequestedService, findService } from '../server/lookup.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import type { ApiDeps } from '../server/deps.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { inactiveError } from '../server/release-errors.ts'
import { renderTraffic } from './render-traffic.ts'
import { storeWake } from './waker.ts'
import { renderChanges } from './canary-changes.ts'

/** Maximum number of preview tokens. A new one replaces the oldest. */
const maxPreviews = 16

function findServiceView(view: ClusterView, reference: string): ServiceView {
  const service = serviceById(view.catalog, findService(view, reference).id)
  assert(service !== undefined, 'a service that was found has a view')
  return service
}

/** `GET /mesh/traffic/self`: this node's figures. The leader calls it. */
export const reportTraffic: ApiHandler<'GET /mesh/traffic/self'> = async (context, request) => {
  const isFresh = queryFlag(request.query, 'fresh')
  sendJson(request, 200, await context.deps.reporter.report(isFresh))
}

/** Collects `GET /mesh/traffic/self` of all nodes that respond. */
export async function collectTraffic(
  { fanOut, reporter }: Pick<ApiDeps, 'fanOut' | 'reporter'>,
  isFresh: boolean,
): Promise<ReadonlyMap<NodeId, TrafficReport>> {
  const { reports } = await fanOut.collect({
    path: `/mesh/traffic/self?fresh=${isFresh}`,
    schema: trafficReportSchema,
    // A node may wait 2 s for the CPU of its tasks.
    timeoutMs: 3000,
    local: () => reporter.report(isFresh),
  })
  return reports
}

/**
 * `POST /mesh/traffic/wake/{service id}`: wakes a sleeping service for another node. It is the only
 * request that a worker may send.
 */
export const wakeService: ApiHandler<'POST /mesh/traffic/wake/{}'> = async (context, request) => {
  context.requireManager()
  const { caller, reference } = request
  await storeWake(
    context.deps,
    reference,
    caller.kind === 'peer' ? caller.node : context.deps.node.self,
    request.query.get('cause') === 'container-lost' ? 'container-lost' : 'client',
  )
  sendJson(request, 200, {})
}

/**
 * `POST /services/{id}/wake`: wakes a service and those that it needs. It does nothing if they are awake.
 *
 * @throws ApiError 409 if the service is stopped.
 */
export const wakeOnRequest: ApiHandler<'POST /services/{}/wake'> = async (context, request) => {
  await retryOnContention(context, async (view) => {
    const service = findServiceView(view, request.reference)
    const { name, mode, mesh } = service
    if (service.body.Inactive !== undefined) throw inactiveError(service.body)
    if (isScaledToZero(mode)) {
      const command = mesh.isStopped ? `start ${name}` : `scale ${name}=1`
      const why = `it is ${mesh.isStopped ? 'stopped' : 'scaled to 0'}, and not asleep`
      throw conflict(`service ${name} cannot wake`, why, `run \`meshctl service ${command}\``)
    }
    const changes = planWake(view.catalog, service, 'for an operator', context.deps.clock.nowMs())
    if (changes.length > 0) await context.write(changes)
  })
  sendJson(request, 200, { Warnings: null })
}

/** `POST /services/{id}/rebalance`: the leader then moves tasks until they are spread evenly. */
export const rebalanceService: ApiHandler<'POST /services/{}/rebalance'> = async (
  context,
  request,
) => {
  await retryOnContention(context, (view) => {
    const service = findServiceView(view, request.reference)
    const what = `service ${service.name} cannot be rebalanced`
    const obstacle = findMoveObstacle(service)
    if (obstacle !== null) throw conflict(what, obstacle.why, obstacle.hint)
    const state = trafficStateOf(view.catalog, service.id)
    const { Move } = state.Rebalance ?? {}
    if (replicasOf(state, service) < 2) throw conflict(what, 'it has fewer than two replicas')
    if (Move === undefined && movableTasksOf(view, service) === null) {
      throw conflict(
        what,
        'it is being updated, or lacks a task',
        `see \`meshctl service ps ${service.name}\``,
      )
    }
    const Rebalance = { ...(Move && { Move }), IsRequested: true } as const
    return context.write([storeTrafficState(view.catalog, service.id, { ...state, Rebalance })])
  })
  sendJson(request, 200, { Warnings: null })
}

/** `GET /services/{id}/traffic`. It is forwarded to the leader, which has the figures. */
export const inspectTraffic: ApiHandler<'GET /services/{}/traffic'> = (context, request) => {
  context.requireManager()
  const view = context.localView()
  // A follower may not know a new service yet, so only a releaser's service is resolved here.
  const isConfined = releaserScopeOf(view.catalog, request.caller) !== null
  const reference = isConfined ? findRequestedService(view, request).id : request.reference
  if (context.forwardToLeader(request, `/services/${encodeURIComponent(reference)}/traffic`)) return

  const service = findServiceView(view, reference)
  sendJson(request, 200, {
    Decisions: [],
    Missing: [],
    ...renderTraffic(view.catalog, service),
    ...renderChanges(view.catalog, service),
    ...context.deps.trafficController()?.figuresOf(view.catalog, service),
  })
}

/** `POST /services/{id}/promote`: ends the step of a canary, or with `full` all of its steps. */
export const promoteCanary: ApiHandler<'POST /services/{}/promote'> = async (context, request) => {
  const isFull = queryFlag(request.query, 'full')
  await changeCanary(context, request, (state, canary, service) => {
    if (canary.StartedAt === undefined && !isFull) {
      throw conflict(
        `step ${canary.Step + 1} of the canary has not begun`,
        'its tasks are still starting',
        'wait for them, or leave out all steps with --full',
      )
    }
    const advance = {
      reason: 'requested by an operator',
      nowMs: context.deps.clock.nowMs(),
      isFull,
    }
    return endStep(state, canary, service, advance)
  })
  sendJson(request, 200, { Warnings: null })
}

/** `POST /services/{id}/preview`: creates a token that selects the new version of a canary. */
export const createPreview: ApiHandler<'POST /services/{}/preview'> = async (context, request) => {
  const Token = generateId(context.deps.random)
  await changeCanary(context, request, (state, canary) => {
    const Previews = [...(canary.Previews ?? []), hash('sha256', Token)].slice(-maxPreviews)
    return { ...state, Canary: { ...canary, Previews } }
  })
  sendJson(request, 200, { Name: previewName, Token })
}

/**
 * Applies `change` to the traffic state of a service's canary, and stores the result.
 *
 * @throws ApiError 409 if the service has no canary on trial.
 */
async function changeCanary(
  context: ApiContext,
  { reference }: RequestContext,
  change: (state: TrafficState, canary: CanaryState, service: ServiceView) => TrafficState,
): Promise<void> {
  await retryOnContention(context, (view) => {
    const service = findServiceView(view, reference)
    const state = trafficStateOf(view.catalog, service.id)
    const canary = canaryOnTrial(state, service)
    if (canary === null || canary.Failure !== undefined) {
      throw conflict(
        `service ${service.name} has no canary in progress`,
        service.updateStatus ? `its last update: ${service.updateStatus.Message}` : undefined,
        'a canary begins when a service with the label mesh.canary gets new containers',
      )
    }
    const after = change(state, canary, service)
    return context.write([storeTrafficState(view.catalog, service.id, after)])
  })
}
