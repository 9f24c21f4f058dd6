// The part of a restore that concerns releases. The leader acts between the transactions of a restore. It makes a
// release for a service that has none, and deletes the releases of a stack that has specs but no services.
import type { CatalogReader, Change, NewObject } from '#mesh/catalog/types.ts'
import { deleteChange, putChange, toJson, typedBody } from '#model/catalog-object.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { releaseSpecKind } from '#model/releases/release-spec.ts'
import { isGoingOn, isUnfinished, releaseKind, type Release } from '#model/releases/release.ts'
import { servicesInStack } from '#model/service.ts'

/** The kinds that `planReleases` restores. */
export const releaseKinds: readonly string[] = [releaseSpecKind, releaseKind]

/** The changes to releases, in the order in which they are written. */
interface ReleaseChanges {
  /** Before any service changes: the saved releases, and the end of those that the leader works on. */
  readonly first: readonly Change[]
  /** Before the removal of services: the specs of the stacks that lose all of theirs. */
  readonly removals: readonly Change[]
  /** After the services, and before the secrets, whose earlier versions they keep: the missing specs. */
  readonly creations: readonly Change[]
  /** Once no service names them: the releases and specs that the snapshot lacks. */
  readonly last: readonly Change[]
}

/** Computes the changes that give the catalog the releases among the `saved` objects, and no others. */
export function planReleases(
  catalog: CatalogReader,
  saved: readonly NewObject[],
  nowMs: number,
): ReleaseChanges {
  const savedKeys = new Set(saved.map(({ kind, id }) => `${kind} ${id}`))
  const isSaved = (kind: string, id: string): boolean => savedKeys.has(`${kind} ${id}`)
  const surplusOf = (kind: string) => catalog.list(kind).filter(({ id }) => !isSaved(kind, id))

  const ends = surplusOf(releaseKind)
    .filter((object) => isActive(typedBody(releaseKind, object)))
    .map((object) => storeRestored(catalog, object, nowMs))
  const releases = saved
    .filter((object) => object.kind === releaseKind && !isUnchanged(catalog, object, nowMs))
    .map((object) => storeRestored(catalog, object, nowMs))

  const specsByStack = Map.groupBy(
    catalog.list(releaseSpecKind),
    (object) => typedBody(releaseSpecKind, object).Stack,
  )
  const emptied = [...specsByStack].flatMap(([stack, specs]) =>
    servicesInStack(catalog, stack).some(({ id }) => isSaved('service', id)) ? [] : specs,
  )
  const emptiedIds = new Set(emptied.map(({ id }) => id))

  // The ids of the specs that are made from a deploy of 1.4 recur when a stack is created again.
  const specs = saved.flatMap((object): Change[] => {
    if (object.kind !== releaseSpecKind) return []
    const existing = emptiedIds.has(object.id) ? undefined : catalog.get(object.kind, object.id)
    return jsonEqual(existing?.body, object.body) ? [] : [putChange(object, existing?.version)]
  })

  const unusedSpecs = surplusOf(releaseSpecKind).filter(({ id }) => !emptiedIds.has(id))
  return {
    first: [...ends, ...releases],
    removals: emptied.map(deletionOf),
    creations: specs,
    last: [...surplusOf(releaseKind), ...unusedSpecs].map(deletionOf),
  }
}

const deletionOf = ({ kind, id }: NewObject): Change => deleteChange(kind, id, null)

const isActive = (release: Release): boolean => isGoingOn(release) || release.IsFinishing === true

/** Whether a saved release stays as the catalog has it. One that is paused in both still waits for its decision. */
function isUnchanged(catalog: CatalogReader, object: NewObject, nowMs: number): boolean {
  const existing = catalog.get(releaseKind, object.id)
  if (existing === undefined) return false

  const current = typedBody(releaseKind, existing)
  const saved = typedBody(releaseKind, object)
  if (jsonEqual(current, saved)) return !isActive(saved)
  return jsonEqual(current, asRestored(saved, current.EndedAtMs ?? nowMs))
}

function storeRestored(catalog: CatalogReader, object: NewObject, nowMs: number): Change {
  const { kind, id } = object
  const body = toJson(asRestored(typedBody(releaseKind, object), nowMs))
  const restored = { kind, id, claims: [], body }
  return catalog.get(kind, id)
    ? { kind: 'update', object: restored, ifVersion: null }
    : { kind: 'create', object: restored }
}

/**
 * Returns a release as a restore stores it. One that had not ended has failed, because its tasks and its restore
 * point are not restored. The restore writes the secrets anew, so no later write of one may count as a rotation.
 */
function asRestored(saved: Release, nowMs: number): Release {
  const { IsFinishing, ...release } = { ...saved, Index: Number.MAX_SAFE_INTEGER }
  if (!isUnfinished(release) && !IsFinishing) return release

  const Reason = 'the cluster was restored to a time at which it had not ended'
  return { ...release, State: 'failed', Cause: { Code: 'ended', Reason }, EndedAtMs: nowMs }
}
