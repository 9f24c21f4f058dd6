// Turns the spec that a client submits for an existing service into the spec to draft.
import { assert } from '#mesh/base/assert.ts'
import type { Service } from '#model/docker.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import type { ApiContext } from '../server/api-context.ts'
import type { Caller } from '../server/deps.ts'
import type { Stored } from '../server/lookup.ts'
import { withStoredCount } from '../traffic/replicas.ts'
import { confineSpec } from './releaser-update.ts'
import { resolveServiceNetworks } from './service-networks.ts'
import type { SubmittedSpec } from './service-schema.ts'

interface SubmittedUpdate {
  readonly caller: Caller
  readonly old: Stored<Service>
  readonly submitted: SubmittedSpec
  /** For a dry run: the names of the networks that the client will create first. */
  readonly plannedNetworks?: readonly string[]
}

/**
 * Returns the spec of an update, with its networks and its count as they are stored.
 *
 * @throws ApiError as `resolveServiceNetworks`, or for a releaser as `confineSpec`.
 */
export async function specOfUpdate(
  context: ApiContext,
  view: ClusterView,
  { caller, old, submitted, plannedNetworks }: SubmittedUpdate,
): Promise<{ readonly spec: SubmittedSpec; readonly warnings: readonly string[] }> {
  const { catalog } = view
  const stored = old.body.Spec
  const before = serviceById(catalog, old.id)
  assert(before !== undefined, 'a service that was found has a view')
  const counted = (spec: SubmittedSpec) =>
    withStoredCount(catalog, before, spec, context.deps.clock.nowMs())

  const scope = releaserScopeOf(catalog, caller)
  if (scope === null) {
    return counted(await resolveServiceNetworks(context, view, submitted, stored, plannedNetworks))
  }
  const { spec, warnings } = counted(submitted)
  return { spec: confineSpec(catalog, scope, stored, spec), warnings }
}
