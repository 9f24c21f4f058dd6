// Finds the earlier versions of secrets and configs that nothing needs any more. A version is kept while a
// spec, a previous spec or a live task refers to it.
import type { CatalogIndex, CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, typedBody } from '../catalog-object.ts'
import type { TaskSpec } from '../docker.ts'
import { taskView } from '../task.ts'
import { dataKinds, dataNameKind, touchName, versionsByName } from './data-object.ts'
import { referencesOf } from './data-reference.ts'

/**
 * The most names whose unused versions one call deletes. Each name costs two changes. The next call
 * finds the rest.
 */
const maxNames = 100

/**
 * Returns the changes that delete the versions which are not current, and to which no service spec,
 * previous spec or live task refers. They fail if a service has since been given one of the names.
 */
export function deleteUnusedVersions(catalog: CatalogReader): Change[] {
  const earlier = dataKinds.flatMap((kind) =>
    [...versionsByName(catalog, kind).values()].flatMap((versions) => versions.slice(1)),
  )
  if (earlier.length === 0) return []
  const used = new Set(
    userIndexes.flatMap((index) => catalog.keys(index)).flatMap((key) => key.split(' ')),
  )
  const unused = earlier.filter(({ id }) => !used.has(id))
  const onePerName = new Map(unused.map((version) => [version.body.NameID, version]))
  return [...onePerName.values()].slice(0, maxNames).flatMap((version): Change[] => {
    const { kind, id, body } = version
    const deletion = deleteChange(kind, id, null)
    // An interrupted restore can leave a version without its name.
    const name = catalog.get(dataNameKind, body.NameID)
    return name === undefined ? [deletion] : [touchName(version, name.version), deletion]
  })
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
