// Finds what runs before a new release, which is what a failure returns to.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceDependency } from '#model/dependencies.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import { readCarried } from '#model/releases/by-hand.ts'
import {
  readReleased,
  type ReleasedService,
  type ServiceSet,
  type SetName,
} from '#model/releases/release-spec.ts'
import { hasGoneBack, isUnfinished, releasesOf, type Release } from '#model/releases/release.ts'
import { rollbackSpecOf, servicesInStack, withStopped, type ServiceView } from '#model/service.ts'
import { isUnproven } from '../orchestrator/specs/rollback-target.ts'

/** Returns what a service waits for, as the release has it that has left it as it is. */
export function presentDependenciesOf(
  catalog: CatalogReader,
  newest: Release | undefined,
  name: string,
): readonly ServiceDependency[] {
  const { Own, Before } = newest?.Services.find(({ Name }) => Name === name) ?? {}
  const id = newest && hasGoneBack(newest) ? (Before ?? Own) : (Own ?? Before)
  return readReleased(catalog, id)?.Dependencies ?? []
}

/** Names the last set of an unfinished release that was whole. The specs of a rollback must not return without their data. */
function wholeSetOf({ Rollback, Cause, Step }: Release): SetName {
  const hasGivenUp = Cause?.Code === 'restore-point' && Step === 0
  return Rollback && !hasGivenUp ? 'Own' : 'Before'
}

/**
 * Returns each serving service's last spec that worked, or else its present one. A release that replaces an
 * unfinished one takes the last set that was whole.
 */
export function beforeSetOf(catalog: CatalogReader, stack: string, nowMs: number): ServiceSet {
  const [newest] = releasesOf(catalog, stack)
  const entries = new Map(
    newest && isUnfinished(newest) ? newest.Services.map((it) => [it.Name, it]) : [],
  )

  const beforeOf = (service: ServiceView): ReleasedService | undefined => {
    const { name, body } = service
    const entry = entries.get(name)
    if (newest && entry && !entry.ByHand?.IsKept) {
      return readCarried(catalog, newest, entry, wholeSetOf(newest))
    }
    if (body.Inactive !== undefined) return undefined

    const worked = isUnproven(catalog, service, nowMs) ? rollbackSpecOf(body) : undefined
    const Spec = worked ? withStopped(worked, isStopped(body.Spec.Labels)) : body.Spec
    return { Spec, Dependencies: presentDependenciesOf(catalog, newest, name) }
  }
  return new Map(
    servicesInStack(catalog, stack).flatMap((service) => {
      const before = beforeOf(service)
      return before ? [[service.name, before] as const] : []
    }),
  )
}
