// Decides for how long releases keep the secrets, configs and pushed images of their specs.
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, typedBody } from '../catalog-object.ts'
import { referencesOf } from '../secrets/data-reference.ts'
import { releasedServiceOf, releaseSpecKind, specIdsOf } from './release-spec.ts'
import { releaseKind, servingReleaseOf } from './release.ts'

/** How long a release keeps what it needs, from the start of the next release. */
const olderReleaseHoldMs = 7 * 86_400_000

/** By the id of a `release-spec`: until when it keeps what it needs. That is Infinity while it may serve. */
export const heldSpecsOf = (catalog: CatalogReader): ReadonlyMap<string, number> =>
  holdsOf(catalog.list(releaseKind))

const holdsOf = memoize((objects: readonly StoredObject[]) => {
  const all = objects.map((object) => typedBody(releaseKind, object))
  const untilMsBySpec = new Map<string, number>()
  for (const releases of Map.groupBy(all, ({ Stack }) => Stack).values()) {
    releases.sort((left, right) => right.Number - left.Number)
    const serving = servingReleaseOf(releases)

    for (const [at, release] of releases.entries()) {
      const next = release === serving ? undefined : releases[at - 1]
      const untilMs = next === undefined ? Infinity : next.AtMs + olderReleaseHoldMs
      for (const id of specIdsOf([release])) {
        untilMsBySpec.set(id, Math.max(untilMs, untilMsBySpec.get(id) ?? 0))
      }
    }
  }
  return untilMsBySpec
})

/** By the id of a version of a secret or config: until when a release keeps it. */
export const heldVersionsOf = (catalog: CatalogReader): ReadonlyMap<string, number> =>
  versionHoldsOf(catalog.list(releaseSpecKind)).getOrInsertComputed(
    heldSpecsOf(catalog),
    (specs) => {
      const untilMsByVersion = new Map<string, number>()
      for (const [specId, untilMs] of specs) {
        const object = catalog.get(releaseSpecKind, specId)
        for (const id of object ? versionIdsOf(object) : []) {
          untilMsByVersion.set(id, Math.max(untilMs, untilMsByVersion.get(id) ?? 0))
        }
      }
      return untilMsByVersion
    },
  )

/** The cache for one list of specs. A restore writes the specs after their releases. */
const versionHoldsOf = memoize(
  (_specs: readonly StoredObject[]) =>
    new WeakMap<ReadonlyMap<string, number>, ReadonlyMap<string, number>>(),
)

const versionIdsOf = memoize((object: StoredObject) =>
  referencesOf(releasedServiceOf(object).Spec.TaskTemplate.ContainerSpec).map(({ id }) => id),
)
