// Finds the earlier versions of secrets and configs that nothing needs any more.
import type { CatalogReader, Change } from '../../../mesh/catalog/types.ts'
import type { TaskSpec } from '../docker.ts'
import { servicesOf } from '../service.ts'
import { tasksOf } from '../task.ts'
import { dataKinds, dataNameKind, touchName, versionsByName } from './data-object.ts'
import { referencesOf } from './data-reference.ts'

/** Each name costs two changes. The next call finds the rest. */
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
    specsInUse(catalog).flatMap((spec) => referencesOf(spec.ContainerSpec).map(({ id }) => id)),
  )
  const unused = earlier.filter(({ id }) => !used.has(id))
  const onePerName = new Map(unused.map((version) => [version.body.NameID, version]))
  return [...onePerName.values()].slice(0, maxNames).flatMap((version): Change[] => {
    const { kind, id, body } = version
    const deletion: Change = { kind: 'delete', ref: { kind, id }, ifVersion: null }
    // An interrupted restore can leave a version without its name.
    const name = catalog.get(dataNameKind, body.NameID)
    return name === undefined ? [deletion] : [touchName(version, name.version), deletion]
  })
}

function specsInUse(catalog: CatalogReader): TaskSpec[] {
  const ofServices = servicesOf(catalog).flatMap(({ body: { Spec, PreviousSpec = Spec } }) => [
    Spec.TaskTemplate,
    PreviousSpec.TaskTemplate,
  ])
  const live = tasksOf(catalog).filter((task) => task.isRunnable && !task.hasEnded)
  return [...ofServices, ...live.map(({ body }) => body.Spec)]
}
