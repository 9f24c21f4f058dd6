// What backups do while a cluster has nodes of 0.6, whose workers used a target's credentials themselves.
import { isOlderRelease } from '#mesh/base/version-skew.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { toJson, typedBody } from '../catalog-object.ts'
import { meshVersionOf } from '../cluster/node-versions.ts'
import { managersOf, type NodeView } from '../node.ts'
import { dataByName } from '../secrets/data-object.ts'
import { backupTargetsOf, targetKind, type BackupTarget } from './target.ts'

/** The first release in which only managers hold credentials. */
const proxyRelease = '0.7'

/** Returns why a node can neither take nor restore a backup before its upgrade, or null. */
export function explainOldNode({ name, body }: NodeView): string | null {
  const version = meshVersionOf(body)
  return isOlderRelease(version, proxyRelease)
    ? `${name} runs meshd ${version}, which cannot reach a backup target through a manager`
    : null
}

const secretIdOf = (catalog: CatalogReader, { Secret }: BackupTarget): string | undefined =>
  Secret === undefined ? undefined : dataByName(catalog, 'secret', Secret)?.id

/** Returns the changes that note which secrets workers may know. Any manager of 0.6 may still hand them out. */
export function planSharedSecrets(catalog: CatalogReader): Change[] {
  return catalog.list(targetKind).flatMap((stored): Change[] => {
    const target = typedBody(targetKind, stored)
    const SharedSecretID = secretIdOf(catalog, target)
    if (SharedSecretID === undefined || SharedSecretID === target.SharedSecretID) return []
    const isNoted = target.SharedSecretID !== undefined
    if (isNoted && managersOf(catalog).every((it) => explainOldNode(it) === null)) return []
    const body = toJson({ ...target, SharedSecretID })
    const object = { kind: targetKind, id: stored.id, claims: [], body }
    return [{ kind: 'update', object, ifVersion: stored.version }]
  })
}

/** Lists the targets whose current secret workers may know. */
export const targetsToRotate = (catalog: CatalogReader): { target: string; secret: string }[] =>
  backupTargetsOf(catalog).flatMap((it) => {
    const current = secretIdOf(catalog, it)
    const isShared = current !== undefined && (it.SharedSecretID ?? current) === current
    return isShared ? { target: it.Name, secret: it.Secret ?? '' } : []
  })
