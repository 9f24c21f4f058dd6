// The secrets of backup targets that workers may know, because workers of 0.6 used the credentials themselves.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { typedBody, updateChange } from '../catalog-object.ts'
import { dataByName } from '../secrets/data-object.ts'
import { backupTargetsOf, targetKind, type BackupTarget } from './target.ts'

const secretIdOf = (catalog: CatalogReader, { Secret }: BackupTarget): string | undefined =>
  Secret === undefined ? undefined : dataByName(catalog, 'secret', Secret)?.id

/** Returns the changes that note which secrets workers may know. A snapshot of 0.6 has no such note. */
export function planSharedSecrets(catalog: CatalogReader): Change[] {
  return catalog.list(targetKind).flatMap((stored): Change[] => {
    const target = typedBody(targetKind, stored)
    const SharedSecretID = secretIdOf(catalog, target)
    if (SharedSecretID === undefined || target.SharedSecretID !== undefined) return []
    return [updateChange(stored, { ...target, SharedSecretID })]
  })
}

/** Lists the targets whose current secret workers may know. */
export const targetsToRotate = (catalog: CatalogReader): { target: string; secret: string }[] =>
  backupTargetsOf(catalog).flatMap((it) => {
    const current = secretIdOf(catalog, it)
    const isShared = current !== undefined && (it.SharedSecretID ?? current) === current
    return isShared ? { target: it.Name, secret: it.Secret ?? '' } : []
  })
