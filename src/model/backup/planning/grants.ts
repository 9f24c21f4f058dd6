// Decides which nodes may open which repository, and keeps the `backup-access` objects current.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { toJson } from '../../catalog-object.ts'
import { jsonEqual } from '../../json-equal.ts'
import { dataByName } from '../../secrets/data-object.ts'
import { volumesOf } from '../../volumes/volume.ts'
import { accessKind, type RepositoryAccess } from '../access.ts'
import { backupSubjectsOf } from './coverage.ts'
import { repositoryId, stateRepositoryName } from '../repository.ts'
import { backupTargetByName, type BackupTarget } from '../target.ts'

/** Computes a repository's password. Pure code has no hash function of its own. */
export type DerivePassword = (targetPassword: string, repository: string) => string

/** Returns what opens one repository of a target. It needs a manager's catalog. */
export function accessTo(
  catalog: CatalogReader,
  { Address, StoreNode, HostKeys, Secret, Password }: BackupTarget,
  Repository: string,
  derive: DerivePassword,
): RepositoryAccess {
  const Credentials = Secret && dataByName(catalog, 'secret', Secret)?.body.Spec.Data
  return {
    Address,
    ...(StoreNode && { StoreNode }),
    ...(HostKeys && { HostKeys }),
    Repository,
    Password: derive(Password, Repository),
    ...(Credentials && { Credentials }),
  }
}

type Grant = readonly [target: BackupTarget, repository: string, node: NodeId]

/** The home of a volume, and the destination of a restore while that lasts. */
function grantsOf(catalog: CatalogReader): Grant[] {
  const homes = backupSubjectsOf(catalog).flatMap(({ target, body, volume, isCovered }): Grant[] =>
    volume?.home && isCovered ? [[target, body.Name, volume.home]] : [],
  )
  const restores = volumesOf(catalog).flatMap(({ body: { Transfer } }): Grant[] => {
    if (Transfer?.Source.Kind !== 'backup') return []
    const { Target, Repository } = Transfer.Source
    const target = backupTargetByName(catalog, Target)
    return target && Repository !== stateRepositoryName ? [[target, Repository, Transfer.To]] : []
  })
  return [...homes, ...restores]
}

/** Returns the changes after which every node has access to exactly the repositories that it needs. */
export function planGrants(catalog: CatalogReader, derive: DerivePassword): Change[] {
  const wanted = Map.groupBy(grantsOf(catalog), ([target, name]) => repositoryId(target.Name, name))
  const revoked = catalog.list(accessKind).filter(({ id }) => !wanted.has(id))
  const puts = [...wanted].flatMap(([id, grants]) =>
    grants.slice(0, 1).flatMap(([target, name]): Change[] => {
      const Nodes = [...new Set(grants.map(([, , node]) => node))]
      const body = toJson({ Nodes, Access: accessTo(catalog, target, name, derive) })
      const object = { kind: accessKind, id, claims: [], body }
      const stored = catalog.get(accessKind, id)
      if (stored === undefined) return [{ kind: 'create', object }]
      return jsonEqual(stored.body, body) ? [] : [{ kind: 'update', object, ifVersion: null }]
    }),
  )
  const removals = revoked.map(({ id }): Change => ({
    kind: 'delete',
    ref: { kind: accessKind, id },
    ifVersion: null,
  }))
  return [...removals, ...puts]
}
