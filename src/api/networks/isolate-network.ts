// `POST /mesh/networks/{id}/isolation`, which keeps the stacks on a network apart.
import * as z from 'zod'
import { callGuardOf } from '#model/calls/call-guard.ts'
import { findUnenforced } from '#model/calls/enforcement.ts'
import { bypassWarnings, unknownCallerWarnings } from '#model/calls/guard-warnings.ts'
import { toJson } from '#model/catalog-object.ts'
import type { Network, NetworkIsolation } from '#model/docker.ts'
import { allowRow, parseCallerNames } from '#model/labels/allow-label.ts'
import { explainMalformed } from '#model/labels/label-row.ts'
import { isNodeLocal } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { networksOfVersions, servicesOf } from '#model/service.ts'
import { retryOnContention, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict } from '../server/api-error.ts'
import { decodeBody } from '../server/decode.ts'
import { createOrUpdate, type Stored } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { requireVersion } from '../server/version-guards.ts'
import { resolveNetwork } from './networks.ts'

const requestSchema = z.strictObject({
  IsIsolated: z.boolean(),
  Allow: z.array(z.string().max(256)).max(256).exactOptional(),
})

/** Isolates an overlay network, or opens it again. No task restarts. */
export const isolateNetwork: ApiHandler<'POST /mesh/networks/{}/isolation'> = async (
  context,
  request,
) => {
  context.requireManager()
  const { IsIsolated, Allow } = await decodeBody(request, requestSchema, 'isolation')

  const result = await retryOnContention(context, async () => {
    const found = await resolveNetwork(context, request.reference)
    if (
      found.kind === 'engine' ||
      isNodeLocal(found.network.body) ||
      found.network.body.Spec.Ingress
    ) {
      throw badRequest(
        `network ${request.reference} cannot be isolated`,
        'only the overlay networks of services can',
        'take the containers off it; the edge needs no shared network',
      )
    }

    const { network, view } = found
    const { Isolation: current, ...open } = network.body
    const Isolation = IsIsolated ? { Allow: Allow ?? current?.Allow ?? [] } : null
    const Warnings = Isolation ? checkIsolation(view, network, Isolation) : []
    const body = toJson(Isolation ? { ...open, Isolation } : open)
    const { id, claims } = network
    await context.write([createOrUpdate(view.catalog, { kind: 'network', id, claims, body })])
    return { Isolation, Warnings }
  })
  sendJson(request, 200, result)
}

/**
 * Checks that the nodes can enforce an isolation, and returns warnings about what stays open.
 *
 * @throws ApiError 400 for a malformed name, or 409.
 */
function checkIsolation(
  view: ClusterView,
  { id, body }: Stored<Network>,
  isolation: NetworkIsolation,
): string[] {
  const { catalog } = view
  const list = isolation.Allow.join() || 'none'
  const names = parseCallerNames(list)
  if (names === null) {
    throw badRequest(`invalid --allow ${list}`, `it ${explainMalformed(allowRow, list)}`)
  }
  requireVersion(catalog, 'isolating a network', { version: '0.9' })

  const guarded = servicesOf(catalog)
    .filter((service) => networksOfVersions(service).some(({ Target }) => Target === id))
    .filter((service) => callGuardOf(catalog, service, isolation) !== undefined)
  const [why] = guarded.flatMap((service) => findUnenforced(view, service) ?? [])
  if (why !== undefined) {
    throw conflict(
      `a node cannot isolate network ${body.Spec.Name}`,
      why,
      'repair or drain that node',
    )
  }

  const standalone = `stand-alone containers on ${body.Spec.Name} stay open, and can call only the services that allow *`
  return [
    ...unknownCallerWarnings(catalog, names),
    ...guarded.flatMap(bypassWarnings),
    ...(body.Spec.Attachable ? [standalone] : []),
  ]
}
