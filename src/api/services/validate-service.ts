// `POST /mesh/services/validate`: the checks of a create or update, without the write.
import * as z from 'zod'
import { generateId } from '#mesh/base/ids.ts'
import { describePortHolder } from '#model/cluster/edge.ts'
import type { ClusterView } from '#model/observed.ts'
import { portClaim, serviceById, type ServiceView } from '#model/service.ts'
import { releaserRefusal, releaserScopeOf } from '../server/releaser-scope.ts'
import { attachService, resolveServiceNetworks } from './service-networks.ts'
import { checkTargets } from './references.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { conflict } from '../server/api-error.ts'
import { decode, decodeBody } from '../server/decode.ts'
import { listObjects } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { checkReleaserDraft } from './releaser-update.ts'
import { draftService, draftUpdate, viewOfDraft } from './service-draft.ts'
import { serviceSpecSchema, type SubmittedSpec } from './service-schema.ts'
import { specOfUpdate } from './update-spec.ts'

const requestSchema = z.strictObject({
  Spec: z.unknown(),
  /** The names of the networks that the client will create first. */
  NewNetworks: z.array(z.string()).default([]),
  /** The ids of the services that the client will remove or update. Their ports count as free. */
  ChangedServices: z.array(z.string()).default([]),
})

/**
 * Validates a spec as an update of the service with its name, or else as a new service. Its secrets
 * and configs need not exist.
 *
 * @throws ApiError as the create or update would.
 */
export const validateService: ApiHandler<'POST /mesh/services/validate'> = async (
  context,
  request,
) => {
  context.requireManager()
  const body = await decodeBody(request, requestSchema, 'request')
  const submitted = decode(serviceSpecSchema, body.Spec, 'service spec')
  const named = { ...submitted, Name: submitted.Name ?? '' }
  const view = await context.linearizableView()
  const services = listObjects(view.catalog, 'service')
  const old = services.find((service) => service.body.Spec.Name === named.Name)
  const { caller } = request
  const scope = releaserScopeOf(view.catalog, caller)
  if (scope !== null && !scope.owns(old?.body.Spec)) {
    const why = `it may update only the existing services of ${scope.stacks.join(', ')}`
    throw releaserRefusal(`create service ${named.Name}`, why)
  }

  const id = old?.id ?? generateId(context.deps.random)
  const changed = new Set([id, ...body.ChangedServices])
  const freedPorts = services.flatMap((service) =>
    changed.has(service.id) ? (service.body.Endpoint.Ports ?? []) : [],
  )
  const draftContext = { view, deps: context.deps, freedPorts, isRelease: true }
  const update = { caller, submitted: named, plannedNetworks: body.NewNetworks }
  const resolved = old
    ? (await specOfUpdate(context, view, { ...update, old })).spec
    : await resolveServiceNetworks(context, view, named, undefined, body.NewNetworks)

  // The rules know an overlay network by its id, so the planned ones get ids too.
  const plannedIds = new Map(body.NewNetworks.map((it) => [it, generateId(context.deps.random)]))
  const spec = withNetworkIds({ ...resolved, Name: named.Name }, plannedIds)
  const draft = old ? draftUpdate(old, spec, draftContext) : draftService(spec, draftContext)
  if (scope !== null && old !== undefined) checkReleaserDraft(old, draft)

  const service = viewOfDraft(id, draft)
  attachService(service, view, [...plannedIds.values()])
  checkTargets(named.TaskTemplate.ContainerSpec)
  checkPortClaims(service, changed, view)
  sendJson(request, 200, {})
}

function withNetworkIds<Spec extends SubmittedSpec>(
  spec: Spec,
  ids: ReadonlyMap<string, string>,
): Spec {
  const Networks = spec.TaskTemplate.Networks?.map((it) => ({
    ...it,
    Target: ids.get(it.Target) ?? it.Target,
  }))
  return Networks ? { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } } : spec
}

/**
 * Refuses a published port that is claimed by anything other than the `changed` services. For a
 * real write, the catalog makes this check.
 */
export function checkPortClaims(
  { body }: ServiceView,
  changed: ReadonlySet<string>,
  { catalog }: ClusterView,
): void {
  for (const { Protocol = 'tcp', PublishedPort = 0 } of body.Endpoint.Ports ?? []) {
    const claim = portClaim(Protocol, PublishedPort)
    const holder = catalog.holder(claim)
    if (holder === undefined || changed.has(holder.id)) continue
    const name = serviceById(catalog, holder.id)?.name ?? describePortHolder(catalog, claim)
    const hint =
      holder.kind === 'edge'
        ? 'a site needs no published port, but the label mesh.route=HOST:PORT'
        : undefined
    throw conflict(
      `port ${PublishedPort}/${Protocol} is already published by ${name}`,
      undefined,
      hint,
    )
  }
}
