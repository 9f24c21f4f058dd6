// The references of a container spec to secrets and configs.
import type { CatalogReader } from '#mesh/catalog/types.ts'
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
  /** Undefined for a config that is meant for the runtime and not for the container. */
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

/** Returns `spec` with every reference to one of `formerIds` changed to the version `id`. */
export function withDataVersion<Spec extends Referrer>(
  spec: Spec,
  formerIds: ReadonlySet<string>,
  id: string,
): Spec {
  const replace = (old: string): string => (formerIds.has(old) ? id : old)
  const Secrets = spec.Secrets?.map((one) => ({ ...one, SecretID: replace(one.SecretID) }))
  const Configs = spec.Configs?.map((one) => ({ ...one, ConfigID: replace(one.ConfigID) }))
  return { ...spec, ...(Secrets && { Secrets }), ...(Configs && { Configs }) }
}

/**
 * Returns the normalised path of a file in the container. As in Swarm, a relative target is below
 * `/run/secrets` for a secret, and below `/` for a config.
 */
export const targetPath = (kind: DataKind, target: string): string =>
  cleanPath(`${kind === 'secret' && !target.startsWith('/') ? '/run/secrets' : ''}/${target}`)
