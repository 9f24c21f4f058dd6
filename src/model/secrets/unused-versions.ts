// Finds the earlier versions of secrets and configs that nothing needs any more. A version is kept while a
// spec, a previous spec, a live task or a release refers to it.
import type { CatalogIndex, CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, typedBody } from '../catalog-object.ts'
import type { TaskSpec } from '../docker.ts'
import { taskView } from '../task.ts'
import {
  dataBytesOf,
  dataKinds,
  dataNameKind,
  maxTotalDataBytes,
  touchName,
  versionsByName,
  type DataView,
} from './data-object.ts'
import { storedCopyOf } from './stored-copy.ts'
import { referencesOf } from './data-reference.ts'

/**
 * The most names whose unused versions one call deletes. Each name costs two changes. The next call
 * finds the rest.
 */
const maxNames = 100

/** How long a staged version waits for the release of its deploy. */
const maxStagedMs = 3_600_000

/** Most bytes of all versions, with the stored copies of older releases, up to which those keep theirs. */
const maxBytesWithOlderReleases = maxTotalDataBytes / 2

/**
 * Returns the changes that delete the versions which are not current, and to which no service spec,
 * previous spec or live task refers. They fail if a service has since been given one of the names.
 *
 * @param readHolds - Returns, by the id of a version, until when a release keeps it.
 */
export function deleteUnusedVersions(
  catalog: CatalogReader,
  nowMs: number,
  readHolds: (catalog: CatalogReader) => ReadonlyMap<string, number>,
): Change[] {
  const earlier = dataKinds.flatMap((kind) =>
    [...versionsByName(catalog, kind).values()].flatMap((versions) => versions.slice(1)),
  )
  if (earlier.length === 0) return []
  const used = new Set(
    userIndexes.flatMap((index) => catalog.keys(index)).flatMap((key) => key.split(' ')),
  )
  const awaitsRelease = ({ body, object }: DataView): boolean =>
    body.IsStaged === true && nowMs - object.updatedAtMs < maxStagedMs
  const unused = earlier.filter((version) => !used.has(version.id) && !awaitsRelease(version))
  if (unused.length === 0) return []

  const released = withoutHeld(catalog, unused, nowMs, readHolds(catalog))
  const onePerName = new Map(released.map((version) => [version.body.NameID, version]))
  return [...onePerName.values()].slice(0, maxNames).flatMap((version): Change[] => {
    const { kind, id, body } = version
    const deletion = deleteChange(kind, id, null)
    // An interrupted restore can leave a version without its name.
    const name = catalog.get(dataNameKind, body.NameID)
    return name === undefined ? [deletion] : [touchName(version, name.version), deletion]
  })
}

const bytesOf = (versions: readonly DataView[]): number =>
  versions.reduce((sum, { body }) => sum + dataBytesOf(body.Spec), 0)

/** Leaves out the versions that releases keep. If room is needed, the one whose hold would end first goes. */
function withoutHeld(
  catalog: CatalogReader,
  unused: readonly DataView[],
  nowMs: number,
  holds: ReadonlyMap<string, number>,
): DataView[] {
  const untilMs = ({ id }: DataView): number => holds.get(id) ?? 0
  const expired = unused.filter((version) => untilMs(version) <= nowMs)
  const ofOlderReleases = unused.filter((version) => untilMs(version) < Infinity)
  if (expired.length > 0 || ofOlderReleases.length === 0) return expired

  const all = dataKinds.flatMap((kind) => [...versionsByName(catalog, kind).values()].flat())
  const copyBytes = ofOlderReleases.reduce(
    (sum, it) => sum + (storedCopyOf(it.body.Spec)?.Size ?? 0),
    0,
  )
  if (bytesOf(all) + copyBytes <= maxBytesWithOlderReleases) return []
  return ofOlderReleases.toSorted((left, right) => untilMs(left) - untilMs(right)).slice(0, 1)
}

const keyOfSpecs = (specs: readonly TaskSpec[]): string | undefined =>
  specs.flatMap((spec) => referencesOf(spec.ContainerSpec).map(({ id }) => id)).join(' ') ||
  undefined

/** Services, restore points and live tasks by the ids of the versions that they refer to, separated by spaces. */
const userIndexes: readonly CatalogIndex[] = [
  {
    kind: 'service',
    keyOf: (object) => {
      const { Spec, PreviousSpec = Spec } = typedBody('service', object)
      return keyOfSpecs([Spec.TaskTemplate, PreviousSpec.TaskTemplate])
    },
  },
  {
    kind: 'restore-point',
    keyOf: (object) =>
      keyOfSpecs(
        Object.values(typedBody('restore-point', object).Specs).map((it) => it.TaskTemplate),
      ),
  },
  {
    kind: 'task',
    keyOf: (object) => {
      const { isRunnable, hasEnded, body } = taskView(object)
      return isRunnable && !hasEnded ? keyOfSpecs([body.Spec]) : undefined
    },
  },
]
