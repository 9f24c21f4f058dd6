// Decides which nodes get which passwords, and what a manager lets them do on a target.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, toJson } from '../../catalog-object.ts'
import { jsonEqual } from '../../json-equal.ts'
import { dataByName } from '../../secrets/data-object.ts'
import { volumeById, volumesOf } from '../../volumes/volume.ts'
import { accessKind, type RepositoryAccess } from '../access.ts'
import { backupSubjectsOf } from './coverage.ts'
import { foldersOf, repositoriesOf, repositoryId, stateRepositoryName } from '../repository.ts'
import { sourceVolumeIdOf, type BackupRepository } from '../repository.ts'
import { backupTargetByName, hasGeneratedPassword, type BackupTarget } from '../target.ts'

/** Computes a repository's password. Pure code has no hash function of its own. */
export type DerivePassword = (targetPassword: string, repository: string) => string

/**
 * Returns the address, password and credentials that open one folder of a target. It needs a
 * manager's catalog.
 */
export function accessTo(
  catalog: CatalogReader,
  target: BackupTarget,
  Repository: string,
  derive: DerivePassword,
): RepositoryAccess {
  const { Address, StoreNode, HostKeys, IsReadOnly, Secret, Password } = target
  const Credentials = Secret && dataByName(catalog, 'secret', Secret)?.body.Spec.Data
  return {
    Address,
    ...(StoreNode && { StoreNode }),
    ...(HostKeys && { HostKeys }),
    ...(IsReadOnly && { IsReadOnly }),
    Repository,
    Password: derive(Password, Repository),
    ...(hasGeneratedPassword(target) && { IsPasswordRandom: true }),
    ...(Credentials && { Credentials }),
  }
}

type Grant = readonly [target: BackupTarget, folder: string, node: NodeId]

/** Lists the destinations of the restores that are under way. */
export const restoreGrantsOf = (catalog: CatalogReader): Grant[] => [
  ...volumesOf(catalog).flatMap(({ body: { Transfer } }): Grant[] => {
    if (Transfer?.Source.Kind !== 'backup') return []
    const { Target, Repository } = Transfer.Source
    const target = backupTargetByName(catalog, Target)
    return target && Repository !== stateRepositoryName ? [[target, Repository, Transfer.To]] : []
  }),
  ...repositoriesOf(catalog).flatMap(({ Target, Restore }): Grant[] => {
    const target = Restore && backupTargetByName(catalog, Target)
    return Restore && target ? [[target, Restore.Folder, Restore.Node]] : []
  }),
]

/**
 * Lists which node needs the password of which folder. A home writes to the folder of its epoch,
 * and verifies the newest backup, which may be in an earlier one.
 */
function grantsOf(catalog: CatalogReader): Grant[] {
  const homes = backupSubjectsOf(catalog).flatMap(({ target, body, volume, isCovered, folder }) => {
    const home = isCovered ? volume?.home : null
    const folders = [folder, ...foldersOf(body).slice(0, 1)]
    return home ? folders.map((it): Grant => [target, it, home]) : []
  })
  return [...homes, ...restoreGrantsOf(catalog)]
}

/** What a node may do with a folder. It can always read it. */
export interface FolderUse {
  readonly target: BackupTarget
  /**
   * The repository whose backup the node is taking. Present only if the node may also add files.
   */
  readonly appendsTo?: BackupRepository
}

/** Returns what a manager lets `node` do with a folder now. It is null outside its runs and restores. */
export function allowedUse(
  catalog: CatalogReader,
  targetName: string,
  folder: string,
  node: NodeId,
): FolderUse | null {
  const target = backupTargetByName(catalog, targetName)
  if (target === undefined) return null

  const running = repositoriesOf(catalog).find(
    (it) =>
      it.Target === targetName &&
      it.Run?.Node === node &&
      it.Run.Folder === folder &&
      it.Run.Pruning === undefined &&
      (it.Mount?.Node ?? volumeById(catalog, sourceVolumeIdOf(it))?.home) === node,
  )
  if (running?.Run?.Action === 'backup' && !target.IsReadOnly) return { target, appendsTo: running }

  const isRestoring = restoreGrantsOf(catalog).some(
    ([from, name, to]) => from.Name === targetName && name === folder && to === node,
  )
  return running || isRestoring ? { target } : null
}

/** Returns the changes after which every node has exactly the passwords that it needs. */
export function planGrants(catalog: CatalogReader, derive: DerivePassword): Change[] {
  const wanted = Map.groupBy(grantsOf(catalog), ([target, name]) => repositoryId(target.Name, name))
  const revoked = catalog.list(accessKind).filter(({ id }) => !wanted.has(id))
  const puts = [...wanted].flatMap(([id, grants]) =>
    grants.slice(0, 1).flatMap(([target, name]): Change[] => {
      const Nodes = [...new Set(grants.map(([, , node]) => node))]
      const body = toJson({ Nodes, Password: derive(target.Password, name) })
      const object = { kind: accessKind, id, claims: [], body }
      const stored = catalog.get(accessKind, id)
      if (stored === undefined) return [{ kind: 'create', object }]
      return jsonEqual(stored.body, body) ? [] : [{ kind: 'update', object, ifVersion: null }]
    }),
  )
  const removals = revoked.map(({ id }) => deleteChange(accessKind, id, null))
  return [...removals, ...puts]
}
