// Finds the state to which `stack rollback` returns: a set of specs, and with `--data` a restore point.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '../docker.ts'
import { isStopped } from '../labels/service-labels.ts'
import { isSameContainer } from '../task-spec.ts'
import { restorePointsByOwner, type RestorePoint } from '../volumes/restore-point.ts'
import { volumeById } from '../volumes/volume.ts'
import { withoutVersions } from './by-hand.ts'
import { readReleased, type ServiceSet, type SetName } from './release-spec.ts'
import { releasesOf, servingReleaseOf, type Release } from './release.ts'

/** The flags of `stack rollback`. */
export interface RollbackChoice {
  readonly To?: number | undefined
  readonly HasData?: boolean | undefined
}

/** One set of a release. */
export interface RollbackTarget {
  readonly kind: 'found'
  readonly release: Release
  readonly set: SetName
}

/** Why there is nothing to return to. `release` is the one that the refusal is about. */
export type RollbackRefusal =
  | { readonly kind: 'no-release' | 'unknown-number' }
  | { readonly kind: 'first-release' | 'is-rollback' | 'not-succeeded'; readonly release: Release }

/** Chooses the set that a rollback deploys. */
export function findRollbackTarget(
  catalog: CatalogReader,
  stack: string,
  { To, HasData }: RollbackChoice,
): RollbackTarget | RollbackRefusal {
  const releases = releasesOf(catalog, stack)
  const [newest] = releases
  if (newest === undefined) return { kind: 'no-release' }

  if (To !== undefined) {
    const release = releases.find(({ Number }) => Number === To)
    if (release === undefined) return { kind: 'unknown-number' }
    if (release.State !== 'succeeded') return { kind: 'not-succeeded', release }
    return { kind: 'found', release, set: 'Own' }
  }

  // Only the data returns if the code is back already.
  if (HasData && newest.Rollback) return { kind: 'found', release: newest, set: 'Own' }
  const release = HasData ? newest : servingReleaseOf(releases)
  if (release === undefined) return { kind: 'no-release' }
  if (release.Rollback) return { kind: 'is-rollback', release }
  const isFirst = release.Services.every(({ Before }) => Before === undefined)
  return isFirst ? { kind: 'first-release', release } : { kind: 'found', release, set: 'Before' }
}

/** Reads a set of a release as it was stored. */
export const readSet = (catalog: CatalogReader, release: Release, set: SetName): ServiceSet =>
  new Map(
    release.Services.flatMap((entry) => {
      const service = readReleased(catalog, entry[set])
      return service ? [[entry.Name, service] as const] : []
    }),
  )

/**
 * Finds the newest restore point that was made under the specs of a target. The newest of all could pair old
 * code with migrated data. Its phase is `restored` if the data has returned to it already.
 */
export function findRestorePointFor(
  catalog: CatalogReader,
  { release, set }: RollbackTarget,
): RestorePoint | undefined {
  const wanted = [...readSet(catalog, release, set).values()].map(({ Spec }) => Spec)
  const points = (restorePointsByOwner(catalog).get(release.Stack) ?? [])
    .map(([, point]) => point)
    .filter((point) => point.FinishedAtMs !== undefined)
    .filter(({ Volumes }) => Volumes.every((it) => volumeById(catalog, it.ID)?.epoch === it.Epoch))

  // A set from the marks of 1.4 also has the services that its deploy has created.
  const mayLack = release.User === undefined && set === 'Before'
  const findWith = (reduce: (spec: ServiceSpec) => ServiceSpec) =>
    points.find((point) => wasMadeUnder(point, wanted, { mayLack, reduce }))
  return findWith((spec) => spec) ?? findWith(withoutVersions)
}

interface Likeness {
  readonly mayLack: boolean
  /** Takes out of a spec what may differ, as the versions of secrets do after a rotation. */
  readonly reduce: (spec: ServiceSpec) => ServiceSpec
}

function wasMadeUnder(
  { Specs }: RestorePoint,
  wanted: readonly ServiceSpec[],
  { mayLack, reduce }: Likeness,
): boolean {
  const saved = new Map(Object.values(Specs).map((spec) => [spec.Name, spec]))
  const containerOf = (spec: ServiceSpec) => ({ ...reduce(spec).TaskTemplate, ForceUpdate: 0 })

  for (const spec of wanted) {
    const other = saved.get(spec.Name)
    if (other ? !isSameContainer(containerOf(other), containerOf(spec)) : !mayLack) return false
    saved.delete(spec.Name)
  }
  return [...saved.values()].every(({ Labels }) => isStopped(Labels))
}

const idsOf = ({ Services }: Release, set: SetName): string =>
  Services.flatMap((entry) => entry[set] ?? [])
    .sort()
    .join()

/** Returns the number of the release that has succeeded with exactly what ran before this one, if that is kept. */
export function wayBackOf(catalog: CatalogReader, release: Release): number | undefined {
  if (release.HasReturned) {
    // What ran before it fails too, so the way leads further back.
    const earlier = releasesOf(catalog, release.Stack).filter((it) => it.Number < release.Number)
    const serving = servingReleaseOf(earlier)
    return serving && !serving.Rollback ? wayBackOf(catalog, serving) : undefined
  }

  const before = idsOf(release, 'Before')
  return releasesOf(catalog, release.Stack).find(
    (it) => it.Number < release.Number && it.State === 'succeeded' && idsOf(it, 'Own') === before,
  )?.Number
}

/** Returns the command for a rollback. With `--to`, it means the same after somebody else's rollback. */
export const rollbackCommand = (stack: string, { To, HasData }: RollbackChoice): string =>
  ['meshctl stack rollback', HasData && '--data', To !== undefined && `--to ${To}`, stack]
    .filter(Boolean)
    .join(' ')
