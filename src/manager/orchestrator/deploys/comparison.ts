// Asks the homes for a digest of a service's data.
import type { NodeId } from '#mesh/base/ids.ts'
import type { ComparedData, DataComparison } from '#model/docker.ts'
import { maxChangedFiles } from '#model/observed.ts'
import type { DeployMember } from '#model/service-deploy.ts'
import { isInPlace, type RestorePoint } from '#model/volumes/restore-point.ts'
import { findOwnVolume, volumesNamed } from '#model/volumes/volume.ts'
import type { ChangeSet } from '../change-set.ts'

/**
 * Decides how each volume of a service is read. Returns null if one has no home.
 *
 * @param point - The restore point whose copies count.
 */
export function planComparison(
  changeSet: ChangeSet,
  { name, body }: DeployMember,
  point: RestorePoint | undefined,
): ComparedData | null {
  const Volumes: string[] = []
  const Listed: NonNullable<ComparedData['Listed']>[number][] = []
  for (const source of body.Deploy.Data ?? []) {
    const volume = findOwnVolume(volumesNamed(changeSet.catalog, source), name)
    if (!volume?.home) return null

    const { id: ID } = volume
    const copy = point?.Volumes.find((it) => it.ID === ID && isInPlace(changeSet, it))
    if (copy === undefined) Listed.push({ ID })
    else Volumes.push(ID)
    if (copy?.ExcludedParts) Listed.push({ ID, Parts: copy.ExcludedParts })
  }

  return {
    ...(point && Volumes.length > 0 && { RestorePoint: point.Id }),
    Volumes,
    ...(Listed.length > 0 && { Listed }),
    StoppedAtMs: changeSet.nowMs,
  }
}

/** Builds the request to the homes. */
export const newComparison = ({ catalog }: ChangeSet, data: ComparedData): DataComparison => ({
  ...data,
  Step: catalog.index + 1,
})

/** What the homes have found. `digest` is null if one has failed. */
export interface ComparisonResult {
  readonly digest: string | null
  /** Some of the files that have changed. A node supplies the names. */
  readonly changed: readonly string[]
}

const homesOf = ({ volumes }: ChangeSet, ids: readonly string[]): Set<NodeId | null> =>
  new Set(ids.map((it) => volumes.get(it)?.home ?? null))

/** Whether each home has answered, or has only a listing left. */
export function isOnlyListing(changeSet: ChangeSet, { id, body }: DeployMember): boolean {
  const { Volumes = [], Listed = [], Step } = body.Deploy.Comparison ?? {}
  return [...homesOf(changeSet, [...Volumes, ...Listed.map(({ ID }) => ID)])].every((home) => {
    const record = home && changeSet.observed.restorePoints?.get(home)?.get(id)
    return record && (record.step === Step || record.begunStep === Step)
  })
}

/** Joins the answers of the homes. Returns undefined while one has not answered. */
export function resultOf(
  changeSet: ChangeSet,
  { id, body }: DeployMember,
): ComparisonResult | undefined {
  const { Volumes = [], Listed = [], Step } = body.Deploy.Comparison ?? {}
  const listingHomes = homesOf(
    changeSet,
    Listed.map(({ ID }) => ID),
  )

  const digests: string[] = []
  const listings: string[] = []
  const changed: string[] = []
  for (const home of homesOf(changeSet, Volumes).union(listingHomes)) {
    if (home === null) return { digest: null, changed: [] }
    const record = changeSet.observed.restorePoints?.get(home)?.get(id)
    if (record === undefined || record.step !== Step) return undefined

    const listing = listingHomes.has(home) ? record.listing : ''
    if (record.digest === undefined || listing === undefined) return { digest: null, changed: [] }
    digests.push(record.digest)
    listings.push(listing)
    changed.push(...(record.changed ?? []))
  }
  const digest = [...digests, ...listings.sort()].join('')
  return { digest, changed: changed.slice(0, maxChangedFiles) }
}
