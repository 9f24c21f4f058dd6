// Decides what the release of a deploy does with each service of its stack.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceDependency } from '#model/dependencies.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import type { ReleasedService } from '#model/releases/release-spec.ts'
import { hasTurn, isUnfinished, releaseIdOf, type Release } from '#model/releases/release.ts'
import type { RequestedService } from '#model/responses/releases.ts'
import { deployLabel, servicesInStack, type ServiceView } from '#model/service.ts'
import { specChanges } from '#model/spec-changes.ts'
import { beforeSetOf, presentDependenciesOf } from './before-set.ts'
import { historyOf, type DraftedService, type ReleaseDraft } from './store-release.ts'

/** A deploy that the API has checked. Its specs are as they are stored, and each service without one exists. */
export interface CheckedDeploy {
  readonly stack: string
  readonly number: number
  readonly services: readonly RequestedService[]
  readonly pruned: readonly string[]
}

/** Drafts the release of a deploy: the services of its files, and the others that serve unless it prunes them. */
export function draftDeploy(
  catalog: CatalogReader,
  deploy: CheckedDeploy,
  nowMs: number,
): ReleaseDraft {
  const { stack, number, services, pruned } = deploy
  const [newest] = historyOf(catalog, stack)
  const present = new Map(servicesInStack(catalog, stack).map((it) => [it.name, it]))
  const before = beforeSetOf(catalog, stack, nowMs)

  const own = new Map<string, DraftedService>()
  for (const requested of services) {
    const { Name, Spec, HasFailureAction } = requested
    const service = present.get(Name)
    const spec = Spec ? asReleased(Spec, number, service) : service?.body.Spec
    if (spec === undefined) continue

    const isOpen = service !== undefined && isUnsettled(service, before.get(Name), newest)
    const Action = Spec && isJob(Spec.Mode) ? 'run' : (Spec ?? isOpen) ? 'update' : undefined
    const terms: Partial<DraftedService> | undefined = Action && {
      Action,
      ...(HasFailureAction && { HasFailureAction }),
    }
    own.set(Name, { Spec: spec, ...orderOf(requested, service), ...terms })
  }

  const others = [...present.values()].filter(({ name }) => !own.has(name))
  for (const service of others) {
    const { name, body } = service
    if (pruned.includes(name) || body.Inactive !== undefined) continue
    const Dependencies = presentDependenciesOf(catalog, newest, name)
    own.set(name, {
      Spec: body.Spec,
      Dependencies,
      ...takenOverTermsOf(service, newest, Dependencies),
    })
  }
  const removed = others.filter(({ name }) => pruned.includes(name))
  return { own, before, leftOut: new Map(removed.map(({ name }) => [name, 'remove'])) }
}

/** Gives a spec the number of its release, and the service's count of restarts. */
function asReleased(
  spec: ServiceSpec,
  number: number,
  service: ServiceView | undefined,
): ServiceSpec {
  const { ForceUpdate = 0 } = service?.body.Spec.TaskTemplate ?? {}
  const Labels = { ...spec.Labels, [deployLabel]: String(number) }
  return { ...spec, Labels, TaskTemplate: { ...spec.TaskTemplate, ForceUpdate } }
}

/** Whether a service has the spec of the files, but no release has seen that succeed. */
function isUnsettled(
  { name, body }: ServiceView,
  before: ReleasedService | undefined,
  newest: Release | undefined,
): boolean {
  if (body.Deploy !== undefined || body.Inactive !== undefined || before === undefined) return true

  const entry =
    newest?.State === 'failed' ? newest.Services.find(({ Name }) => Name === name) : undefined
  if (entry && hasTurn(entry) && entry.Outcome !== 'completed') return true
  return before.Spec !== body.Spec && specChanges(before.Spec, body.Spec).length > 0
}

/** Returns the terms of a service outside the files whose turn has come in a release that this one replaces. */
function takenOverTermsOf(
  service: ServiceView,
  newest: Release | undefined,
  Dependencies: readonly ServiceDependency[],
): Partial<DraftedService> {
  const { ID, HasFailureAction } = service.body.Deploy ?? {}
  if (newest === undefined || !isUnfinished(newest) || ID !== releaseIdOf(newest)) return {}
  return {
    Action: 'update',
    ...orderOf({ Dependencies }, service),
    ...(HasFailureAction && { HasFailureAction }),
  }
}

/** Returns what a service waits for. One that has stopped for a job of a replaced release goes on waiting for that. */
function orderOf(
  { Dependencies, StopsBefore }: Pick<RequestedService, 'Dependencies' | 'StopsBefore'>,
  service: ServiceView | undefined,
): Pick<DraftedService, 'Dependencies' | 'StopsBefore'> {
  const earlier = service?.body.Deploy
  const inherited =
    earlier?.State === 'updating' && earlier.StartsAfter ? earlier.StopsBefore : undefined
  if (StopsBefore !== undefined || inherited === undefined) {
    return { Dependencies, ...(StopsBefore && { StopsBefore }) }
  }

  const added = inherited.map((name): ServiceDependency => ({
    service: name,
    condition: 'service_healthy',
    isRequired: true,
  }))
  return { Dependencies: [...Dependencies, ...added], StopsBefore: inherited }
}
