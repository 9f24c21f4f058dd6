// The references of a container spec to secrets and configs.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '../docker.ts'
import { cleanPath } from '../formats/posix-path.ts'
import { memoize } from '../catalog-object.ts'
import type { ContainerSettings, FileTarget } from '../container-spec.ts'
import { dataById, type DataKind } from './data-object.ts'

/** A `SecretReference` or `ConfigReference` in one form. */
export interface DataReference {
  readonly kind: DataKind
  /** The id of one version. */
  readonly id: string
  readonly name: string
  /**
   * The file in which the container gets the data. Undefined for a config that is meant for the
   * runtime and not for the container.
   */
  readonly file: FileTarget | undefined
}

type Referrer = Pick<ContainerSettings, 'Secrets' | 'Configs'>

/** Lists the references of a container spec, secrets first. */
export const referencesOf: (spec: Referrer) => readonly DataReference[] = memoize(
  ({ Secrets = [], Configs = [] }) => [
    ...Secrets.map(({ SecretID: id, SecretName: name, File: file }) => {
      return { kind: 'secret' as const, id, name, file }
    }),
    ...Configs.map(({ ConfigID: id, ConfigName: name, File: file }) => {
      return { kind: 'config' as const, id, name, file }
    }),
  ],
)

/** Returns the first reference to a version that is not in the catalog, if there is one. */
export const findMissingData = (
  catalog: CatalogReader,
  spec: Referrer,
): DataReference | undefined =>
  referencesOf(spec).find(({ kind, id }) => dataById(catalog, kind, id) === undefined)

/** Returns `spec` with the id, and optionally the name, that `resolve` gives for each reference. */
export function mapReferences(
  spec: ServiceSpec,
  resolve: (kind: DataKind, name: string, id: string) => { id: string; name?: string },
): ServiceSpec {
  const container = spec.TaskTemplate.ContainerSpec
  const Secrets = container.Secrets?.map((one) => {
    const { id, name = one.SecretName } = resolve('secret', one.SecretName, one.SecretID)
    return { ...one, SecretID: id, SecretName: name }
  })
  const Configs = container.Configs?.map((one) => {
    const { id, name = one.ConfigName } = resolve('config', one.ConfigName, one.ConfigID)
    return { ...one, ConfigID: id, ConfigName: name }
  })
  const ContainerSpec = { ...container, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }
}

/**
 * Returns the normalised path of a file in the container. As in Swarm, a relative target is below
 * `/run/secrets` for a secret, and below `/` for a config.
 */
export const targetPath = (kind: DataKind, target: string): string =>
  cleanPath(`${kind === 'secret' && !target.startsWith('/') ? '/run/secrets' : ''}/${target}`)
