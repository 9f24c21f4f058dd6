// Asks the homes how a service's data differs from the restore point of its deploy.
import type { DataComparison } from '#model/docker.ts'
import type { DeployMember } from '#model/service-deploy.ts'
import { formerSpecOf } from '#model/releases/by-hand.ts'
import { stackOfService } from '#model/service.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { isInPlace, isBeingMade, type RestorePoint } from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'

/** What a service's data can be compared with, or why that is not possible. */
export type Reference =
  | { readonly point: RestorePoint; readonly volumeIds: readonly string[] }
  | { readonly obstacle: string }

/** Whether no task of a restore point's release has started. */
export const precedesNewCode = (point: RestorePoint): boolean =>
  isBeingMade(point) || point.Phase === 'aborted'

/** Finds the restore point that was made under a service's former version, if it has all of its data. */
export function findReference(changeSet: ChangeSet, service: DeployMember): Reference {
  const point = changeSet.restorePointOf(stackOfService(service) ?? '')
  const isOfDeploy = point !== undefined && point.Index < service.updateVersion
  if (!isOfDeploy || (point.Phase !== 'ready' && !precedesNewCode(point))) {
    return { obstacle: 'the deploy has no restore point' }
  }

  const saved = point.Specs[service.id]?.TaskTemplate
  const former = formerSpecOf(changeSet.catalog, service.body)?.TaskTemplate
  if (saved === undefined || former === undefined || !isSameContainer(saved, former)) {
    return { obstacle: 'an earlier deploy may have changed its data' }
  }

  const volumeIds: string[] = []
  for (const name of service.body.Deploy.Data ?? []) {
    const copies = point.Volumes.filter(({ Name }) => Name === name)
    const isWhole = copies.every((it) => !it.ExcludedParts && isInPlace(changeSet, it))
    if (copies.length === 0 || !isWhole) return { obstacle: `the restore point lacks ${name}` }
    volumeIds.push(...copies.map(({ ID }) => ID))
  }
  return { point, volumeIds }
}

/** Builds the request to the homes. */
export const newComparison = (
  { catalog }: ChangeSet,
  { point, volumeIds }: Exclude<Reference, { obstacle: string }>,
): DataComparison => ({ RestorePoint: point.Id, Volumes: volumeIds, Step: catalog.index + 1 })

/**
 * Joins the answers of the homes.
 *
 * @returns Undefined while a home has not answered, and null if one has failed.
 */
export function digestOf(
  { observed }: ChangeSet,
  { id, body }: DeployMember,
  { Volumes }: RestorePoint,
): string | null | undefined {
  const asked = body.Deploy.Comparison
  const homes = new Set(
    Volumes.filter(({ ID }) => asked?.Volumes.includes(ID)).map((it) => it.Home),
  )

  let joined = ''
  for (const home of homes) {
    const record = observed.restorePoints?.get(home)?.get(id)
    if (record === undefined || record.step !== asked?.Step) return undefined
    if (record.digest === undefined) return null
    joined += record.digest
  }
  return joined
}
